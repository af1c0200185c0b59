//! Views of groups at a mark in their logs, kept for a while so that replicas can be compared there.
//!
//! Every replica applies the same entries, so all of them have the same state just after a mark, and each keeps a view of it.
//! Taking a view costs nothing, but while it is held the database cannot discard the data that it shows. So their number and
//! their age are limited, also for a mark that is applied again after a restart.

use std::time::Duration;

use covey_state::GroupId;
use covey_storage::GroupView;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::machine::LogPosition;

/// Maximum pinned views per group.
const GROUP_VIEWS_MAX: usize = 2;
/// Maximum pinned views per node.
const VIEWS_MAX: usize = 32;
/// How long a view is kept without being read.
const IDLE_MAX: Duration = Duration::from_secs(60);
/// How long a view is kept at most.
const AGE_MAX: Duration = Duration::from_secs(3_600);

/// The views of a node.
#[derive(Default)]
pub(crate) struct PinnedViews {
    /// In the order in which they were taken.
    views: Mutex<Vec<PinnedView>>,
}

struct PinnedView {
    position: LogPosition,
    view: GroupView,
    created_at: Instant,
    last_read: Instant,
}

impl PinnedViews {
    /// Pins a view; drops the oldest one if there are too many.
    pub(crate) fn pin(&self, position: LogPosition, view: GroupView, now: Instant) {
        let mut pinned = self.lock();
        pinned.retain(|other| other.position != position);
        pinned.push(PinnedView {
            position,
            view,
            created_at: now,
            last_read: now,
        });
        let same_group = pinned
            .iter()
            .filter(|pinned| pinned.position.group == position.group);
        let oldest = if same_group.count() > GROUP_VIEWS_MAX {
            pinned
                .iter()
                .position(|pinned| pinned.position.group == position.group)
        } else {
            (pinned.len() > VIEWS_MAX).then_some(0)
        };
        if let Some(oldest) = oldest {
            pinned.remove(oldest);
        }
    }

    /// The view at a mark, if it is pinned.
    pub(crate) fn view(&self, position: LogPosition, now: Instant) -> Option<GroupView> {
        let mut pinned = self.lock();
        let pinned = pinned.iter_mut().find(|pinned| pinned.position == position)?;
        pinned.last_read = now;
        Some(pinned.view.clone())
    }

    /// Drops the views that have not been read for a while or are too old.
    pub(crate) fn sweep(&self, now: Instant) {
        let fresh = |since: Instant, limit| now.saturating_duration_since(since) < limit;
        self.lock()
            .retain(|pinned| fresh(pinned.last_read, IDLE_MAX) && fresh(pinned.created_at, AGE_MAX));
    }

    /// Drops the views of a group.
    pub(crate) fn remove_group(&self, group: GroupId) {
        self.lock().retain(|pinned| pinned.position.group != group);
    }

    /// Drops all views.
    pub(crate) fn clear(&self) {
        self.lock().clear();
    }

    fn lock(&self) -> MutexGuard<'_, Vec<PinnedView>> {
        self.views.lock()
    }
}

#[cfg(test)]
mod tests {
    use covey_storage::{StateDb, StateDbConfig};

    use super::*;

    fn position(group: u64, index: u64) -> LogPosition {
        LogPosition {
            group: GroupId::new(group),
            term: 1,
            index,
        }
    }

    #[test]
    fn views_are_limited_in_number_and_age() {
        let dir = tempfile::tempdir().unwrap();
        let db = StateDb::open(dir.path(), StateDbConfig::default()).unwrap();
        let view = || db.group(GroupId::new(1)).read();
        let marks = PinnedViews::default();
        let start = Instant::now();
        let is_pinned = |group, index, now| marks.view(position(group, index), now).is_some();
        for index in 1..=3 {
            marks.pin(position(1, index), view(), start);
        }
        assert_eq!(
            [1, 2, 3].map(|index| is_pinned(1, index, start)),
            [false, true, true]
        );
        for group in 2..=VIEWS_MAX as u64 + 1 {
            marks.pin(position(group, 7), view(), start);
        }
        assert!(!is_pinned(1, 2, start) && !is_pinned(1, 3, start) && is_pinned(2, 7, start));
        assert!(is_pinned(2, 7, start + IDLE_MAX / 2));
        let later = start + IDLE_MAX;
        marks.sweep(later);
        assert!(is_pinned(2, 7, later) && !is_pinned(3, 7, later));
        marks.remove_group(GroupId::new(2));
        assert!(!is_pinned(2, 7, later));
        marks.pin(position(1, 4), view(), start);
        let in_an_hour = start + AGE_MAX;
        assert!(is_pinned(1, 4, in_an_hour), "recently read");
        marks.sweep(in_an_hour);
        assert!(!is_pinned(1, 4, in_an_hour), "expired despite recent reads");
    }
}
