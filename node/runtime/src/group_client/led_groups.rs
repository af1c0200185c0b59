//! The groups that this node leads and that have new log entries. Tasks use this to continue the jobs and pipeline runs of a
//! group.

use std::collections::BTreeSet;

use covey_cluster::ActivityCursor;
use covey_state::GroupId;

use super::GroupClient;

/// After this many calls of `poll_changed`, all led groups count as changed, because a task's work for one of them may have been
/// interrupted.
const POLLS_PER_FULL_PASS: u64 = 25;

/// Tracks, for one task, changes in the groups that this node leads, without visiting the unchanged ones.
pub struct LedGroups {
    groups: GroupClient,
    polls: u64,
    cursor: ActivityCursor,
    /// Changed groups that this node did not lead at the last poll. A new leader may apply an entry before it reports its role.
    followed: Vec<GroupId>,
}

impl LedGroups {
    /// Creates a tracker that has seen no groups.
    pub fn new(groups: GroupClient) -> Self {
        Self {
            groups,
            polls: 0,
            cursor: ActivityCursor::default(),
            followed: Vec::new(),
        }
    }

    /// The data groups that this node leads and that have applied entries since the last call. A new leader always applies one.
    pub fn poll_changed(&mut self) -> Vec<GroupId> {
        self.polls += 1;
        let groups = &self.groups;
        let changed = groups.host().changed_since(&mut self.cursor).into_iter();
        let (mut led, followed): (Vec<_>, Vec<_>) = changed.partition(|group| groups.leads(*group));
        let previous = std::mem::replace(&mut self.followed, followed);
        led.extend(previous.into_iter().filter(|group| groups.leads(*group)));
        if self.polls.is_multiple_of(POLLS_PER_FULL_PASS) {
            led = groups.host().led_groups();
        }
        let led = BTreeSet::from_iter(led);
        groups.data_groups().filter(|group| led.contains(group)).collect()
    }
}
