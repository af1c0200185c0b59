//! Collects the measurements for alert rules, once for all rules that share them.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_features::profile;
use covey_files::format_timestamp;
use covey_membership::activity;
use covey_proto::v1;
use covey_proto::v1::Severity;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::Timestamp;
use covey_state::alerting::{AlertRule, AlertRuleState, AlertSignal};
use tokio::time::Instant;

use super::evaluator::RuleViolation;
use super::load::RequestWindow;
use crate::doctor;

/// The interval between the more expensive checks of rows and labels.
const SLOW_CHECK_INTERVAL: Duration = Duration::from_secs(6);
/// The minimum number of labels for a meaningful quality estimate.
const LABELS_MIN: u64 = 100;

/// State retained between evaluations.
#[derive(Debug, Default)]
pub(super) struct Measurements {
    load: RequestWindow,
    /// The cached violations of slow rules, and when they were computed.
    slow: Option<(Instant, BTreeMap<String, Vec<RuleViolation>>)>,
    /// By deployment, the newest window that had labels.
    labelled: BTreeMap<String, Timestamp>,
}

impl Measurements {
    /// The violations of each rule that can currently be evaluated.
    pub(super) async fn violations(
        &mut self,
        context: &Context,
        rules: &[AlertRuleState],
    ) -> BTreeMap<String, Vec<RuleViolation>> {
        let caller = Caller::internal("alerts");
        let watches = |is: fn(AlertSignal) -> bool| rules.iter().any(|rule_state| is(rule_state.rule.watch));
        let findings = match watches(is_finding) {
            true => ok_or_warn(doctor::examine(context, &caller, doctor::ArtifactCounts::Cached).await),
            false => None,
        };
        if watches(|watch| matches!(watch, AlertSignal::Latency | AlertSignal::Errors)) {
            let nodes = activity::collect_all(context, &caller).await;
            self.load.record(&nodes, Instant::now());
        } else {
            self.load = RequestWindow::default();
        }
        let mut violations = self.slow_violations(context, &caller, rules).await;
        for rule_state in rules {
            let rule = &rule_state.rule;
            let found = match rule.watch {
                AlertSignal::Quality | AlertSignal::Freshness => continue,
                AlertSignal::Latency => Some(self.with_unmeasured_alerts(
                    rule_state,
                    &self.load.latency(),
                    self.slow_deployments(rule),
                )),
                AlertSignal::Errors => Some(self.with_unmeasured_alerts(
                    rule_state,
                    &self.load.error_rates(),
                    self.failing(rule),
                )),
                AlertSignal::Drift => ok_or_warn(drifted(context, &caller, rule).await),
                _ => findings
                    .as_ref()
                    .map(|findings| finding_violations(rule, findings)),
            };
            if let Some(found) = found {
                violations.insert(rule.name.clone(), found);
            }
        }
        violations
    }

    /// Quality and freshness violations, which may be a few seconds old.
    async fn slow_violations(
        &mut self,
        context: &Context,
        caller: &Caller,
        rules: &[AlertRuleState],
    ) -> BTreeMap<String, Vec<RuleViolation>> {
        if let Some((at, found)) = &self.slow
            && at.elapsed() < SLOW_CHECK_INTERVAL
        {
            return found.clone();
        }
        let mut violations = BTreeMap::new();
        for AlertRuleState { rule, .. } in rules {
            let found = match rule.watch {
                AlertSignal::Quality => ok_or_warn(self.quality_violations(context, caller, rule).await),
                AlertSignal::Freshness => ok_or_warn(stale_views(context, caller, rule).await),
                _ => continue,
            };
            if let Some(found) = found {
                violations.insert(rule.name.clone(), found);
            }
        }
        self.slow = Some((Instant::now(), violations.clone()));
        violations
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
                let (subject, description) = (subject.clone(), raised.what.clone());
                found.push(RuleViolation { subject, description });
            }
        }
        found
    }

    fn slow_deployments(&self, rule: &AlertRule) -> Vec<RuleViolation> {
        let latencies = self.load.latency().into_iter();
        let found = latencies.filter_map(|(subject, seconds)| {
            let is_slow = seconds > rule.limit && rule.applies_to(subject.strip_prefix("deployment/")?);
            let (latency, limit) = (seconds * 1e3, rule.limit * 1e3);
            let description =
                format!("p99 prediction latency is about {latency:.1} ms, above the limit of {limit} ms");
            is_slow.then_some(RuleViolation { subject, description })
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
            (applies && error_rate > rule.limit).then(|| RuleViolation {
                subject: subject.clone(),
                description,
            })
        });
        found.collect()
    }

    async fn quality_violations(
        &mut self,
        context: &Context,
        caller: &Caller,
        rule: &AlertRule,
    ) -> Result<Vec<RuleViolation>, Failure> {
        let mut found = Vec::new();
        for name in deployments(context, rule) {
            let since = self.labelled.get(&name).copied().unwrap_or(Timestamp::MIN);
            let windows = covey_drift::newest_performance(context, caller, &name, since).await?;
            if let Some(first) = windows.first() {
                let start = Timestamp::from_micros(first.window_start_micros);
                self.labelled.insert(name.clone(), start);
            }
            found.extend(check_auc(&name, &windows, rule.limit));
        }
        Ok(found)
    }
}

/// Logs a failure. A rule that cannot be evaluated keeps its state.
fn ok_or_warn<T>(found: Result<T, Failure>) -> Option<T> {
    found
        .inspect_err(|failure| tracing::warn!(reason = chain(failure), "failed to evaluate an alert rule"))
        .ok()
}

/// Whether a rule watches `covey doctor` findings.
const fn is_finding(watch: AlertSignal) -> bool {
    !watch.has_limit() && !matches!(watch, AlertSignal::Drift)
}

/// The names of the deployments that a rule applies to.
fn deployments(context: &Context, rule: &AlertRule) -> Vec<String> {
    let catalog = context.control.current();
    let names = catalog.deployments.keys().filter(|name| rule.applies_to(name));
    names.cloned().collect()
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
    let violation = |(subject, description): (&str, Vec<&str>)| RuleViolation {
        subject: subject.to_owned(),
        description: description.join("; "),
    };
    violations.into_iter().map(violation).collect()
}

/// Evaluates the newest window with enough labels.
fn check_auc(deployment: &str, windows: &[v1::Performance], auc_min: f64) -> Option<RuleViolation> {
    let mut newest = windows.iter().rev();
    let window = newest.find(|window| window.labels >= LABELS_MIN && !window.auc.is_nan())?;
    (window.auc < auc_min).then(|| RuleViolation {
        subject: format!("deployment/{deployment}"),
        description: format!(
            "the AUC of version {} is {:.3}, less than {auc_min}",
            window.version, window.auc
        ),
    })
}

async fn drifted(
    context: &Context,
    caller: &Caller,
    rule: &AlertRule,
) -> Result<Vec<RuleViolation>, Failure> {
    let mut found = Vec::new();
    for name in deployments(context, rule) {
        let verdict = covey_drift::newest_verdict(context, caller, &name).await?;
        let Some(report) = verdict.filter(|report| report.drifted) else {
            continue;
        };
        let features = report.scores.iter().filter(|score| score.drifted);
        let features: Vec<&str> = features.map(|score| score.feature.as_str()).collect();
        found.push(RuleViolation {
            subject: format!("deployment/{name}"),
            description: format!("its data has drifted: {}", features.join(", ")),
        });
    }
    Ok(found)
}

async fn stale_views(
    context: &Context,
    caller: &Caller,
    rule: &AlertRule,
) -> Result<Vec<RuleViolation>, Failure> {
    let catalog = context.control.current();
    let oldest = context.clock.now().micros() as f64 - rule.limit * 1e6;
    let mut found = Vec::new();
    for name in catalog.views.keys().filter(|name| rule.applies_to(name)) {
        // The values do not matter here, so all columns are hidden.
        let newest = profile::compute(context, caller, name, |_| true)
            .await?
            .newest_micros;
        if let Some(newest) = newest.filter(|newest| (*newest as f64) < oldest) {
            found.push(RuleViolation {
                subject: format!("view/{name}"),
                description: format!("its newest row is from {}", format_timestamp(newest)),
            });
        }
    }
    Ok(found)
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
        let violation = |subject: &str, description: &str| RuleViolation {
            subject: subject.to_owned(),
            description: description.to_owned(),
        };
        let mut rule = rule_with_alerts(&[]).rule;
        assert_eq!(
            finding_violations(&rule, &findings),
            [violation("node/n1", "full; slow")]
        );
        rule.of = "n2".to_owned();
        assert_eq!(finding_violations(&rule, &findings), []);
    }

    #[test]
    fn quality_uses_the_newest_window_with_enough_labels() {
        let window = |labels, auc| v1::Performance {
            labels,
            auc,
            ..v1::Performance::default()
        };
        let few = [window(500, 0.7), window(10, 0.2)];
        assert!(check_auc("d", &few, 0.8).unwrap().description.contains("0.700"));
        assert_eq!(check_auc("d", &few, 0.6), None);
        assert_eq!(check_auc("d", &[window(10, 0.2)], 0.6), None);
        assert_eq!(check_auc("d", &[window(500, f64::NAN)], 0.6), None);
    }
}
