//! Autoscaling on the control group's leader: measures deployment load from node reports, and proposes replica counts to the log.
//! The policy is in `covey_state::serving::scaling`.
//!
//! Invariant: only recent reports are kept, so a new leader makes the same decisions after observing for a while.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use covey_proto::node::v1::DeploymentReplicas;
use covey_proto::node::v1::deployment_replicas::Load as Reported;
use covey_runtime::context::Context;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::serving::scaling::{Load, ScalingChange};
use covey_state::{NodeId, Timestamp};

use crate::Reports;
use crate::replicas::replica_table::ServedDeployment;

/// The window over which load is measured, because one slow request is not significant.
const LOAD_WINDOW: Duration = Duration::from_secs(2);

/// The load history of each autoscaled deployment, by name.
#[derive(Debug, Default)]
pub(crate) struct Autoscaler(BTreeMap<String, LoadHistory>);

#[derive(Debug, Default)]
struct LoadHistory {
    /// The counts of all nodes at recent checks, oldest first.
    counts: VecDeque<(Timestamp, Counts)>,
    /// How many replicas were needed at each check since the number last changed, oldest first.
    needed: Vec<(Timestamp, u32)>,
}

/// The sums over all nodes.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
struct Counts {
    /// The nodes with the versions whose requests they have counted.
    sources: Vec<(NodeId, Vec<u64>)>,
    completed: u64,
    shed: u64,
    queue_micros: u64,
    latency_micros: u64,
    busy_micros: u64,
    in_flight: u64,
    is_missed: bool,
    /// The number of ready replicas.
    ready: usize,
}

impl Autoscaler {
    /// Clears the history, because another node is now the leader.
    pub(crate) fn clear(&mut self) {
        self.0.clear();
    }

    /// Drops the deployments that no longer exist.
    pub(crate) fn retain(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|name, _| exists(name));
    }

    /// A new replica count for this deployment, if its load requires one.
    pub(crate) fn decide(
        &mut self,
        record: &DeploymentRecord,
        reports: &Reports,
        now: Timestamp,
    ) -> Option<ScalingChange> {
        let scaling = record.spec.scaling.as_ref()?;
        let replicas = record.replicas();
        let counts = sum_counts(&record.spec.name, reports);
        let history = self.0.entry(record.spec.name.clone()).or_default();
        if counts.ready < replicas as usize {
            // The replicas that are starting may be enough.
            history.counts.clear();
            return None;
        }
        let is_missed = counts.is_missed;
        let shed_so_far = counts.shed;
        let load = match history.load(now, counts) {
            Some(load) => load,
            None if is_missed => miss_load(),
            None => return None,
        };
        let (mut needed, mut reason) = scaling.recommend(replicas, &load);
        let shed_before = history.counts.front().map_or(0, |(_, it)| it.shed);
        let shed = shed_so_far.saturating_sub(shed_before);
        let for_shed = with_shed_load(replicas, load.completed, shed).min(scaling.max);
        if shed > 0 && for_shed > needed {
            needed = for_shed;
            reason = format!("{shed} requests were shed, and {} served", load.completed);
        }
        history.needed.push((now, needed));
        let window_start = now.plus_micros(-2 * scaling.calm_micros);
        history.needed.retain(|(at, _)| *at >= window_start);
        let decided = scaling.decide(replicas, &history.needed);
        if decided == replicas {
            return None;
        }
        *history = LoadHistory::default();
        Some(ScalingChange {
            from: replicas,
            to: decided,
            reason,
        })
    }
}

/// A deployment's load on this node, including that of a rollout candidate.
pub(crate) fn local_load(local: &ServedDeployment) -> Reported {
    let split = local.routing.split();
    let both = std::iter::once(local).chain(split.as_ref().map(|split| split.candidate()));
    let mut total = Reported::default();
    for served in both {
        total.in_flight += u64::from(served.waiting());
        let Some((loaded, meter)) = served.served() else {
            continue;
        };
        let number = loaded.id.number;
        let stats = meter.statistics(&loaded.id.model, number).inference_stats;
        let stats = stats.unwrap_or_default();
        let success = stats.success.unwrap_or_default();
        let queue = stats.queue.unwrap_or_default();
        // Both versions belong to one model and share its account.
        total.busy_micros = loaded.account.time_micros();
        total.versions.push(number);
        total.answered += success.count;
        total.queue_micros += queue.ns / 1_000;
        total.latency_micros += success.ns / 1_000;
    }
    total
}

/// Adds the requests that wait for the scheduler or that it has shed, which no replica sees.
pub(crate) fn add_scheduler_load(context: &Context, reports: &mut [DeploymentReplicas]) {
    let queues = context.metrics.scheduler.activity();
    for report in reports {
        let queue = queues.iter().find(|it| it.deployment == report.deployment);
        let (Some(queue), Some(load)) = (queue, &mut report.load) else {
            continue;
        };
        let waited = Duration::from_secs_f64(queue.waits.as_ref().map_or(0.0, |it| it.seconds));
        let waited = u64::try_from(waited.as_micros()).unwrap_or_default();
        load.queue_micros += waited;
        load.latency_micros += waited;
        load.in_flight += u64::from(context.scheduler.backlog(&report.deployment).requests);
        load.shed = queue.shed;
    }
}

/// The replicas that could also have served the shed requests, and at most twice the current number.
fn with_shed_load(replicas: u32, completed: u64, shed: u64) -> u32 {
    let needed = (u64::from(replicas) * (completed + shed)).div_ceil(completed.max(1));
    u32::try_from(needed).unwrap_or(u32::MAX).min(2 * replicas)
}

/// The report for a deployment that has no replicas but received a request here.
pub(crate) fn miss_report(deployment: String) -> DeploymentReplicas {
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
fn miss_load() -> Load {
    Load {
        has_unserved_requests: true,
        ..Load::default()
    }
}

impl LoadHistory {
    /// The load over the window; `None` without a comparable sample from its start.
    fn load(&mut self, now: Timestamp, counts: Counts) -> Option<Load> {
        if self
            .counts
            .back()
            .is_some_and(|(_, last)| last.sources != counts.sources)
        {
            self.counts.clear();
        }
        self.counts.push_back((now, counts.clone()));
        let window = i64::try_from(LOAD_WINDOW.as_micros()).unwrap_or(i64::MAX);
        let window_start = now.plus_micros(-window);
        while self.counts.get(1).is_some_and(|(at, _)| *at <= window_start) {
            self.counts.pop_front();
        }
        let (since, before) = self.counts.front().filter(|(at, _)| *at <= window_start)?;
        let in_flight = self
            .counts
            .iter()
            .map(|(_, counts)| counts.in_flight)
            .sum::<u64>();
        Some(Load {
            completed: counts.completed.saturating_sub(before.completed),
            queue_micros: counts.queue_micros.saturating_sub(before.queue_micros),
            latency_micros: counts.latency_micros.saturating_sub(before.latency_micros),
            in_flight: in_flight.div_ceil(self.counts.len() as u64),
            cpu_millicores: counts.busy_micros.saturating_sub(before.busy_micros) * 1_000
                / now.micros().abs_diff(since.micros()),
            has_unserved_requests: counts.is_missed,
        })
    }
}

/// Sums all nodes' reports for a deployment.
fn sum_counts(name: &str, reports: &Reports) -> Counts {
    let mut total = Counts::default();
    for (node, report) in reports {
        let is_match = |entry: &&DeploymentReplicas| entry.deployment == name;
        let Some(found) = report.as_ref().and_then(|report| report.iter().find(is_match)) else {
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
            shed,
        } = found.load.clone().unwrap_or_default();
        total.sources.push((*node, versions));
        total.completed += answered;
        total.shed += shed;
        total.queue_micros += queue_micros;
        total.latency_micros += latency_micros;
        total.busy_micros += busy_micros;
        total.in_flight += in_flight;
        total.is_missed |= missed;
        total.ready += found
            .replicas
            .iter()
            .filter(|replica| replica.state == "ready")
            .count();
    }
    total
}

#[cfg(test)]
mod tests {
    use covey_proto::v1;
    use covey_state::serving::scaling::{AutoscalingState, Scaling, ScalingMetric};
    use covey_state::time_span::SECOND;

    use super::*;
    use crate::replicas::replica_table::tests::live;

    #[test]
    fn shed_requests_count_as_demand() {
        let needed = [(100, 0), (100, 1), (100, 50), (100, 900), (0, 5)]
            .map(|(completed, shed)| with_shed_load(4, completed, shed));
        assert_eq!(needed, [4, 5, 6, 8, 8]);
    }

    fn record(replicas: u32) -> DeploymentRecord {
        let scaling = Scaling {
            min: 0,
            max: 8,
            aim: ScalingMetric::Queue(1_000),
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
            scaled: Some(AutoscalingState {
                replicas,
                ..AutoscalingState::default()
            }),
            last_switch: None,
            service_revision: None,
            earlier_log_sample: None,
            incarnation: None,
            owner: None,
            approval: None,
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
    fn sustained_load_scales_up() {
        let mut autoscaler = Autoscaler::default();
        assert_eq!(autoscaler.decide(&record(2), &report(2, 100, false), at(0)), None);
        assert_eq!(autoscaler.decide(&record(2), &report(2, 200, false), at(1)), None);
        let change = autoscaler
            .decide(&record(2), &report(2, 300, false), at(2))
            .unwrap();
        assert_eq!((change.from, change.to), (2, 4));
        assert_eq!(change.reason, "3000 us in the queue, wanted are 1000");
        assert_eq!(
            autoscaler.decide(&record(4), &report(2, 900, false), at(5)),
            None,
            "two replicas are still starting"
        );
    }

    #[test]
    fn first_request_scales_up_from_zero_immediately() {
        let change = Autoscaler::default()
            .decide(&record(0), &report(0, 0, true), at(0))
            .unwrap();
        assert_eq!(
            (change.from, change.to, change.reason.as_str()),
            (0, 1, "somebody asks")
        );
    }

    #[test]
    fn idle_deployment_scales_to_zero() {
        let mut autoscaler = Autoscaler::default();
        for second in 0..12 {
            assert_eq!(
                autoscaler.decide(&record(1), &report(1, 7, false), at(second)),
                None,
                "{second}"
            );
        }
        let change = autoscaler
            .decide(&record(1), &report(1, 7, false), at(12))
            .unwrap();
        assert_eq!((change.to, change.reason.as_str()), (0, "nobody asks"));
    }
}
