//! Alerts about owners that have lost access, and the built-in rule that raises them if no declared rule does.
//!
//! Invariant: the built-in rule is stored only while it has alerts, or is about to raise one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::access::project::SEPARATOR;
use covey_state::monitoring::alerting::{
    AlertCommand, AlertRule, AlertRuleState, AlertSignal, OWNER_RULE, RECEIVERS_MAX, Urgency,
};
use covey_state::time_span::HOUR;
use covey_state::{ClusterFeature, Timestamp};
use tokio::time::Instant;

use super::evaluator::RuleViolation;
use crate::owners::{OwnerStatus, StatusCache, Work, survey};

/// The minimum time between two checks of whether the built-in rule is needed.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);
/// That time is at least this many times as long as a check took.
const PAUSE_FACTOR: u32 = 10;
/// The interval between the built-in rule's repeated notifications, in microseconds.
const REPEAT_MICROS: i64 = 4 * HOUR;

/// Decides when the built-in rule is stored and removed.
#[derive(Debug, Default)]
pub(super) struct BuiltInRule {
    next_check: Option<Instant>,
    statuses: StatusCache,
}

impl BuiltInRule {
    /// The change that is due, given the stored rules.
    pub(super) async fn change(
        &mut self,
        context: &Context,
        rules: &[AlertRuleState],
    ) -> Option<AlertCommand> {
        let catalog = context.control.current();
        let started = Instant::now();
        let stored = rules.iter().find(|it| it.rule.name == OWNER_RULE);
        if catalog.is_fenced
            || catalog.version().lacks(ClusterFeature::Owners)
            || self.next_check.is_some_and(|at| started < at)
            || stored.is_some_and(|it| !it.rule.is_built_in())
        {
            return None;
        }
        let wanted = built_in(rules);
        let is_replaced = cluster_wide(rules).any(|rule| rule.watch == AlertSignal::Owner);
        let has_alerts = stored.is_some_and(|it| !it.raised.is_empty());
        let is_needed =
            has_alerts || !(is_replaced || violations(context, &mut self.statuses, &wanted).await.is_empty());
        self.next_check = Some(started + CHECK_INTERVAL.max(started.elapsed() * PAUSE_FACTOR));
        if is_needed {
            stored
                .is_none_or(|it| it.rule != wanted.rule)
                .then_some(AlertCommand::Put(wanted.rule))
        } else {
            stored.map(|_| AlertCommand::Remove(OWNER_RULE.to_owned()))
        }
    }
}

/// A rule's paused and blocked objects. An alert about an object that cannot be checked keeps firing.
pub(super) async fn violations(
    context: &Context,
    statuses: &mut StatusCache,
    state: &AlertRuleState,
) -> Vec<RuleViolation> {
    if !context.checks_owners() {
        return Vec::new();
    }
    statuses.refresh(context);
    let caller = Caller::internal("alerts");
    let (mut all, is_complete) = survey(context, &caller, Consistency::Local).await;
    // A job fails instead, which the signal `job` reports.
    all.retain(|work| !matches!(work, Work::Job(_)) && state.rule.applies_to(work.name()));
    let checked = statuses.check(context, &caller, all).await;
    let mut found = Vec::new();
    let mut is_known = BTreeMap::new();
    for (work, status) in checked {
        is_known.insert(work.subject(), status != OwnerStatus::Unknown);
        if let OwnerStatus::Denied(reason) | OwnerStatus::Blocked(reason) = &status {
            found.push(RuleViolation {
                subject: work.subject(),
                description: format!("it is {}: {reason}", work.describe(&status).state),
                details: [("owner".to_owned(), work.owner_name())].into(),
            });
        }
    }
    for (subject, alert) in &state.raised {
        if alert.ended.is_none() && !is_known.get(subject).copied().unwrap_or(is_complete) {
            found.push(RuleViolation::new(subject.clone(), alert.what.clone()));
        }
    }
    found
}

/// The built-in rule. It notifies only receivers that already get alerts about every project.
fn built_in(rules: &[AlertRuleState]) -> AlertRuleState {
    let receivers: BTreeSet<&String> = cluster_wide(rules).flat_map(|rule| &rule.receivers).collect();
    AlertRuleState {
        rule: AlertRule {
            name: OWNER_RULE.to_owned(),
            watch: AlertSignal::Owner,
            of: String::new(),
            limit: 0.0,
            lasts_micros: 0,
            urgency: Urgency::Warning,
            repeat_micros: REPEAT_MICROS,
            receivers: receivers.into_iter().take(RECEIVERS_MAX).cloned().collect(),
            quality: None,
            labels: BTreeMap::new(),
        },
        silent_until: Timestamp::default(),
        raised: BTreeMap::new(),
    }
}

/// The declared rules that apply to all objects of all projects.
fn cluster_wide(rules: &[AlertRuleState]) -> impl Iterator<Item = &AlertRule> {
    let declared = rules.iter().map(|it| &it.rule).filter(|rule| !rule.is_built_in());
    declared.filter(|rule| !rule.name.contains(SEPARATOR) && matches!(rule.of.as_str(), "" | "*"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    #[test]
    fn built_in_rule_notifies_only_the_receivers_of_cluster_wide_rules() {
        let rule = |name: &str, of: &str, receiver: &str| {
            let mut state = rule_with_alerts(&[]);
            state.rule.name = name.to_owned();
            state.rule.of = of.to_owned();
            state.rule.receivers = vec![receiver.to_owned()];
            state
        };
        let rules = [
            rule("disks", "", "oncall"),
            rule("ads.slow", "", "ads"),
            rule("slow", "risk.*", "risk"),
        ];
        let stored = built_in(&rules);
        assert_eq!(stored.rule.receivers, ["oncall"]);
        assert!(built_in(&[stored]).rule.receivers.is_empty());
    }
}
