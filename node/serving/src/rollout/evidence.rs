//! Evidence about a candidate version: the counts of all nodes in this step, and its quality on labels.

use covey_proto::node::v1 as node_v1;
use covey_proto::node::v1::deployment_replicas::Tried;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::deployment::DeploymentRecord;
use covey_state::rollout::{Current, Evidence, Quality, Verdict, WHOLE, judge};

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
    let known = v1::RolloutStatus::from(progress);
    let Some(current) = current else {
        return Some(known);
    };
    Some(match gather(context, caller, record, reports).await {
        Ok(evidence) => v1::RolloutStatus {
            waits_for: match judge(&current, &evidence, context.clock.now()) {
                Verdict::Wait(reason) => reason,
                Verdict::GoOn(_) | Verdict::RollBack(_) => String::new(),
            },
            evidence: Some(evidence.into()),
            ..known
        },
        Err(failure) => v1::RolloutStatus {
            waits_for: chain(&failure),
            ..known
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
    let counted = counted(record, (progress.number, current.step), reports);
    let is_labelled = |current: &Current| {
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
fn counted(record: &DeploymentRecord, at: (u64, Option<u32>), reports: &Reports) -> Evidence {
    let mut nodes = record.placement.clone();
    nodes.sort_unstable();
    nodes.dedup();
    let mut all = Evidence {
        // Without replicas there is nothing to load; the first request loads both versions.
        is_loaded: !nodes.is_empty() || record.replicas() == 0,
        ..Evidence::default()
    };
    for node in nodes {
        let report = reports.get(&node).and_then(Option::as_ref);
        let of_it = |of: &&node_v1::DeploymentReplicas| of.deployment == record.spec.name;
        let tried = report.and_then(|report| report.iter().find(of_it)?.tried.as_ref());
        let tried = tried.filter(|tried| (tried.rollout, tried.step) == at);
        let fault = match tried {
            None => "the node is not responding, or has not reached this step yet",
            Some(tried) => tried.fault.as_str(),
        };
        if !fault.is_empty() {
            all.is_loaded = false;
            all.fault = format!("{node}: {}", &fault[..fault.floor_char_boundary(FAULT_BYTES_MAX)]);
        }
        let Tried {
            asked,
            failed,
            rows,
            difference,
            micros,
            ..
        } = tried.cloned().unwrap_or_default();
        all.asked += asked;
        all.failed += failed;
        all.rows += rows;
        all.difference = all.difference.saturating_add(difference);
        all.micros = all.micros.saturating_add(micros);
    }
    all
}

/// The quality of two model versions over the windows in which both have labels of both classes, weighted by the candidate's
/// label count.
#[allow(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    clippy::cast_precision_loss,
    reason = "AUCs are between 0 and 1, and label counts fit in a float exactly"
)]
fn quality(windows: &[v1::Performance], model: &str, (new, before): (u64, u64)) -> Option<Quality> {
    let of = |version: u64| {
        let known = windows
            .iter()
            .filter(move |window| window.model == model && window.version == version);
        known.filter(|window| !window.auc.is_nan())
    };
    let pairs = of(new).filter_map(|new| {
        let same = |before: &&v1::Performance| before.window_start_micros == new.window_start_micros;
        Some((new, of(before).find(same)?))
    });
    let (mut labels, mut labels_before, mut sum, mut sum_before) = (0, 0, 0.0, 0.0);
    for (new, before) in pairs {
        labels += new.labels;
        labels_before += before.labels;
        sum += new.auc * new.labels as f64;
        sum_before += before.auc * new.labels as f64;
    }
    let mean = |sum: f64| (sum / labels as f64 * f64::from(WHOLE)).round() as u32;
    (labels > 0).then(|| Quality {
        labels: labels.min(labels_before),
        auc: mean(sum),
        auc_before: mean(sum_before),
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
        }
    }

    /// The report of a node that sent requests to the candidate in this step.
    fn report(
        node: u64,
        step: Option<u32>,
        asked: u64,
    ) -> (NodeId, Option<Vec<node_v1::DeploymentReplicas>>) {
        let tried = Tried {
            rollout: 1,
            step,
            asked,
            ..Tried::default()
        };
        let replicas = node_v1::DeploymentReplicas {
            deployment: "live".to_owned(),
            tried: Some(tried),
            ..node_v1::DeploymentReplicas::default()
        };
        (NodeId::new(node), Some(vec![replicas]))
    }

    #[test]
    fn only_counts_of_the_present_step_are_evidence() {
        let reports = [
            report(1, Some(0), 5),
            report(2, Some(1), 7),
            report(3, Some(1), 8),
        ]
        .into();
        let found = counted(&record(&[1, 2, 3, 3]), (1, Some(1)), &reports);
        assert_eq!((found.asked, found.is_loaded), (15, false));
        assert!(found.fault.starts_with("n1: "), "{}", found.fault);
        let all = counted(&record(&[2, 3]), (1, Some(1)), &reports);
        assert_eq!((all.asked, all.is_loaded), (15, true));
        assert!(!counted(&record(&[]), (1, Some(1)), &reports).is_loaded);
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
