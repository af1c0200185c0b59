//! Evidence about a candidate version: the counts of all nodes in this step, and its quality on labels.

use covey_proto::node::v1 as node_v1;
use covey_proto::node::v1::deployment_replicas::Tried;
use covey_proto::v1;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::registry::tracking::MetricValue;
use covey_state::serving::comparison::Comparison;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::rollout::{Evidence, PPM_SCALE, Quality, Verdict, evaluate};
use covey_state::{ClusterFeature, ClusterVersion};

use crate::Reports;

/// The maximum length of a node's error in the evidence, in bytes.
const FAULT_BYTES_MAX: usize = 1_000;

/// A deployment's rollout status; `None` if it has no rollouts.
pub(crate) async fn status(
    context: &Context,
    record: &DeploymentRecord,
    reports: &Reports,
) -> Option<v1::RolloutStatus> {
    let progress = record.progress.clone()?;
    let current = progress.current.clone();
    let base = v1::RolloutStatus::from(progress);
    let Some(current) = current else {
        return Some(base);
    };
    Some(match gather(context, record, reports).await {
        Ok(evidence) => v1::RolloutStatus {
            waits_for: match evaluate(&current, &evidence, context.clock.now()) {
                Verdict::Wait(reason) => with_fault(reason, &evidence.fault),
                Verdict::Advance(_) | Verdict::RollBack(_) => String::new(),
            },
            evidence: Some(evidence.into()),
            ..base
        },
        Err(failure) => v1::RolloutStatus {
            waits_for: chain(&failure),
            ..base
        },
    })
}

/// Adds a node's fault to the reason for waiting. After a restart, a candidate can fail to load in any step, and then gets no requests.
fn with_fault(reason: String, fault: &str) -> String {
    if fault.is_empty() || reason == fault {
        return reason;
    }
    format!("{reason}; {fault}")
}

/// Gathers the evidence for the candidate; empty without one.
pub(super) async fn gather(
    context: &Context,
    record: &DeploymentRecord,
    reports: &Reports,
) -> Result<Evidence, Failure> {
    let progress = record.progress.as_ref();
    let Some((progress, current)) = progress.and_then(|all| Some((all, all.current.as_ref()?))) else {
        return Ok(Evidence::default());
    };
    let counted = sum_counts(record, (progress.number, current.step), reports);
    if !current.plan.limits.needs_labels() {
        return Ok(counted);
    }
    let replica_table = crate::replica_table(context).await?;
    let comparisons = replica_table.rollouts().assessments.latest(context, record).await;
    Ok(Evidence {
        quality: auc_summary(&comparisons),
        comparisons,
        ..counted
    })
}

/// The evidence without the fields that this cluster version cannot store.
pub(super) fn storable(mut evidence: Evidence, version: ClusterVersion) -> Evidence {
    if version.lacks(ClusterFeature::Comparisons) {
        evidence.comparisons.clear();
    }
    if version.lacks(ClusterFeature::ClusteredComparisons) {
        for comparison in &mut evidence.comparisons {
            comparison.coverage = None;
        }
    }
    evidence
}

/// Sums the counts for this step over all nodes with replicas.
fn sum_counts(record: &DeploymentRecord, at: (u64, Option<u32>), reports: &Reports) -> Evidence {
    let mut nodes = record.placement.clone();
    nodes.sort_unstable();
    nodes.dedup();
    let mut total = Evidence {
        // Without replicas there is nothing to load; the first request loads both versions.
        is_loaded: !nodes.is_empty() || record.replicas() == 0,
        ..Evidence::default()
    };
    for node in nodes {
        let report = reports.get(&node).and_then(Option::as_ref);
        let is_match = |replicas: &&node_v1::DeploymentReplicas| replicas.deployment == record.spec.name;
        let stats = report.and_then(|report| report.iter().find(is_match)?.tried.as_ref());
        let stats = stats.filter(|stats| (stats.rollout, stats.step) == at);
        let fault = match stats {
            None => "the node is not responding, or has not reached this step yet",
            Some(stats) => stats.fault.as_str(),
        };
        if !fault.is_empty() {
            total.is_loaded = false;
            total.fault = format!("{node}: {}", &fault[..fault.floor_char_boundary(FAULT_BYTES_MAX)]);
        }
        let Tried {
            asked,
            failed,
            rows,
            difference,
            micros,
            ..
        } = stats.cloned().unwrap_or_default();
        total.asked += asked;
        total.failed += failed;
        total.rows += rows;
        total.difference = total.difference.saturating_add(difference);
        total.micros = total.micros.saturating_add(micros);
    }
    total
}

/// The AUC comparison in the form that released clients and cluster version 2 read.
fn auc_summary(comparisons: &[Comparison]) -> Option<Quality> {
    let comparison = comparisons.iter().find(|comparison| comparison.metric == "auc")?;
    let millionths = |auc: MetricValue| (auc.get() * f64::from(PPM_SCALE)).round() as u32;
    comparison.estimates.map(|estimates| Quality {
        labels: comparison.rows,
        auc: millionths(estimates.candidate),
        auc_before: millionths(estimates.baseline),
    })
}

#[cfg(test)]
mod tests {
    use covey_state::NodeId;

    use super::*;
    use crate::replicas::replica_table::tests::live;

    fn record(placement: &[u64]) -> DeploymentRecord {
        DeploymentRecord {
            spec: live(),
            revision: 1,
            placement: placement.iter().copied().map(NodeId::new).collect(),
            changed_at: covey_state::Timestamp::default(),
            progress: None,
            scaled: None,
            last_switch: None,
            service_revision: None,
            earlier_log_sample: None,
            incarnation: None,
            owner: None,
            approval: None,
        }
    }

    /// The report of a node that sent requests to the candidate in this step.
    fn report(
        node: u64,
        step: Option<u32>,
        asked: u64,
    ) -> (NodeId, Option<Vec<node_v1::DeploymentReplicas>>) {
        let stats = Tried {
            rollout: 1,
            step,
            asked,
            ..Tried::default()
        };
        let replicas = node_v1::DeploymentReplicas {
            deployment: "live".to_owned(),
            tried: Some(stats),
            ..node_v1::DeploymentReplicas::default()
        };
        (NodeId::new(node), Some(vec![replicas]))
    }

    #[test]
    fn the_reason_for_waiting_names_a_fault_once() {
        for (reason, fault, expected) in [
            ("0 requests", "", "0 requests"),
            ("0 requests", "n1: no memory", "0 requests; n1: no memory"),
            ("n1: no memory", "n1: no memory", "n1: no memory"),
        ] {
            assert_eq!(with_fault(reason.to_owned(), fault), expected);
        }
    }

    #[test]
    fn only_counts_of_the_current_step_are_evidence() {
        let reports = [
            report(1, Some(0), 5),
            report(2, Some(1), 7),
            report(3, Some(1), 8),
        ]
        .into();
        let found = sum_counts(&record(&[1, 2, 3, 3]), (1, Some(1)), &reports);
        assert_eq!((found.asked, found.is_loaded), (15, false));
        assert!(found.fault.starts_with("n1: "), "{}", found.fault);
        let all = sum_counts(&record(&[2, 3]), (1, Some(1)), &reports);
        assert_eq!((all.asked, all.is_loaded), (15, true));
        assert!(!sum_counts(&record(&[]), (1, Some(1)), &reports).is_loaded);
    }
}
