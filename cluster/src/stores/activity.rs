//! Records which replicas have applied entries, so that a poller does not have to visit the idle ones.

use std::collections::BTreeMap;
use std::sync::Arc;

use covey_state::GroupId;
use parking_lot::{Mutex, MutexGuard};

/// A point in a node's sequence of state changes. The default precedes all of them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActivityCursor(u64);

/// The last state change of each group since the node started. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct Activity(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    latest: ActivityCursor,
    groups: BTreeMap<GroupId, ActivityCursor>,
}

impl Activity {
    /// Call this after the group's new state has become visible.
    pub(crate) fn record(&self, group: GroupId) {
        let state = &mut *self.lock();
        state.latest.0 += 1;
        state.groups.insert(group, state.latest);
    }

    /// See [`crate::Host::changed_since`].
    pub(crate) fn since(&self, cursor: &mut ActivityCursor) -> Vec<GroupId> {
        let state = self.lock();
        let previous = std::mem::replace(cursor, state.latest);
        let changed = state.groups.iter().filter(|(_, at)| **at > previous);
        changed.map(|(group, _)| *group).collect()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cursor_sees_each_change_once() {
        let activity = Activity::default();
        let [one, two] = [1, 2].map(GroupId::new);
        let mut early = ActivityCursor::default();
        let mut late = ActivityCursor::default();
        [two, one, two]
            .into_iter()
            .for_each(|group| activity.record(group));
        assert_eq!(activity.since(&mut early), [one, two]);
        assert_eq!(activity.since(&mut early), []);
        activity.record(two);
        assert_eq!(activity.since(&mut early), [two]);
        assert_eq!(activity.since(&mut late), [one, two]);
    }
}
