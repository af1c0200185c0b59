//! Handles commands for alert rules and their alerts.

use std::collections::BTreeMap;

use covey_state::id::Timestamp;
use covey_state::key::Key;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{
    check_label, check_limit, check_object_name, check_text, ensure, invalid,
};
use covey_state::machine::version::ClusterVersion;
use covey_state::monitoring::alerting::{
    ACTIVE_ALERTS_MAX, AlertCommand, AlertInstance, AlertRule, AlertRuleState, CopyKind, LABELS_MAX,
    RECEIVERS_MAX, check_label_name,
};
use covey_state::time_span::{DAY, MINUTE};
use covey_state::topology::Cluster;

use crate::draft::{Draft, PlanError, PlanResult};

/// Maximum time that a rule can require a condition to hold before firing.
const PENDING_MICROS_MAX: i64 = DAY;

/// Handles an alert command. Repeating a change has no effect.
pub(crate) fn decide(draft: &mut Draft<'_>, command: &AlertCommand) -> PlanResult {
    let now = draft.now;
    match command {
        AlertCommand::Put(rule) => put(draft, rule)?,
        AlertCommand::Remove(name) => {
            require_rule(draft, name)?;
            draft.delete(Key::AlertRule(name.clone()));
        }
        AlertCommand::Silence(name, until) => {
            let silenced = AlertRuleState {
                silent_until: *until,
                ..require_rule(draft, name)?
            };
            draft.put(Key::AlertRule(name.clone()), silenced);
        }
        AlertCommand::Raise {
            rule,
            subject,
            what: finding,
            details,
        } => raise(draft, rule, subject, finding, details)?,
        AlertCommand::End(rule, subject) => update_alert(draft, rule, subject, |raised| {
            let ended = raised.ended.or(Some(now));
            Some(AlertInstance { ended, ..raised })
        })?,
        AlertCommand::Forget(rule, subject) => update_alert(draft, rule, subject, |raised| {
            Some(raised).filter(|raised| raised.ended.is_none())
        })?,
        AlertCommand::RecoveryPoint(kind, as_of) => record_recovery_point(draft, *kind, *as_of)?,
    }
    Ok(CommandOutput::Done)
}

/// Advances a recovery point. It never moves back, and never lies in the future.
fn record_recovery_point(draft: &mut Draft<'_>, kind: CopyKind, as_of: Timestamp) -> Result<(), PlanError> {
    let mut cluster: Cluster = draft.require(&Key::Cluster, "cluster", "-")?;
    let point = match kind {
        CopyKind::Backup => &mut cluster.backup_as_of,
        CopyKind::Mirror => &mut cluster.mirror_as_of,
    };
    let reported = Some(as_of.min(draft.now));
    if reported > *point {
        *point = reported;
        draft.put(Key::Cluster, cluster);
    }
    Ok(())
}

fn require_rule(draft: &Draft<'_>, name: &str) -> Result<AlertRuleState, PlanError> {
    draft.require(&Key::AlertRule(name.to_owned()), "alert rule", name)
}

fn put(draft: &mut Draft<'_>, rule: &AlertRule) -> Result<(), PlanError> {
    check(rule, draft.version)?;
    let key = Key::AlertRule(rule.name.clone());
    let existing = draft.get::<AlertRuleState>(&key)?;
    if existing.as_ref().is_some_and(|existing| existing.rule == *rule) {
        return Ok(());
    }
    let (silent_until, raised) = existing.map_or((Timestamp::default(), BTreeMap::new()), |existing| {
        (existing.silent_until, existing.raised)
    });
    let rule = rule.clone();
    draft.put(
        key,
        AlertRuleState {
            rule,
            silent_until,
            raised,
        },
    );
    Ok(())
}

fn check(rule: &AlertRule, version: ClusterVersion) -> Result<(), Rejection> {
    check_object_name(version, "name", &rule.name)?;
    let is_in_project = rule.name.contains(covey_state::access::project::SEPARATOR);
    ensure(!(is_in_project && rule.watch.is_cluster_wide()), "watch", || {
        format!(
            "`{}` concerns the whole cluster; declare the rule in the default project",
            rule.watch.name()
        )
    })?;
    check_text("of", &rule.of)?;
    check_limit(rule.receivers.len(), RECEIVERS_MAX, "receivers of an alert rule")?;
    rule.receivers
        .iter()
        .try_for_each(|name| check_label("receivers", name))?;
    check_labels(rule)?;
    if let Some(condition) = &rule.quality {
        check_label("metric", &condition.metric)?;
        ensure(rule.watch.is_quality(), "metric", || {
            format!("it needs `watch: quality`, not `{}`", rule.watch.name())
        })?;
    }
    let limit = rule.limit;
    let pending = rule.lasts_micros;
    let repeat = rule.repeat_micros;
    ensure(
        limit.is_finite() && (limit >= 0.0 || rule.quality.is_some()),
        "limit",
        || format!("{limit} is no number from zero on"),
    )?;
    ensure(
        (0..=PENDING_MICROS_MAX).contains(&pending),
        "lasts_micros",
        || format!("{pending} is not from 0 to {PENDING_MICROS_MAX}, a day"),
    )?;
    ensure(repeat >= MINUTE, "repeat_micros", || {
        format!("{repeat} is less than {MINUTE}, a minute")
    })
}

fn check_labels(rule: &AlertRule) -> Result<(), Rejection> {
    check_limit(rule.labels.len(), LABELS_MAX, "labels of an alert rule")?;
    for (name, value) in &rule.labels {
        check_label("labels", name)?;
        check_label_name(name).map_err(|reason| invalid("labels", reason))?;
        check_label("labels", value)?;
    }
    Ok(())
}

/// Raises an alert. One that was resolved but not yet reported as such resumes under the same id.
fn raise(
    draft: &mut Draft<'_>,
    rule: &str,
    subject: &String,
    finding: &str,
    details: &BTreeMap<String, String>,
) -> Result<(), PlanError> {
    check_text("subject", subject)?;
    check_text("what", finding)?;
    check_limit(details.len(), LABELS_MAX, "details of an alert")?;
    details
        .values()
        .try_for_each(|value| check_text("details", value))?;
    let mut state = require_rule(draft, rule)?;
    let existing = state.raised.get(subject);
    if existing
        .is_some_and(|raised| raised.ended.is_none() && (details.is_empty() || raised.details == *details))
    {
        return Ok(());
    }
    let raised = AlertInstance {
        since: existing.map_or(draft.now, |existing| existing.since),
        what: finding.to_owned(),
        ended: None,
        details: details.clone(),
    };
    state.raised.insert(subject.clone(), raised);
    check_limit(state.raised.len(), ACTIVE_ALERTS_MAX, "alerts of one rule")?;
    draft.put(Key::AlertRule(rule.to_owned()), state);
    Ok(())
}

/// Changes an alert, or removes it if `update` returns `None`. Without such an alert or rule there is nothing to do.
fn update_alert(
    draft: &mut Draft<'_>,
    rule: &str,
    subject: &str,
    update: impl FnOnce(AlertInstance) -> Option<AlertInstance>,
) -> Result<(), PlanError> {
    let key = Key::AlertRule(rule.to_owned());
    let Some(mut state) = draft.get::<AlertRuleState>(&key)? else {
        return Ok(());
    };
    let Some(raised) = state.raised.remove(subject) else {
        return Ok(());
    };
    if let Some(raised) = update(raised) {
        state.raised.insert(subject.to_owned(), raised);
    }
    draft.put(key, state);
    Ok(())
}
