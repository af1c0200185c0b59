//! The kinds of faults, and the schedule of a run. Pure: the same seed always gives the same schedule.
//!
//! Faults within a lane are sequential. The lanes run in parallel, so a node can be killed while another one is partitioned.
//! The exceptions are the quorum loss, the majority loss and the turnover, which run once and alone, after all other faults.

use std::time::Duration;

use rand::seq::SliceRandom;
use rand::{Rng, SeedableRng};
use rand_xoshiro::Xoshiro256PlusPlus;
use serde::{Deserialize, Serialize};

/// The latest time for the first fault of a lane, in milliseconds.
const FIRST_MAX_MS: u64 = 3_000;
/// The duration of a fault, in milliseconds.
const DURATION_MS: std::ops::Range<u64> = 1_500..5_500;
/// The pause between two faults of a lane, in milliseconds.
const GAP_MS: std::ops::Range<u64> = 1_000..4_000;

/// The number of times that the groups are doubled.
const SPLIT_STEPS: u64 = 4;
/// The faults that run alone at the end, in order.
const FINAL_KINDS: [FaultKind; 3] = [
    FaultKind::QuorumLoss,
    FaultKind::MajorityLoss,
    FaultKind::Turnover,
];

/// A kind of fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum FaultKind {
    /// SIGKILL to one node, which is then restarted
    Kill,
    /// SIGKILL to all nodes at once
    Blackout,
    /// SIGSTOP to one node
    Pause,
    /// A node's disk fills up; the node is restarted once space is freed
    DiskFull,
    /// One or all nodes lose power: unsynced data is lost and the last writes are torn
    PowerLoss,
    /// Syncs take 20 to 120 ms on one node's disk, or on all
    SlowDisk,
    /// A bit of one node's log, state or snapshots flips; the node is rebuilt from the others
    Flip,
    /// No packets between two parts of the cluster
    Partition,
    /// No packets from one node to the others, or from them to it
    OneWay,
    /// No packets between two halves, but one node sees both
    Bridge,
    /// Some of the packets between all nodes are lost
    Loss,
    /// Packets between nodes are delayed by 40 to 120 ms, as between regions
    Latency,
    /// A node's wall clock jumps and is later corrected
    Clock,
    /// All wall clocks advance permanently by 25 hours
    NextDay,
    /// A node is drained of leadership, then reactivated
    Drain,
    /// A new node joins, gets replicas, is decommissioned and removed
    Replace,
    /// Nodes take snapshots of groups, and their logs are truncated
    Snapshot,
    /// Every data group is split in two
    Split,
    /// After the concurrent faults, all nodes but one are killed; the survivor must serve, also after a restart
    QuorumLoss,
    /// After that, a group permanently loses two of its three voters and is recovered; then they return
    MajorityLoss,
    /// After all other faults, every node is replaced by an empty one, back to back
    Turnover,
}

/// A sequence of faults that never overlap each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Lane {
    /// Process and disk faults.
    Processes,
    /// Slow disks.
    Disks,
    /// Network faults.
    Network,
    /// Clock faults.
    Clocks,
    /// Membership changes and other operator actions.
    Members,
    /// Shard splits.
    Splits,
}

impl FaultKind {
    /// All kinds of faults.
    pub const ALL: [Self; 21] = [
        Self::Kill,
        Self::Blackout,
        Self::Pause,
        Self::DiskFull,
        Self::PowerLoss,
        Self::SlowDisk,
        Self::Flip,
        Self::Partition,
        Self::OneWay,
        Self::Bridge,
        Self::Loss,
        Self::Latency,
        Self::Clock,
        Self::NextDay,
        Self::Drain,
        Self::Replace,
        Self::Snapshot,
        Self::Split,
        Self::QuorumLoss,
        Self::MajorityLoss,
        Self::Turnover,
    ];

    /// The name of the kind in options and in the evidence.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Blackout => "blackout",
            Self::Pause => "pause",
            Self::DiskFull => "disk-full",
            Self::PowerLoss => "power-loss",
            Self::SlowDisk => "slow-disk",
            Self::Flip => "flip",
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::Bridge => "bridge",
            Self::Loss => "loss",
            Self::Latency => "latency",
            Self::Clock => "clock",
            Self::NextDay => "next-day",
            Self::Drain => "drain",
            Self::Replace => "replace",
            Self::Snapshot => "snapshot",
            Self::Split => "split",
            Self::QuorumLoss => "quorum-loss",
            Self::MajorityLoss => "majority-loss",
            Self::Turnover => "turnover",
        }
    }

    pub fn lane(self) -> Lane {
        match self {
            Self::Kill
            | Self::Blackout
            | Self::Pause
            | Self::DiskFull
            | Self::PowerLoss
            | Self::Flip
            | Self::QuorumLoss => Lane::Processes,
            Self::SlowDisk => Lane::Disks,
            Self::Partition | Self::OneWay | Self::Bridge | Self::Loss | Self::Latency => Lane::Network,
            Self::Clock | Self::NextDay => Lane::Clocks,
            Self::Drain | Self::Replace | Self::Snapshot | Self::MajorityLoss | Self::Turnover => {
                Lane::Members
            }
            Self::Split => Lane::Splits,
        }
    }

    /// Whether the fault runs alone, after the concurrent ones.
    pub fn is_final(self) -> bool {
        FINAL_KINDS.contains(&self)
    }
}

/// One fault of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The number of the fault in the run, from 1.
    pub number: usize,
    pub kind: FaultKind,
    /// When it begins, in milliseconds from the start of the run.
    pub at_ms: u64,
    /// How long it lasts, in milliseconds.
    pub lasts_ms: u64,
    /// The seed for its random choices, such as the nodes.
    pub seed: u64,
}

impl Lane {
    /// All lanes.
    pub const ALL: [Self; 6] = [
        Self::Processes,
        Self::Network,
        Self::Clocks,
        Self::Members,
        Self::Disks,
        Self::Splits,
    ];
}

/// Generates a schedule of these kinds for a run of this length. Within a lane every kind occurs before any is repeated.
pub fn plan(seed: u64, kinds: &[FaultKind], length: Duration) -> Vec<Step> {
    let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
    let end_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
    let mut steps = Vec::new();
    for lane in Lane::ALL {
        let mut lane_kinds: Vec<FaultKind> =
            kinds.iter().copied().filter(|kind| kind.lane() == lane).collect();
        lane_kinds.retain(|kind| !kind.is_final() && *kind != FaultKind::Split);
        lane_kinds.sort_unstable();
        lane_kinds.dedup();
        lane_kinds.shuffle(&mut rng);
        let mut at_ms = rng.gen_range(0..FIRST_MAX_MS);
        for kind in lane_kinds.iter().cycle() {
            let lasts_ms = rng.gen_range(DURATION_MS);
            if at_ms + lasts_ms > end_ms {
                break;
            }
            steps.push(Step {
                number: 0,
                kind: *kind,
                at_ms,
                lasts_ms,
                seed: rng.r#gen(),
            });
            at_ms += lasts_ms + rng.gen_range(GAP_MS);
        }
    }
    // Splits are spread over the first two thirds of the run, so that the last groups also meet faults.
    let interval_ms = end_ms / (SPLIT_STEPS + 2);
    let rounds = if kinds.contains(&FaultKind::Split) { SPLIT_STEPS } else { 0 };
    for round in 0..rounds {
        steps.push(Step {
            number: 0,
            kind: FaultKind::Split,
            at_ms: round * interval_ms + rng.gen_range(interval_ms / 2..=interval_ms),
            lasts_ms: 0,
            seed: rng.r#gen(),
        });
    }
    for kind in FINAL_KINDS.into_iter().filter(|kind| kinds.contains(kind)) {
        steps.push(Step {
            number: 0,
            kind,
            at_ms: end_ms,
            lasts_ms: 0,
            seed: rng.r#gen(),
        });
    }
    steps.sort_by_key(|step| step.at_ms);
    for (index, step) in steps.iter_mut().enumerate() {
        step.number = index + 1;
    }
    steps
}

/// The result of a scheduled fault.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct InjectedFault {
    /// The fault as scheduled.
    pub step: Step,
    /// When it actually began, in microseconds of the history's clock.
    pub began_us: u64,
    /// When it was healed, in microseconds of the history's clock.
    pub ended_us: u64,
    /// The affected nodes.
    pub nodes: Vec<usize>,
    /// A description of the fault.
    pub what: String,
    /// The evidence that it took effect, or the reason why it did not.
    pub effect: String,
    pub took_effect: bool,
    /// Whether Covey violated a guarantee that must hold even during this fault; `effect` then describes it.
    #[serde(default)]
    pub broken: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn plan_is_determined_by_the_seed() {
        assert_eq!(plan(7, &FaultKind::ALL, MINUTE), plan(7, &FaultKind::ALL, MINUTE));
        assert_ne!(plan(7, &FaultKind::ALL, MINUTE), plan(8, &FaultKind::ALL, MINUTE));
    }

    #[test]
    fn every_kind_is_scheduled_and_faults_in_a_lane_do_not_overlap() {
        for seed in 0..50 {
            let steps = plan(seed, &FaultKind::ALL, MINUTE);
            for kind in FaultKind::ALL {
                assert!(
                    steps.iter().any(|step| step.kind == kind),
                    "seed {seed}: no {kind:?}"
                );
            }
            for (index, step) in steps.iter().enumerate() {
                let end = step.at_ms + step.lasts_ms;
                assert!(end <= 60_000, "seed {seed}: {step:?}");
                let overlapping = steps[index + 1..]
                    .iter()
                    .find(|later| later.kind.lane() == step.kind.lane() && later.at_ms < end);
                assert_eq!(overlapping, None, "seed {seed}: during {step:?}");
            }
        }
    }

    #[test]
    fn the_turnover_runs_once_after_all_other_faults() {
        let steps = plan(7, &FaultKind::ALL, MINUTE);
        let first = steps.iter().position(|step| step.kind == FaultKind::Turnover);
        assert_eq!(first, Some(steps.len() - 1));
    }

    #[test]
    fn nothing_is_planned_for_no_kinds() {
        assert_eq!(plan(1, &[], MINUTE), []);
    }
}
