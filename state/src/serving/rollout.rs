//! Rollouts: shifting a deployment's traffic to a new version, step by step.
//!
//! The *stable* version serves every entity that is not routed to the new one, the *candidate*. Each *step* gives the candidate a share
//! of the entities, and its *evidence* is the errors, latency and prediction differences on requests sent to both versions, and their
//! quality on labels. For example, with the shares 0, 0.05 and 0.5, version 2 is first only compared (shadow mode), then serves 5% and
//! 50% of the cards, and is then *promoted* to serve all. If it exceeds a limit in any step, it is *rolled back*, and version 1 serves
//! all cards again.
//!
//! Invariants, maintained by `state/plan/src/serving/deployment/rollout.rs`:
//! - at every log position, exactly one version serves each entity;
//! - a rollout advances through its steps, one entry each, and ends once, by promotion or rollback;
//! - only [`evaluate`] interprets evidence, and the state machine calls it regardless of who proposed the entry;
//! - since cluster version 3, only a manual action moves a rollout past a quality limit that has not passed;
//! - evidence applies only to the rollout and step in which it was gathered;
//! - a rolled-back version is not retried until the target changes or a user requests it;
//! - every transition is recorded in the history, with its evidence.

mod evaluation;
pub mod legacy;

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::id::Timestamp;
use crate::serving::comparison::Comparison;
use crate::value::Value;

pub use evaluation::{LOADING_TIMEOUT_MICROS, Verdict, evaluate};

/// Shares, differences and losses are integer millionths, so that all nodes reach the same decision.
pub const PPM_SCALE: u32 = 1_000_000;
/// Maximum number of steps per rollout.
pub const STEPS_MAX: usize = 20;
/// Maximum number of columns used to route a row to a version.
pub const ROUTING_COLUMNS_MAX: usize = 16;
/// Maximum number of metrics in `limits.quality`.
pub const QUALITY_LIMITS_MAX: usize = 8;
/// Transitions retained per deployment; the oldest are dropped first.
pub const TRANSITION_HISTORY_MAX: usize = 50;

/// A step, as declared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Step {
    /// The share of entities served by the candidate, in millionths. 0 is shadow mode: its predictions are only compared.
    #[n(0)]
    pub share: u32,
    /// The step's minimum duration, in microseconds; `None` waits for manual promotion.
    #[n(1)]
    pub hold_micros: Option<i64>,
}

impl Step {
    /// Whether both versions serve traffic in this step.
    pub const fn is_split(&self) -> bool {
        0 < self.share && self.share < PPM_SCALE
    }
}

/// The regressions tolerated in a candidate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Limits {
    /// Minimum number of requests sent to both versions before a step can end.
    #[n(0)]
    pub requests_min: u64,
    /// The candidate's maximum error rate on those requests, in millionths.
    #[n(1)]
    pub errors: u32,
    /// Its maximum mean latency, in microseconds.
    #[n(2)]
    pub latency_micros: Option<u64>,
    /// The maximum mean difference between the versions' predictions, in millionths. Different classes differ by one.
    #[n(3)]
    pub difference: Option<u64>,
    /// Its maximum drop in AUC, in millionths, once labels have arrived.
    #[n(4)]
    pub auc_loss: Option<u32>,
    /// Minimum number of labels before a quality limit passes or fails.
    #[n(5)]
    pub labels_min: u64,
    /// Its maximum loss in each named metric, in millionths.
    #[n(6)]
    #[cbor(skip_if = "BTreeMap::is_empty")]
    #[serde(skip)]
    pub quality: BTreeMap<String, u64>,
    /// Minimum number of days that the labels must cover before a quality limit passes. Since cluster version 4.
    #[n(7)]
    #[serde(skip)]
    pub days_min: Option<u32>,
}

impl Limits {
    /// All quality limits, including `auc_loss`: each metric's name and its tolerated loss in millionths.
    pub fn tolerances(&self) -> impl Iterator<Item = (&str, u64)> {
        let auc = self.auc_loss.map(|loss| ("auc", u64::from(loss)));
        let named = self.quality.iter().map(|(metric, loss)| (metric.as_str(), *loss));
        auc.into_iter().chain(named)
    }

    pub fn needs_labels(&self) -> bool {
        self.tolerances().next().is_some()
    }
}

/// A deployment's rollout strategy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Rollout {
    /// The steps. After the last, the candidate serves all traffic.
    #[n(0)]
    pub steps: Vec<Step>,
    /// The thresholds that trigger a rollback.
    #[n(1)]
    pub limits: Limits,
    /// The request columns used to route a row to a version; the join keys if empty.
    #[n(2)]
    pub by: Vec<String>,
}

/// The candidate's metrics for one step, from requests sent to both versions.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, Encode, Decode)]
pub struct Evidence {
    /// Whether all nodes with replicas have loaded it.
    #[n(0)]
    pub is_loaded: bool,
    /// Why a node cannot serve it; empty if all can.
    #[n(1)]
    pub fault: String,
    /// Requests that the stable version served and that were also sent to the candidate.
    #[n(2)]
    pub asked: u64,
    /// Those that the candidate failed.
    #[n(3)]
    pub failed: u64,
    /// Rows scored by both.
    #[n(4)]
    pub rows: u64,
    /// The sum of the differences of their predictions, in millionths.
    #[n(5)]
    pub difference: u64,
    /// The candidate's total latency, in microseconds.
    #[n(6)]
    pub micros: u64,
    /// The AUC of both versions, if it is compared. Only cluster version 2 decides by it.
    #[n(7)]
    pub quality: Option<Quality>,
    /// The result for each quality limit, over all steps so far.
    #[n(8)]
    #[cbor(skip_if = "Vec::is_empty")]
    #[serde(skip)]
    pub comparisons: Vec<Comparison>,
}

/// The prediction quality of both versions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub struct Quality {
    /// The smaller of the two label counts.
    #[n(0)]
    pub labels: u64,
    /// The candidate's AUC, in millionths.
    #[n(1)]
    pub auc: u32,
    /// The stable version's AUC.
    #[n(2)]
    pub auc_before: u32,
}

/// A rollout in progress.
#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct ActiveRollout {
    /// The new version.
    #[n(0)]
    pub version: u64,
    /// The strategy as declared at the start, which applies until the end.
    #[n(1)]
    pub plan: Rollout,
    /// The position of its step; `None` while nodes load the version.
    #[n(2)]
    pub step: Option<u32>,
    /// When this step began.
    #[n(3)]
    pub since: Timestamp,
    /// Whether automatic transitions are paused.
    #[n(4)]
    pub is_paused: bool,
    /// When the rollout began; `None` if that was before cluster version 3.
    #[n(5)]
    pub started_at: Option<Timestamp>,
}

impl ActiveRollout {
    /// Orders the rollouts of a deployment name. Unlike their numbers, it does not restart when the deployment is recreated.
    pub fn id(&self) -> Timestamp {
        self.started_at.unwrap_or(Timestamp::MIN)
    }

    /// Its step; `None` while nodes load the version.
    pub fn step(&self) -> Option<&Step> {
        self.plan.steps.get(self.step? as usize)
    }
}

/// A deployment's rollout state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Progress {
    /// The version that serves all traffic not routed to a candidate; 0 until it is known.
    #[n(0)]
    pub stable: u64,
    /// The number of the last rollout, from 1.
    #[n(1)]
    pub number: u64,
    /// The rollout in progress.
    #[n(2)]
    pub current: Option<ActiveRollout>,
    /// The target version, if it was rolled back.
    #[n(3)]
    pub rolled_back: Option<u64>,
    /// Recent transitions, oldest first.
    #[n(4)]
    pub history: Vec<RolloutTransition>,
}

impl Progress {
    /// Whether targeting this version starts no rollout: it is stable, the candidate, or rolled back since the target last
    /// changed.
    pub fn is_settled_on(&self, version: u64) -> bool {
        match (&self.current, self.rolled_back) {
            (Some(current), _) => current.version == version,
            (None, Some(rolled_back)) => rolled_back == version,
            (None, None) => self.stable == version,
        }
    }
}

/// The stage of a rollout.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Encode, Decode)]
pub enum Stage {
    /// Nodes load the new version.
    #[n(0)]
    Loading,
    /// It is at the step with this position.
    #[n(1)]
    Step(#[n(0)] u32),
    /// Only manual actions advance it.
    #[n(2)]
    Paused,
    /// The candidate serves all traffic.
    #[n(3)]
    Promoted,
    /// The previous version serves all traffic.
    #[n(4)]
    RolledBack,
}

#[derive(Debug, Clone, PartialEq, Eq, Encode, Decode)]
pub struct RolloutTransition {
    /// When, by the clock of the control group.
    #[n(0)]
    pub at: Timestamp,
    #[n(1)]
    pub number: u64,
    /// The new version.
    #[n(2)]
    pub version: u64,
    /// The stage entered.
    #[n(3)]
    pub to: Stage,
    #[n(4)]
    pub reason: String,
    /// Who triggered it.
    #[n(5)]
    pub by: String,
    /// The evidence from the step that ended.
    #[n(6)]
    pub evidence: Evidence,
}

/// A change to a deployment's rollout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum RolloutChange {
    /// The deployment's target now resolves to this version.
    #[n(0)]
    Aim {
        /// The model of which it is a version.
        #[n(0)]
        model: String,
        #[n(1)]
        version: u64,
    },
    /// Reports evidence on the candidate, which may trigger a transition.
    #[n(1)]
    Judge {
        #[n(0)]
        number: u64,
        /// The step in which it was gathered.
        #[n(1)]
        step: Option<u32>,
        #[n(2)]
        evidence: Evidence,
    },
    /// A manual action.
    #[n(2)]
    Steer {
        /// The action.
        #[n(0)]
        order: ManualAction,
        #[n(1)]
        reason: String,
        /// The evidence at that time.
        #[n(2)]
        evidence: Evidence,
    },
    /// Sends all traffic to an earlier version at once. It needs no declared rollout.
    #[n(3)]
    Revert {
        /// The model of both versions.
        #[n(0)]
        model: String,
        /// The target version, which stays out until it is promoted explicitly.
        #[n(1)]
        from: u64,
        /// The version to serve.
        #[n(2)]
        to: u64,
        #[n(3)]
        reason: String,
    },
}

impl RolloutChange {
    /// The comparisons in its evidence.
    pub(crate) fn comparisons(&self) -> &[Comparison] {
        match self {
            Self::Judge { evidence, .. } | Self::Steer { evidence, .. } => evidence.comparisons.as_slice(),
            Self::Aim { .. } | Self::Revert { .. } => &[],
        }
    }
}

/// A manual rollout action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum ManualAction {
    /// Stay at the current step, regardless of evidence.
    #[n(0)]
    Pause,
    /// Resume automatic transitions.
    #[n(1)]
    Resume,
    /// End the step in favour of the new version.
    #[n(2)]
    Promote,
    /// Send all traffic to the candidate.
    #[n(3)]
    PromoteFully,
    /// Send all traffic to the previous version.
    #[n(4)]
    Abort,
    /// Retry the rolled-back version.
    #[n(5)]
    Retry,
}

impl ManualAction {
    /// The user-facing name.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Resume => "resume",
            Self::Promote => "promote",
            Self::PromoteFully => "promote fully",
            Self::Abort => "abort",
            Self::Retry => "retry",
        }
    }
}

/// Whether a row is routed to the candidate at this share. All nodes agree, and a routed row stays routed as the share grows.
/// `salt` differs per rollout, so that the same entities do not go first each time.
pub fn routes_to_candidate<'a>(salt: &str, values: impl IntoIterator<Item = &'a Value>, share: u32) -> bool {
    let bucket = (u64::from(key_hash(salt, values)) * u64::from(PPM_SCALE)) >> 32;
    bucket < u64::from(share)
}

/// A hash of key values that is the same on every node.
pub fn key_hash<'a>(salt: &str, values: impl IntoIterator<Item = &'a Value>) -> u32 {
    let mut hash = crc32c::crc32c(salt.as_bytes());
    for value in values {
        // A key hashes the same whether it is sent as a number or a string.
        hash = match value {
            Value::String(text) => crc32c::crc32c_append(hash, text.as_bytes()),
            other => crc32c::crc32c_append(hash, other.to_string().as_bytes()),
        };
        hash = crc32c::crc32c_append(hash, &[0xff]);
    }
    mix(hash)
}

/// The finalizer of MurmurHash3: without it, similar keys would land in nearby buckets.
const fn mix(mut hash: u32) -> u32 {
    hash ^= hash >> 16;
    hash = hash.wrapping_mul(0x85eb_ca6b);
    hash ^= hash >> 13;
    hash = hash.wrapping_mul(0xc2b2_ae35);
    hash ^ hash >> 16
}

#[cfg(test)]
mod tests {
    use super::*;

    fn chosen(salt: &str, share: u32) -> Vec<i64> {
        let is_routed = |number: &i64| routes_to_candidate(salt, [&Value::Int64(*number)], share);
        (0..10_000).filter(is_routed).collect()
    }

    #[test]
    fn routed_entities_match_the_share_and_stay_routed_as_it_grows() {
        let few = chosen("live/1", 50_000);
        let more = chosen("live/1", 250_000);
        assert!((400..600).contains(&few.len()), "{} of 10,000", few.len());
        assert!((2_300..2_700).contains(&more.len()), "{} of 10,000", more.len());
        assert!(few.iter().all(|number| more.contains(number)));
        assert_eq!(
            (chosen("live/1", 0).len(), chosen("live/1", PPM_SCALE).len()),
            (0, 10_000)
        );
    }

    #[test]
    fn the_next_rollout_begins_with_other_entities() {
        let first = chosen("live/1", 100_000);
        let second = chosen("live/2", 100_000);
        let both = first.iter().filter(|number| second.contains(number)).count();
        assert!(both < 200, "{both} of about 1,000 are the same");
    }

    #[test]
    fn numeric_and_string_keys_route_identically() {
        for number in 0..100 {
            let text = Value::String(number.to_string());
            let number = Value::Int64(number);
            let is_routed = |value| routes_to_candidate("live/1", [value], 500_000);
            assert_eq!(is_routed(&number), is_routed(&text));
        }
    }
}
