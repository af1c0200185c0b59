//! The groups that this node leads and that have new log entries. Actors use this to continue the jobs and pipeline runs of a
//! group.

use std::collections::BTreeMap;

use covey_state::GroupId;

use super::GroupClient;

/// After this many calls of `poll_changed`, all led groups count as changed, because an actor's work for one of them may have been
/// interrupted.
const POLLS_PER_FULL_PASS: u64 = 25;

/// Tracks, for one actor, changes in the groups that this node leads. An unchanged group costs one comparison.
pub struct LedGroups {
    groups: GroupClient,
    polls: u64,
    last_applied: BTreeMap<GroupId, u64>,
}

impl LedGroups {
    /// Creates a tracker that has seen no groups.
    pub fn new(groups: GroupClient) -> Self {
        Self {
            groups,
            polls: 0,
            last_applied: BTreeMap::new(),
        }
    }

    /// The data groups that this node leads and that have applied entries since the last call.
    pub fn poll_changed(&mut self) -> Vec<GroupId> {
        self.polls += 1;
        if self.polls.is_multiple_of(POLLS_PER_FULL_PASS) {
            self.last_applied.clear();
        }
        let mut changed = Vec::new();
        for group in self.groups.data_groups() {
            if !self.groups.leads(group) {
                self.last_applied.remove(&group);
                continue;
            }
            let Some(applied) = self.groups.applied(group).map(|applied| *applied.borrow()) else {
                continue;
            };
            if self.last_applied.insert(group, applied) != Some(applied) {
                changed.push(group);
            }
        }
        changed
    }
}
