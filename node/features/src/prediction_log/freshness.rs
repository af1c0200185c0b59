//! Lets a long series of reads confirm a group's leadership once, instead of for every page.
//!
//! Invariant: every read sees all that was acknowledged before the first read of its group.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_state::GroupId;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long one confirmation lasts, so that a replica that is cut off does not keep serving erased predictions.
const CONFIRMED_FOR: Duration = Duration::from_secs(5);

/// When the last linearizable read of each group began.
#[derive(Debug, Default)]
pub(super) struct Freshness(Mutex<BTreeMap<GroupId, Instant>>);

impl Freshness {
    /// The consistency of the next read of a group.
    pub(super) fn next(&self, caller: &Caller, group: GroupId) -> Consistency {
        let mut confirmed = self.0.lock();
        let age = confirmed.get(&group).map(Instant::elapsed);
        match age {
            // Only a linearizable read falls back to a stale replica.
            Some(age) if age < CONFIRMED_FOR && !caller.has_fallen_back() => Consistency::Bounded(age),
            Some(_) | None => {
                confirmed.insert(group, Instant::now());
                Consistency::Linearizable
            }
        }
    }
}
