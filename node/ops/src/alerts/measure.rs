//! Collects the measurements for alert rules, once for all rules that share them.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_membership::activity;
use covey_proto::v1;
use covey_proto::v1::Severity;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::monitoring::alerting::{AlertRule, AlertRuleState, AlertSignal};
use tokio::time::Instant;

use super::evaluator::RuleViolation;
use super::load::RequestWindow;
use crate::doctor;
use crate::owners::StatusCache;
use crate::signals::{self, Scope, quality};

/// The interval between the more expensive checks, such as those of rows, labels and jobs.
const SLOW_CHECK_INTERVAL: Duration = Duration::from_secs(6);
/// The interval of such a check is at least this many times as long as it took.
const PAUSE_FACTOR: u32 = 4;
/// The maximum interval between those checks.
const PAUSE_MAX: Duration = Duration::from_secs(60);

/// State retained between evaluations.
#[derive(Debug, Default)]
pub(super) struct Measurements {
    load: RequestWindow,
    /// The last check of each slow rule, by name.
    slow: BTreeMap<String, SlowCheck>,
    owners: StatusCache,
}

#[derive(Debug)]
struct SlowCheck {
    rule: AlertRule,
    valid_until: Instant,
    violations: Vec<RuleViolation>,
}

impl Measurements {
    /// The violations of each rule that can currently be evaluated, and the first failure of the others, which keep their state.
    pub(super) async fn violations(
        &mut self,
        context: &Context,
        rules: &[AlertRuleState],
    ) -> (BTreeMap<String, Vec<RuleViolation>>, Result<(), Failure>) {
        let caller = Caller::internal("alerts");
        let watches = |is: fn(AlertSignal) -> bool| rules.iter().any(|rule_state| is(rule_state.rule.watch));
        let mut result = Ok(());
        let mut findings = None;
        if watches(AlertSignal::is_finding) {
            match doctor::examine(context, &caller, doctor::ArtifactCounts::Cached).await {
                Ok(found) => findings = Some(found),
                Err(failure) => result = Err(failure),
            }
        }
        if watches(|watch| matches!(watch, AlertSignal::Latency | AlertSignal::Errors)) {
            let nodes = activity::collect_all(context, &caller, "").await;
            self.load.record(&nodes, Instant::now());
        } else {
            self.load = RequestWindow::default();
        }
        self.slow
            .retain(|name, _| rules.iter().any(|it| it.rule.name == *name));
        let mut violations = BTreeMap::new();
        for rule_state in rules {
            let rule = &rule_state.rule;
            let found = match rule.watch {
                AlertSignal::Latency => Ok(self.with_unmeasured_alerts(
                    rule_state,
                    &self.load.latency(),
                    self.slow_deployments(rule),
                )),
                AlertSignal::Errors => {
                    Ok(self.with_unmeasured_alerts(rule_state, &self.load.error_rates(), self.failing(rule)))
                }
                AlertSignal::Drift => signal_violations(context, rule_state).await,
                watch if watch.is_finding() => match &findings {
                    Some(findings) => Ok(finding_violations(rule, findings)),
                    None => continue,
                },
                _ => self.slow_violations(context, rule_state).await,
            };
            match found {
                Ok(found) => {
                    violations.insert(rule.name.clone(), found);
                }
                Err(failure) => {
                    result = result.and(Err(failure.restated(format!("alert rule `{}`", rule.name))))
                }
            }
        }
        (violations, result)
    }

    /// The violations of a rule that is expensive to check, which may be a few seconds old.
    async fn slow_violations(
        &mut self,
        context: &Context,
        rule_state: &AlertRuleState,
    ) -> Result<Vec<RuleViolation>, Failure> {
        let rule = &rule_state.rule;
        let started = Instant::now();
        if let Some(last) = self.slow.get(&rule.name)
            && last.rule == *rule
            && started < last.valid_until
        {
            return Ok(last.violations.clone());
        }
        let violations = if rule.watch == AlertSignal::Owner {
            super::owners::violations(context, &mut self.owners, rule_state).await
        } else {
            signal_violations(context, rule_state).await?
        };
        let pause = (started.elapsed() * PAUSE_FACTOR).clamp(SLOW_CHECK_INTERVAL, PAUSE_MAX);
        let check = SlowCheck {
            rule: rule.clone(),
            valid_until: started + pause,
            violations: violations.clone(),
        };
        self.slow.insert(rule.name.clone(), check);
        Ok(violations)
    }

    /// Adds the firing alerts that have no measurement yet. A new leader has not seen the last minute's requests, and must not
    /// resolve alerts for that reason.
    fn with_unmeasured_alerts(
        &self,
        rule_state: &AlertRuleState,
        measured: &[(String, f64)],
        mut found: Vec<RuleViolation>,
    ) -> Vec<RuleViolation> {
        for (subject, raised) in &rule_state.raised {
            let is_known = self.load.is_full() || measured.iter().any(|(known, _)| known == subject);
            if raised.ended.is_none() && !is_known {
                let subject = subject.clone();
                let description = raised.what.clone();
                found.push(RuleViolation::new(subject, description));
            }
        }
        found
    }

    fn slow_deployments(&self, rule: &AlertRule) -> Vec<RuleViolation> {
        let latencies = self.load.latency().into_iter();
        let found = latencies.filter_map(|(subject, seconds)| {
            let is_slow = seconds > rule.limit && rule.applies_to(subject.strip_prefix("deployment/")?);
            let latency = seconds * 1e3;
            let limit = rule.limit * 1e3;
            let description =
                format!("p99 prediction latency is about {latency:.1} ms, above the limit of {limit} ms");
            is_slow.then_some(RuleViolation::new(subject, description))
        });
        found.collect()
    }

    /// RPCs count only if the rule names them, because their errors are often client errors.
    fn failing(&self, rule: &AlertRule) -> Vec<RuleViolation> {
        let error_rates = self.load.error_rates().into_iter();
        let found = error_rates.filter_map(|(subject, error_rate)| {
            let (kind, name) = subject.split_once('/')?;
            let applies = rule.applies_to(name) && (kind == "deployment" || !rule.of.is_empty());
            let description = format!(
                "{:.1} % of the requests are rejected or fail, more than {:.1} %",
                error_rate * 100.0,
                rule.limit * 100.0
            );
            (applies && error_rate > rule.limit).then(|| RuleViolation::new(subject.clone(), description))
        });
        found.collect()
    }
}

/// The violations of a rule that watches a cluster-wide signal.
async fn signal_violations(
    context: &Context,
    rule_state: &AlertRuleState,
) -> Result<Vec<RuleViolation>, Failure> {
    let rule = &rule_state.rule;
    let observations = if rule.watch.is_quality() {
        quality::violations(context, rule_state).await?
    } else {
        let mut all = signals::measure(context, rule.watch, Scope(Some(rule)))
            .await?
            .observations;
        let limit = if rule.watch.has_limit() { rule.limit } else { 0.0 };
        all.retain(|observation| observation.value > limit);
        all
    };
    let has_details = context
        .control
        .current()
        .version()
        .supports(ClusterFeature::AlertDetails);
    let violations = observations.into_iter().map(|found| RuleViolation {
        subject: found.subject,
        description: found.description,
        details: if has_details { found.details } else { BTreeMap::new() },
    });
    Ok(violations.collect())
}

/// Merges a topic's findings above notice severity into one violation per subject.
fn finding_violations(rule: &AlertRule, findings: &[v1::Finding]) -> Vec<RuleViolation> {
    let mut violations = BTreeMap::<&str, Vec<&str>>::new();
    for finding in findings {
        let name = finding.subject.rsplit('/').next().unwrap_or_default();
        let applies = finding.topic == rule.watch.name() && rule.applies_to(name);
        if applies && finding.severity() > Severity::Notice {
            violations
                .entry(&finding.subject)
                .or_default()
                .push(&finding.what);
        }
    }
    let violation = |(subject, description): (&str, Vec<&str>)| {
        RuleViolation::new(subject.to_owned(), description.join("; "))
    };
    violations.into_iter().map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    fn finding(severity: Severity, topic: &str, subject: &str, description: &str) -> v1::Finding {
        v1::Finding {
            severity: severity.into(),
            topic: topic.to_owned(),
            subject: subject.to_owned(),
            what: description.to_owned(),
            next: String::new(),
        }
    }

    #[test]
    fn findings_are_merged_by_subject_and_notices_are_ignored() {
        let findings = [
            finding(Severity::Critical, "disk", "node/n1", "full"),
            finding(Severity::Warning, "disk", "node/n1", "slow"),
            finding(Severity::Notice, "disk", "node/n2", "new"),
            finding(Severity::Critical, "clock", "node/n3", "late"),
        ];
        let violation =
            |subject: &str, description: &str| RuleViolation::new(subject.to_owned(), description.to_owned());
        let mut rule = rule_with_alerts(&[]).rule;
        assert_eq!(
            finding_violations(&rule, &findings),
            [violation("node/n1", "full; slow")]
        );
        rule.of = "n2".to_owned();
        assert_eq!(finding_violations(&rule, &findings), []);
    }
}
