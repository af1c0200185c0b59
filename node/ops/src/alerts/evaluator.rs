//! Decides which alerts to raise and resolve from the current violations. Pure.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_state::monitoring::alerting::{ACTIVE_ALERTS_MAX, AlertCommand, AlertRuleState};
use tokio::time::Instant;

/// A violation of an alert rule.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct RuleViolation {
    /// The affected object, such as `deployment/fraud`.
    pub(super) subject: String,
    pub(super) description: String,
    /// What it refers to, for links.
    pub(super) details: BTreeMap<String, String>,
}

impl RuleViolation {
    /// A violation without details.
    pub(super) const fn new(subject: String, description: String) -> Self {
        Self {
            subject,
            description,
            details: BTreeMap::new(),
        }
    }
}

/// Tracks the start time of each pending violation, by rule and subject. A new leader restarts the timers.
#[derive(Debug, Default)]
pub(super) struct RuleEvaluator(BTreeMap<(String, String), Instant>);

impl RuleEvaluator {
    /// Returns the alert changes for a rule's current violations.
    pub(super) fn evaluate(
        &mut self,
        rule_state: &AlertRuleState,
        violations: &[RuleViolation],
        now: Instant,
    ) -> Vec<AlertCommand> {
        let name = &rule_state.rule.name;
        let persists = |subject: &String| violations.iter().any(|violation| violation.subject == *subject);
        self.0
            .retain(|(rule, subject), _| rule != name || persists(subject));
        let open = rule_state
            .raised
            .iter()
            .filter(|(_, raised)| raised.ended.is_none());
        let resolved = open
            .filter(|(subject, _)| !persists(subject))
            .map(|(subject, _)| AlertCommand::End(name.clone(), subject.clone()));
        let mut changes: Vec<AlertCommand> = resolved.collect();
        let min_duration = Duration::from_micros(rule_state.rule.lasts_micros.unsigned_abs());
        let mut capacity = ACTIVE_ALERTS_MAX.saturating_sub(rule_state.raised.len());
        for violation in violations {
            let stored = rule_state.raised.get(&violation.subject);
            let is_due = match stored.filter(|alert| alert.ended.is_none()) {
                Some(firing) => !violation.details.is_empty() && firing.details != violation.details,
                None => {
                    let since = *self
                        .0
                        .entry((name.clone(), violation.subject.clone()))
                        .or_insert(now);
                    now.saturating_duration_since(since) >= min_duration && (stored.is_some() || capacity > 0)
                }
            };
            if is_due {
                capacity -= usize::from(stored.is_none());
                changes.push(AlertCommand::Raise {
                    rule: name.clone(),
                    subject: violation.subject.clone(),
                    what: violation.description.clone(),
                    details: violation.details.clone(),
                });
            }
        }
        changes
    }
}

#[cfg(test)]
pub(super) mod tests {
    use covey_state::Timestamp;
    use covey_state::monitoring::alerting::{AlertInstance, AlertRule, AlertSignal, Urgency};
    use covey_state::time_span::{MINUTE, SECOND};

    use super::*;

    /// A rule with alerts raised for these subjects.
    pub(crate) fn rule_with_alerts(raised: &[&str]) -> AlertRuleState {
        let rule = AlertRule {
            name: "disks".to_owned(),
            watch: AlertSignal::Disk,
            of: String::new(),
            limit: 0.0,
            lasts_micros: 10 * SECOND,
            urgency: Urgency::Warning,
            repeat_micros: MINUTE,
            receivers: vec!["oncall".to_owned()],
            quality: None,
            labels: BTreeMap::new(),
        };
        let alert = |subject: &&str| {
            let raised = AlertInstance {
                since: Timestamp::from_micros(5),
                what: "full".to_owned(),
                ended: None,
                details: BTreeMap::new(),
            };
            ((*subject).to_owned(), raised)
        };
        AlertRuleState {
            rule,
            silent_until: Timestamp::default(),
            raised: raised.iter().map(alert).collect(),
        }
    }

    fn violation(subject: &str) -> RuleViolation {
        RuleViolation::new(subject.to_owned(), "full".to_owned())
    }

    #[test]
    fn firing_alert_is_updated_at_once_when_its_details_change() {
        let mut evaluator = RuleEvaluator::default();
        let mut rule_state = rule_with_alerts(&["n1"]);
        let found = [RuleViolation {
            details: [("version".to_owned(), "2".to_owned())].into(),
            ..violation("n1")
        }];
        assert_eq!(evaluator.evaluate(&rule_state, &found, Instant::now()).len(), 1);
        rule_state.raised.get_mut("n1").unwrap().details = found[0].details.clone();
        assert_eq!(evaluator.evaluate(&rule_state, &found, Instant::now()), []);
    }

    #[test]
    fn alert_is_raised_only_after_an_uninterrupted_violation() {
        let mut evaluator = RuleEvaluator::default();
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let none = rule_with_alerts(&[]);
        assert_eq!(evaluator.evaluate(&none, &[violation("n1")], at(0)), []);
        assert_eq!(evaluator.evaluate(&none, &[], at(5)), []);
        assert_eq!(evaluator.evaluate(&none, &[violation("n1")], at(9)), []);
        assert_eq!(evaluator.evaluate(&none, &[violation("n1")], at(18)), []);
        let raised = evaluator.evaluate(&none, &[violation("n1")], at(19));
        assert!(matches!(&raised[..], [AlertCommand::Raise { subject, .. }] if subject == "n1"));
    }

    #[test]
    fn alert_resolves_with_its_violation_and_is_not_raised_twice() {
        let mut evaluator = RuleEvaluator::default();
        let changes = evaluator.evaluate(
            &rule_with_alerts(&["n1", "n2"]),
            &[violation("n1")],
            Instant::now(),
        );
        assert_eq!(changes, [AlertCommand::End("disks".to_owned(), "n2".to_owned())]);
    }
}
