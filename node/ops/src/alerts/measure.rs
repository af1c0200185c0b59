//! Collects the measurements for alert rules, once for all rules that share them.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_features::profile;
use covey_files::moment_text;
use covey_membership::activity;
use covey_proto::v1;
use covey_proto::v1::Severity;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::Timestamp;
use covey_state::alerting::{AlertBook, AlertRule, Watch};
use tokio::time::Instant;

use super::judge::Trouble;
use super::load::Load;
use crate::doctor;

/// The interval between the more expensive checks of rows and labels.
const SLOW_EVERY: Duration = Duration::from_secs(6);
/// The minimum number of labels for a meaningful quality estimate.
const LABELS_MIN: u64 = 100;

/// State retained between evaluations.
#[derive(Debug, Default)]
pub(super) struct Measures {
    load: Load,
    /// The cached violations of slow rules, and when they were computed.
    slow: Option<(Instant, BTreeMap<String, Vec<Trouble>>)>,
    /// By deployment, the newest window that had labels.
    labelled: BTreeMap<String, Timestamp>,
}

impl Measures {
    /// The violations of each rule that can currently be evaluated.
    pub(super) async fn troubles(
        &mut self,
        context: &Context,
        books: &[AlertBook],
    ) -> BTreeMap<String, Vec<Trouble>> {
        let caller = Caller::internal("alerts");
        let watches = |is: fn(Watch) -> bool| books.iter().any(|book| is(book.rule.watch));
        let findings = match watches(is_finding) {
            true => said(doctor::examine(context, &caller, doctor::ArtifactCounts::Cached).await),
            false => None,
        };
        if watches(|watch| matches!(watch, Watch::Latency | Watch::Errors)) {
            let nodes = activity::everywhere(context, &caller).await;
            self.load.take(&nodes, Instant::now());
        } else {
            self.load = Load::default();
        }
        let mut troubles = self.slow_troubles(context, &caller, books).await;
        for book in books {
            let rule = &book.rule;
            let found = match rule.watch {
                Watch::Quality | Watch::Freshness => continue,
                Watch::Latency => Some(self.or_open(book, &self.load.latency(), self.slow_deployments(rule))),
                Watch::Errors => Some(self.or_open(book, &self.load.failed(), self.failing(rule))),
                Watch::Drift => said(drifted(context, &caller, rule).await),
                _ => findings.as_ref().map(|findings| of_findings(rule, findings)),
            };
            if let Some(found) = found {
                troubles.insert(rule.name.clone(), found);
            }
        }
        troubles
    }

    /// Quality and freshness violations, which may be a few seconds old.
    async fn slow_troubles(
        &mut self,
        context: &Context,
        caller: &Caller,
        books: &[AlertBook],
    ) -> BTreeMap<String, Vec<Trouble>> {
        if let Some((at, found)) = &self.slow
            && at.elapsed() < SLOW_EVERY
        {
            return found.clone();
        }
        let mut troubles = BTreeMap::new();
        for AlertBook { rule, .. } in books {
            let found = match rule.watch {
                Watch::Quality => said(self.bad_models(context, caller, rule).await),
                Watch::Freshness => said(stale_views(context, caller, rule).await),
                _ => continue,
            };
            if let Some(found) = found {
                troubles.insert(rule.name.clone(), found);
            }
        }
        self.slow = Some((Instant::now(), troubles.clone()));
        troubles
    }

    /// Adds the firing alerts that have no measurement yet. A new leader has not seen the last minute's requests, and must not
    /// resolve alerts for that reason.
    fn or_open(&self, book: &AlertBook, measured: &[(String, f64)], mut found: Vec<Trouble>) -> Vec<Trouble> {
        for (subject, raised) in &book.raised {
            let is_known = self.load.is_whole() || measured.iter().any(|(known, _)| known == subject);
            if raised.ended.is_none() && !is_known {
                let (subject, what) = (subject.clone(), raised.what.clone());
                found.push(Trouble { subject, what });
            }
        }
        found
    }

    fn slow_deployments(&self, rule: &AlertRule) -> Vec<Trouble> {
        let latencies = self.load.latency().into_iter();
        let found = latencies.filter_map(|(subject, seconds)| {
            let is_slow = seconds > rule.limit && rule.is_about(subject.strip_prefix("deployment/")?);
            let (took, limit) = (seconds * 1e3, rule.limit * 1e3);
            let what =
                format!("p99 prediction latency is about {took:.1} ms, above the limit of {limit} ms");
            is_slow.then_some(Trouble { subject, what })
        });
        found.collect()
    }

    /// RPCs count only if the rule names them, because their errors are often client errors.
    fn failing(&self, rule: &AlertRule) -> Vec<Trouble> {
        let shares = self.load.failed().into_iter();
        let found = shares.filter_map(|(subject, share)| {
            let (kind, name) = subject.split_once('/')?;
            let is_meant = rule.is_about(name) && (kind == "deployment" || !rule.of.is_empty());
            let what = format!(
                "{:.1} % of the requests are rejected or fail, more than {:.1} %",
                share * 100.0,
                rule.limit * 100.0
            );
            (is_meant && share > rule.limit).then(|| Trouble {
                subject: subject.clone(),
                what,
            })
        });
        found.collect()
    }

    async fn bad_models(
        &mut self,
        context: &Context,
        caller: &Caller,
        rule: &AlertRule,
    ) -> Result<Vec<Trouble>, Failure> {
        let mut found = Vec::new();
        for name in deployments(context, rule) {
            let since = self.labelled.get(&name).copied().unwrap_or(Timestamp::MIN);
            let windows = covey_drift::newest_performance(context, caller, &name, since).await?;
            if let Some(first) = windows.first() {
                let start = Timestamp::from_micros(first.window_start_micros);
                self.labelled.insert(name.clone(), start);
            }
            found.extend(bad_quality(&name, &windows, rule.limit));
        }
        Ok(found)
    }
}

/// Logs a failure. A rule that cannot be evaluated keeps its state.
fn said<T>(found: Result<T, Failure>) -> Option<T> {
    found
        .inspect_err(|failure| tracing::warn!(reason = chain(failure), "failed to evaluate an alert rule"))
        .ok()
}

/// Whether a rule watches `covey doctor` findings.
const fn is_finding(watch: Watch) -> bool {
    !watch.has_limit() && !matches!(watch, Watch::Drift)
}

/// The names of the deployments that a rule applies to.
fn deployments(context: &Context, rule: &AlertRule) -> Vec<String> {
    let catalog = context.control.current();
    let names = catalog.deployments.keys().filter(|name| rule.is_about(name));
    names.cloned().collect()
}

/// Merges a topic's findings above notice severity into one violation per subject.
fn of_findings(rule: &AlertRule, findings: &[v1::Finding]) -> Vec<Trouble> {
    let mut troubles = BTreeMap::<&str, Vec<&str>>::new();
    for finding in findings {
        let name = finding.subject.rsplit('/').next().unwrap_or_default();
        let is_meant = finding.topic == rule.watch.name() && rule.is_about(name);
        if is_meant && finding.severity() > Severity::Notice {
            troubles.entry(&finding.subject).or_default().push(&finding.what);
        }
    }
    let trouble = |(subject, what): (&str, Vec<&str>)| Trouble {
        subject: subject.to_owned(),
        what: what.join("; "),
    };
    troubles.into_iter().map(trouble).collect()
}

/// Evaluates the newest window with enough labels.
fn bad_quality(deployment: &str, windows: &[v1::Performance], least: f64) -> Option<Trouble> {
    let mut newest = windows.iter().rev();
    let window = newest.find(|window| window.labels >= LABELS_MIN && !window.auc.is_nan())?;
    (window.auc < least).then(|| Trouble {
        subject: format!("deployment/{deployment}"),
        what: format!(
            "the AUC of version {} is {:.3}, less than {least}",
            window.version, window.auc
        ),
    })
}

async fn drifted(context: &Context, caller: &Caller, rule: &AlertRule) -> Result<Vec<Trouble>, Failure> {
    let mut found = Vec::new();
    for name in deployments(context, rule) {
        let verdict = covey_drift::newest_verdict(context, caller, &name).await?;
        let Some(report) = verdict.filter(|report| report.drifted) else {
            continue;
        };
        let features = report.scores.iter().filter(|score| score.drifted);
        let features: Vec<&str> = features.map(|score| score.feature.as_str()).collect();
        found.push(Trouble {
            subject: format!("deployment/{name}"),
            what: format!("its data has drifted: {}", features.join(", ")),
        });
    }
    Ok(found)
}

async fn stale_views(context: &Context, caller: &Caller, rule: &AlertRule) -> Result<Vec<Trouble>, Failure> {
    let catalog = context.control.current();
    let oldest = context.clock.now().micros() as f64 - rule.limit * 1e6;
    let mut found = Vec::new();
    for name in catalog.views.keys().filter(|name| rule.is_about(name)) {
        // The values do not matter here, so all columns are hidden.
        let newest = profile::of(context, caller, name, |_| true).await?.newest_micros;
        if let Some(newest) = newest.filter(|newest| (*newest as f64) < oldest) {
            found.push(Trouble {
                subject: format!("view/{name}"),
                what: format!("its newest row is from {}", moment_text(newest)),
            });
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alerts::judge::tests::book;

    fn finding(severity: Severity, topic: &str, subject: &str, what: &str) -> v1::Finding {
        v1::Finding {
            severity: severity.into(),
            topic: topic.to_owned(),
            subject: subject.to_owned(),
            what: what.to_owned(),
            next: String::new(),
        }
    }

    #[test]
    fn findings_of_one_subject_are_one_trouble_and_notices_none() {
        let findings = [
            finding(Severity::Critical, "disk", "node/n1", "full"),
            finding(Severity::Warning, "disk", "node/n1", "slow"),
            finding(Severity::Notice, "disk", "node/n2", "new"),
            finding(Severity::Critical, "clock", "node/n3", "late"),
        ];
        let trouble = |subject: &str, what: &str| Trouble {
            subject: subject.to_owned(),
            what: what.to_owned(),
        };
        let mut rule = book(&[]).rule;
        assert_eq!(of_findings(&rule, &findings), [trouble("node/n1", "full; slow")]);
        rule.of = "n2".to_owned();
        assert_eq!(of_findings(&rule, &findings), []);
    }

    #[test]
    fn quality_is_judged_by_the_newest_window_with_enough_labels() {
        let window = |labels, auc| v1::Performance {
            labels,
            auc,
            ..v1::Performance::default()
        };
        let few = [window(500, 0.7), window(10, 0.2)];
        assert!(bad_quality("d", &few, 0.8).unwrap().what.contains("0.700"));
        assert_eq!(bad_quality("d", &few, 0.6), None);
        assert_eq!(bad_quality("d", &[window(10, 0.2)], 0.6), None);
        assert_eq!(bad_quality("d", &[window(500, f64::NAN)], 0.6), None);
    }
}
