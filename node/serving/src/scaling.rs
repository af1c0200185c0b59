//! Autoscaling on the control group's leader: measures deployment load from node reports, and proposes replica counts to the log.
//! The policy is in `covey_state::scaling`.
//!
//! Invariant: only recent reports are kept, so a new leader makes the same decisions after observing for a while.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use covey_proto::node::v1::DeploymentReplicas;
use covey_proto::node::v1::deployment_replicas::Load as Reported;
use covey_state::deployment::DeploymentRecord;
use covey_state::scaling::{Load, ScalingChange};
use covey_state::{NodeId, Timestamp};

use super::Reports;
use super::replica_table::ServedDeployment;

/// The window over which load is measured, because one slow request is not significant.
const MEASURED_OVER: Duration = Duration::from_secs(2);

/// The load history of each autoscaled deployment, by name.
#[derive(Debug, Default)]
pub(super) struct Loads(BTreeMap<String, Seen>);

#[derive(Debug, Default)]
struct Seen {
    /// The counts of all nodes at recent checks, oldest first.
    counts: VecDeque<(Timestamp, Counts)>,
    /// How many replicas were needed at each check since the number last changed, oldest first.
    needed: Vec<(Timestamp, u32)>,
}

/// The sums over all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Counts {
    /// The nodes with the versions whose requests they have counted.
    of: Vec<(NodeId, Vec<u64>)>,
    answered: u64,
    queue_micros: u64,
    latency_micros: u64,
    busy_micros: u64,
    in_flight: u64,
    is_missed: bool,
    /// The number of ready replicas.
    ready: usize,
}

impl Loads {
    /// Clears the history, because another node is now the leader.
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }

    /// Drops the deployments that no longer exist.
    pub(super) fn keep(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| exists(name));
    }

    /// A new replica count for this deployment, if its load requires one.
    pub(super) fn decide(
        &mut self,
        record: &DeploymentRecord,
        reports: &Reports,
        now: Timestamp,
    ) -> Option<ScalingChange> {
        let scaling = record.spec.scaling.as_ref()?;
        let (replicas, counts) = (record.replicas(), counted(&record.spec.name, reports));
        let seen = self.0.entry(record.spec.name.clone()).or_default();
        if counts.ready < replicas as usize {
            // The replicas that are starting may be enough.
            seen.counts.clear();
            return None;
        }
        let is_missed = counts.is_missed;
        let load = seen.load(now, counts);
        let (needed, reason) = scaling.needed(replicas, &load.or(is_missed.then(missed))?);
        seen.needed.push((now, needed));
        let begins = now.plus_micros(-2 * scaling.calm_micros);
        seen.needed.retain(|(at, _)| *at >= begins);
        let decided = scaling.decide(replicas, &seen.needed);
        if decided == replicas {
            return None;
        }
        *seen = Seen::default();
        Some(ScalingChange {
            from: replicas,
            to: decided,
            reason,
        })
    }
}

/// A deployment's load on this node, including that of a rollout candidate.
pub(super) fn reported(local: &ServedDeployment) -> Reported {
    let split = local.lineup.split();
    let both = std::iter::once(local).chain(split.as_ref().map(|split| split.candidate()));
    let mut all = Reported::default();
    for served in both {
        all.in_flight += u64::from(served.waiting());
        let Some((loaded, meter)) = served.served() else {
            continue;
        };
        let number = loaded.id.number;
        let counted = meter.statistics(&loaded.id.model, number).inference_stats;
        let counted = counted.unwrap_or_default();
        let (success, queue) = (
            counted.success.unwrap_or_default(),
            counted.queue.unwrap_or_default(),
        );
        // Both versions belong to one model and share its account.
        all.busy_micros = loaded.account.worked_micros();
        all.versions.push(number);
        all.answered += success.count;
        all.queue_micros += queue.ns / 1_000;
        all.latency_micros += success.ns / 1_000;
    }
    all
}

/// The report for a deployment that has no replicas but received a request here.
pub(super) fn missed_here(deployment: String) -> DeploymentReplicas {
    let load = Reported {
        missed: true,
        ..Reported::default()
    };
    DeploymentReplicas {
        deployment,
        load: Some(load),
        ..DeploymentReplicas::default()
    }
}

/// The load of a deployment that has no replicas but is receiving requests.
fn missed() -> Load {
    Load {
        is_missed: true,
        ..Load::default()
    }
}

impl Seen {
    /// The load over the window; `None` without a comparable sample from its start.
    fn load(&mut self, now: Timestamp, counts: Counts) -> Option<Load> {
        if self.counts.back().is_some_and(|(_, last)| last.of != counts.of) {
            self.counts.clear();
        }
        self.counts.push_back((now, counts.clone()));
        let over = i64::try_from(MEASURED_OVER.as_micros()).unwrap_or(i64::MAX);
        let begins = now.plus_micros(-over);
        while self.counts.get(1).is_some_and(|(at, _)| *at <= begins) {
            self.counts.pop_front();
        }
        let (since, before) = self.counts.front().filter(|(at, _)| *at <= begins)?;
        let in_flight = self
            .counts
            .iter()
            .map(|(_, counts)| counts.in_flight)
            .sum::<u64>();
        Some(Load {
            answered: counts.answered.saturating_sub(before.answered),
            queue_micros: counts.queue_micros.saturating_sub(before.queue_micros),
            latency_micros: counts.latency_micros.saturating_sub(before.latency_micros),
            in_flight: in_flight.div_ceil(self.counts.len() as u64),
            processors: counts.busy_micros.saturating_sub(before.busy_micros) * 1_000
                / now.micros().abs_diff(since.micros()),
            is_missed: counts.is_missed,
        })
    }
}

/// Sums all nodes' reports for a deployment.
fn counted(name: &str, reports: &Reports) -> Counts {
    let mut all = Counts::default();
    for (node, report) in reports {
        let of_it = |of: &&DeploymentReplicas| of.deployment == name;
        let Some(found) = report.as_ref().and_then(|report| report.iter().find(of_it)) else {
            continue;
        };
        let Reported {
            versions,
            answered,
            queue_micros,
            latency_micros,
            in_flight,
            missed,
            busy_micros,
        } = found.load.clone().unwrap_or_default();
        all.of.push((*node, versions));
        all.answered += answered;
        all.queue_micros += queue_micros;
        all.latency_micros += latency_micros;
        all.busy_micros += busy_micros;
        all.in_flight += in_flight;
        all.is_missed |= missed;
        all.ready += found
            .replicas
            .iter()
            .filter(|replica| replica.state == "ready")
            .count();
    }
    all
}

#[cfg(test)]
mod tests {
    use covey_proto::v1;
    use covey_state::scaling::{Aim, Scaled, Scaling};
    use covey_state::window::SECOND;

    use super::*;
    use crate::replica_table::tests::live;

    fn record(replicas: u32) -> DeploymentRecord {
        let scaling = Scaling {
            min: 0,
            max: 8,
            aim: Aim::Queue(1_000),
            calm_micros: 10 * SECOND,
        };
        let mut spec = live();
        spec.scaling = Some(scaling);
        DeploymentRecord {
            spec,
            revision: 1,
            placement: Vec::new(),
            changed_at: Timestamp::default(),
            progress: None,
            scaled: Some(Scaled {
                replicas,
                ..Scaled::default()
            }),
        }
    }

    /// One node's report with `ready` replicas, whose requests each waited 3 ms.
    fn report(ready: usize, answered: u64, missed: bool) -> Reports {
        let load = Reported {
            answered,
            queue_micros: answered * 3_000,
            missed,
            ..Reported::default()
        };
        let replica = v1::Replica {
            state: "ready".to_owned(),
            ..v1::Replica::default()
        };
        let replicas = DeploymentReplicas {
            deployment: "live".to_owned(),
            replicas: vec![replica; ready],
            load: Some(load),
            ..DeploymentReplicas::default()
        };
        [(NodeId::new(1), Some(vec![replicas]))].into()
    }

    fn at(second: i64) -> Timestamp {
        Timestamp::from_micros(second * SECOND)
    }

    #[test]
    fn a_load_is_measured_for_a_while_and_then_gets_more_replicas() {
        let mut loads = Loads::default();
        assert_eq!(loads.decide(&record(2), &report(2, 100, false), at(0)), None);
        assert_eq!(loads.decide(&record(2), &report(2, 200, false), at(1)), None);
        let change = loads.decide(&record(2), &report(2, 300, false), at(2)).unwrap();
        assert_eq!((change.from, change.to), (2, 4));
        assert_eq!(change.reason, "3000 us in the queue, wanted are 1000");
        assert_eq!(
            loads.decide(&record(4), &report(2, 900, false), at(5)),
            None,
            "two replicas are still starting"
        );
    }

    #[test]
    fn the_first_request_brings_a_replica_back_at_once() {
        let change = Loads::default()
            .decide(&record(0), &report(0, 0, true), at(0))
            .unwrap();
        assert_eq!(
            (change.from, change.to, change.reason.as_str()),
            (0, 1, "somebody asks")
        );
    }

    #[test]
    fn the_last_replica_goes_after_a_calm() {
        let mut loads = Loads::default();
        for second in 0..12 {
            assert_eq!(
                loads.decide(&record(1), &report(1, 7, false), at(second)),
                None,
                "{second}"
            );
        }
        let change = loads.decide(&record(1), &report(1, 7, false), at(12)).unwrap();
        assert_eq!((change.to, change.reason.as_str()), (0, "nobody asks"));
    }
}
