//! Finds the settings of an alert rule that are invalid or cannot take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use covey_membership::report::Reports;
use covey_ml::quality::Metric;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::NodeId;
use covey_state::monitoring::alerting::{AlertRule, AlertSignal};

use crate::signals::{Scope, quality};

/// How long a node may take to report its receivers.
const REPORT_TIMEOUT: Duration = Duration::from_secs(1);

/// The names of the receivers that each responding node knows.
pub async fn receivers_by_node(context: &Context, caller: &Caller) -> BTreeMap<NodeId, BTreeSet<String>> {
    let catalog = context.control.current();
    let reports = Reports::gather(context, caller, &catalog, REPORT_TIMEOUT).await;
    let known = |node: &NodeId| Some((*node, receivers_of(&reports, *node)?));
    catalog.nodes.keys().filter_map(known).collect()
}

/// The names of a node's receivers, if it has reported them.
pub(super) fn receivers_of(reports: &Reports, node: NodeId) -> Option<BTreeSet<String>> {
    let names = reports.machine(node)?.settings.get("alert-receivers")?;
    Some(names.split_whitespace().map(str::to_owned).collect())
}

/// Describes each receiver of a rule that some node does not know.
pub fn unknown_receivers(rule: &AlertRule, known: &BTreeMap<NodeId, BTreeSet<String>>) -> Vec<String> {
    let describe = |receiver: &String| {
        // Nodes separate the names with spaces, so a name that contains one arrives in parts.
        let lacking = known
            .iter()
            .filter(|(_, names)| !receiver.split_whitespace().all(|part| names.contains(part)));
        let nodes: Vec<String> = lacking.map(|(node, _)| node.to_string()).collect();
        (!nodes.is_empty()).then(|| {
            format!(
                "receiver `{receiver}` is not in the --alert-receivers file of {}",
                nodes.join(", ")
            )
        })
    };
    rule.receivers.iter().filter_map(describe).collect()
}

/// The settings of a rule that currently have no effect, each as field and reason. Receivers are not included.
pub async fn ineffective_settings(
    context: &Context,
    caller: &Caller,
    rule: &AlertRule,
) -> Result<Vec<(&'static str, String)>, Failure> {
    let catalog = context.control.current();
    let scope = Scope(Some(rule));
    let mut found = Vec::new();
    let watch = rule.watch.name();
    let deployments = scope.names(&catalog.deployments);
    if !rule.watch.has_limit() && rule.limit != 0.0 {
        found.push(("limit", format!("`{watch}` has no limit")));
    }
    found.extend(limit_out_of_range(rule));
    let unmatched = match rule.watch {
        AlertSignal::Drift
        | AlertSignal::Quality
        | AlertSignal::EstimatedQuality
        | AlertSignal::Latency
        | AlertSignal::Rollback => deployments.is_empty().then_some("deployment"),
        AlertSignal::Freshness | AlertSignal::DeadLetters => {
            scope.names(&catalog.views).is_empty().then_some("view")
        }
        AlertSignal::Pipeline => scope.names(&catalog.pipelines).is_empty().then_some("pipeline"),
        AlertSignal::Replay => {
            let mut replays = catalog.pipelines.values().filter(|it| it.is_replay());
            (!replays.any(|it| rule.applies_to(&it.name))).then_some("pipeline with `replay`")
        }
        AlertSignal::Source | AlertSignal::SourceLag => {
            let sources = covey_ingest::sources::measure(context, caller).await?.sources;
            (!sources.iter().any(|it| rule.applies_to(&it.source))).then_some("source")
        }
        AlertSignal::Backup | AlertSignal::Mirror if !rule.of.is_empty() => {
            found.push(("of", format!("`{watch}` applies to the whole cluster")));
            None
        }
        // Jobs and calls need not exist yet, and findings have several kinds of subjects.
        _ => None,
    };
    if let Some(kind) = unmatched
        && !rule.of.is_empty()
    {
        found.push(("of", format!("`{}` matches no {kind}", rule.of)));
    }
    if rule.watch.is_quality() {
        for name in &deployments {
            let reason = quality::ineffective(context, caller, rule, name).await?;
            found.extend(reason.map(|reason| ("metric", format!("for deployment `{name}`, {reason}"))));
        }
    }
    Ok(found)
}

/// The field and reason if the measured value is always on the same side of a rule's limit.
fn limit_out_of_range(rule: &AlertRule) -> Option<(&'static str, String)> {
    let (name, (lowest, highest), is_above) = match (rule.watch, &rule.quality) {
        (AlertSignal::Errors, _) => ("the error rate", (0.0, 1.0), true),
        (watch, None) if watch.is_quality() => ("auc", Metric::Auc.range(), false),
        (watch, Some(it)) if watch.is_quality() => (
            it.metric.as_str(),
            it.metric.parse::<Metric>().ok()?.range(),
            it.is_above,
        ),
        _ => return None,
    };
    let limit = rule.limit;
    let (field, is_never, is_always) = if is_above {
        ("above", limit >= highest, limit < lowest)
    } else {
        ("below", limit <= lowest, limit > highest)
    };
    let how_often = if is_never { "never" } else { "always" };
    let reason = format!("{name} is from {lowest} to {highest}, so it is {how_often} {field} {limit}");
    (is_never || is_always).then_some((field, reason))
}

/// Rejects an unknown metric, and a limit that the metric cannot cross.
pub(super) fn check_metric(rule: &AlertRule) -> Result<(), Failure> {
    let Some(condition) = &rule.quality else {
        return Ok(());
    };
    let metric = condition.metric.parse::<Metric>();
    let metric = metric.map_err(|error| Failure::invalid("metric", error.to_string()))?;
    if rule.watch == AlertSignal::EstimatedQuality {
        metric
            .check_estimable()
            .map_err(|error| Failure::invalid("metric", error.to_string()))?;
    }
    let (lowest, highest) = metric.range();
    let limit = rule.limit;
    let (field, is_reachable) = if condition.is_above {
        ("above", limit < highest)
    } else {
        ("below", limit > lowest)
    };
    if is_reachable {
        return Ok(());
    }
    let reason = format!("`{metric}` is from {lowest} to {highest}, so it is never {field} {limit}");
    Err(Failure::invalid(field, reason))
}

#[cfg(test)]
mod tests {
    use covey_state::monitoring::alerting::QualityCondition;

    use super::*;
    use crate::alerts::evaluator::tests::rule_with_alerts;

    #[test]
    fn receiver_is_reported_with_the_nodes_that_lack_it() {
        let rule = rule_with_alerts(&[]).rule;
        let node = |number, name: &str| (NodeId::new(number), BTreeSet::from([name.to_owned()]));
        assert!(unknown_receivers(&rule, &[node(1, "oncall")].into()).is_empty());
        assert_eq!(
            unknown_receivers(&rule, &[node(1, "oncall"), node(2, "on-call")].into()),
            ["receiver `oncall` is not in the --alert-receivers file of n2"]
        );
    }

    #[test]
    fn limit_outside_the_range_of_its_value_is_reported() {
        for (watch, limit, expected) in [
            (
                AlertSignal::Quality,
                80.0,
                Some("auc is from 0 to 1, so it is always below 80"),
            ),
            (AlertSignal::Quality, 0.8, None),
            (
                AlertSignal::Errors,
                5.0,
                Some("the error rate is from 0 to 1, so it is never above 5"),
            ),
            (AlertSignal::Errors, 0.05, None),
            (AlertSignal::Latency, 5.0, None),
        ] {
            let rule = AlertRule {
                watch,
                limit,
                quality: None,
                ..rule_with_alerts(&[]).rule
            };
            let reason = limit_out_of_range(&rule).map(|(_, reason)| reason);
            assert_eq!(reason.as_deref(), expected);
        }
    }

    #[test]
    fn unknown_metric_and_unreachable_limit_are_rejected() {
        let check = |metric: &str, is_above, limit| {
            let metric = metric.to_owned();
            check_metric(&AlertRule {
                quality: Some(QualityCondition { metric, is_above }),
                limit,
                ..rule_with_alerts(&[]).rule
            })
        };
        assert!(check("bias", false, -1.0).is_ok());
        assert!(
            check("rsme", true, 1.0)
                .unwrap_err()
                .to_string()
                .contains("`rsme`")
        );
        assert!(
            check("brier", true, 5.0)
                .unwrap_err()
                .to_string()
                .contains("never above 5")
        );
    }
}
