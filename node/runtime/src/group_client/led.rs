//! The groups that this node leads and that have new log entries. Actors use this to continue the jobs and pipeline runs of a
//! group.

use std::collections::BTreeMap;

use covey_state::GroupId;

use super::GroupClient;

/// After this many calls of `look`, all led groups count as changed, because an actor's work for one of them may have been
/// interrupted.
const LOOKS_PER_FULL_PASS: u64 = 25;

/// Tracks, for one actor, changes in the groups that this node leads. An unchanged group costs one comparison.
pub struct LedGroups {
    groups: GroupClient,
    looks: u64,
    seen: BTreeMap<GroupId, u64>,
}

impl LedGroups {
    /// Creates a tracker that has seen no groups.
    pub fn new(groups: GroupClient) -> Self {
        Self {
            groups,
            looks: 0,
            seen: BTreeMap::new(),
        }
    }

    /// The data groups that this node leads and that have applied entries since the last call.
    pub fn look(&mut self) -> Vec<GroupId> {
        self.looks += 1;
        if self.looks.is_multiple_of(LOOKS_PER_FULL_PASS) {
            self.seen.clear();
        }
        let mut moved = Vec::new();
        for group in self.groups.data_groups() {
            if !self.groups.leads(group) {
                self.seen.remove(&group);
                continue;
            }
            let Some(applied) = self.groups.applied(group).map(|applied| *applied.borrow()) else {
                continue;
            };
            if self.seen.insert(group, applied) != Some(applied) {
                moved.push(group);
            }
        }
        moved
    }
}
