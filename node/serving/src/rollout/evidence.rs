//! Evidence about a candidate version: the counts of all nodes in this step, and its quality on labels.

use covey_proto::node::v1 as node_v1;
use covey_proto::node::v1::deployment_replicas::Tried;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::deployment::DeploymentRecord;
use covey_state::rollout::{ActiveRollout, Evidence, PPM_SCALE, Quality, Verdict, evaluate};

use crate::Reports;

/// The maximum length of a node's error in the evidence, in bytes.
const FAULT_BYTES_MAX: usize = 1_000;

/// A deployment's rollout status; `None` if it has no rollouts.
pub(crate) async fn status(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    reports: &Reports,
) -> Option<v1::RolloutStatus> {
    let progress = record.progress.clone()?;
    let current = progress.current.clone();
    let base = v1::RolloutStatus::from(progress);
    let Some(current) = current else {
        return Some(base);
    };
    Some(match gather(context, caller, record, reports).await {
        Ok(evidence) => v1::RolloutStatus {
            waits_for: match evaluate(&current, &evidence, context.clock.now()) {
                Verdict::Wait(reason) => reason,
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

/// Gathers the evidence for the candidate; empty without one.
pub(super) async fn gather(
    context: &Context,
    caller: &Caller,
    record: &DeploymentRecord,
    reports: &Reports,
) -> Result<Evidence, Failure> {
    let progress = record.progress.as_ref();
    let Some((progress, current)) = progress.and_then(|all| Some((all, all.current.as_ref()?))) else {
        return Ok(Evidence::default());
    };
    let counted = sum_counts(record, (progress.number, current.step), reports);
    let is_labelled = |current: &ActiveRollout| {
        let is_split = current.step().is_some_and(covey_state::rollout::Step::is_split);
        is_split && current.plan.limits.auc_loss.is_some()
    };
    if !is_labelled(current) {
        return Ok(counted);
    }
    let windows = covey_drift::performance(context, caller, &record.spec.name).await?;
    let versions = (current.version, progress.stable);
    Ok(Evidence {
        quality: quality(&windows, &record.spec.model, versions),
        ..counted
    })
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

/// The quality of two model versions over the windows in which both have labels of both classes, weighted by the candidate's
/// label count.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "AUCs are between 0 and 1, and label counts fit in a float exactly"
)]
fn quality(windows: &[v1::Performance], model: &str, (new, stable): (u64, u64)) -> Option<Quality> {
    let windows_of = |version: u64| {
        let matching = windows
            .iter()
            .filter(move |window| window.model == model && window.version == version);
        matching.filter(|window| !window.auc.is_nan())
    };
    let pairs = windows_of(new).filter_map(|new| {
        let same = |stable: &&v1::Performance| stable.window_start_micros == new.window_start_micros;
        Some((new, windows_of(stable).find(same)?))
    });
    let (mut labels, mut stable_labels, mut sum, mut stable_sum) = (0, 0, 0.0, 0.0);
    for (new, stable) in pairs {
        labels += new.labels;
        stable_labels += stable.labels;
        sum += new.auc * new.labels as f64;
        stable_sum += stable.auc * new.labels as f64;
    }
    let mean = |sum: f64| (sum / labels as f64 * f64::from(PPM_SCALE)).round() as u32;
    (labels > 0).then(|| Quality {
        labels: labels.min(stable_labels),
        auc: mean(sum),
        auc_before: mean(stable_sum),
    })
}

#[cfg(test)]
mod tests {
    use covey_state::NodeId;

    use super::*;
    use crate::replica_table::tests::live;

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

    #[test]
    fn versions_are_compared_where_both_have_labels() {
        let window = |start, version, labels, auc| v1::Performance {
            window_start_micros: start,
            version,
            labels,
            auc,
            model: "m".to_owned(),
            ..v1::Performance::default()
        };
        let windows = [
            window(0, 1, 900, 0.99),
            window(1, 1, 50, 0.8),
            window(1, 2, 10, 0.7),
            window(2, 1, 50, 0.6),
            window(2, 2, 30, 0.5),
            window(3, 2, 70, f64::NAN),
        ];
        let found = quality(&windows, "m", (2, 1)).unwrap();
        assert_eq!(
            (found.labels, found.auc, found.auc_before),
            (40, 550_000, 650_000)
        );
        assert_eq!(quality(&windows, "other", (2, 1)), None);
    }
}
