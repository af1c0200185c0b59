//! Group costs, derived from observed size and load with hysteresis.
//!
//! Invariant: a previous weight that is close to the observed one is reused, so noise never reaches the planner.

use std::collections::BTreeMap;

use super::{Group, Problem};
use covey_state::id::GroupId;
use covey_state::topology::{Placement, Weight};

/// The cost of an empty, idle replica. Divisible by 4; see [`STEP`].
pub(super) const BASE: u64 = 1_000;
/// Terms of the cost are rounded down to multiples of this, so that small differences have no effect.
const STEP: u64 = BASE / 4;
/// Lower bound on the mean group size used for normalization, so that counts dominate in a nearly empty cluster.
const BYTES_MIN: u64 = 64 << 20;
/// The same for entries and reads per second.
const LOAD_MIN: u64 = 200;
/// A term is at most this many times the base.
const TERM_MAX: u64 = 64;

/// Whether two weights differ so little that no replica should move because of it.
pub fn is_close(left: Weight, right: Weight) -> bool {
    let close = |a: u64, b: u64, noise: u64| a.abs_diff(b) <= a.max(b) / 4 + noise;
    close(left.bytes, right.bytes, BYTES_MIN / 4) && close(left.load, right.load, LOAD_MIN / 4)
}

/// The groups of a problem with the weights that the plan is based on.
pub(super) fn groups<'a>(problem: &'a Problem, previous: &BTreeMap<GroupId, Placement>) -> Vec<Group<'a>> {
    let weighed: Vec<(Placement, Weight)> = problem
        .groups
        .iter()
        .map(|(id, demand)| {
            let before = previous.get(id).cloned().unwrap_or_default();
            let stable = Some(before.weight).filter(|stable| is_close(*stable, demand.weight));
            (before, stable.unwrap_or(demand.weight))
        })
        .collect();
    let count = weighed.len().max(1) as u64;
    let sum = |part: fn(&Weight) -> u64| {
        weighed
            .iter()
            .map(|(_, weight)| part(weight) / count)
            .sum::<u64>()
    };
    let bytes_mean = sum(|weight| weight.bytes).max(BYTES_MIN);
    let load_mean = sum(|weight| weight.load).max(LOAD_MIN);
    problem
        .groups
        .iter()
        .zip(weighed)
        .map(|((id, demand), (before, weight))| {
            let bytes = term(weight.bytes, bytes_mean);
            let load = term(weight.load, load_mean);
            Group {
                id: *id,
                policy: &demand.policy,
                regions: &demand.regions,
                weight,
                replica_cost: BASE + bytes + load / 2 / STEP * STEP,
                leader_cost: BASE + load,
                before,
            }
        })
        .collect()
}

/// The cost of `amount` relative to the mean: the mean costs [`BASE`].
fn term(amount: u64, mean: u64) -> u64 {
    let exact = u128::from(amount) * u128::from(BASE) / u128::from(mean);
    let bounded = exact.min(u128::from(BASE * TERM_MAX));
    u64::try_from(bounded).unwrap_or(BASE * TERM_MAX) / STEP * STEP
}
