//! The streams that await their reconciliation after a recovery, and the views that are incomplete meanwhile. See
//! [`covey_state::catalog::completeness`].

use std::collections::BTreeMap;

use covey_state::catalog::InstalledView;
use covey_state::catalog::completeness::StreamViews;
use covey_state::{GroupId, Timestamp};

use super::ControlState;

/// For each incomplete view by name, the groups in which it is incomplete, and since when.
pub type IncompleteViews = BTreeMap<String, BTreeMap<GroupId, Timestamp>>;

impl ControlState {
    /// A stored stream with its derived views.
    pub fn stream_views<'a>(&'a self, stream: &'a InstalledView) -> StreamViews<'a> {
        StreamViews::new(stream, self.views_fed_by(&stream.definition.name))
    }

    /// See [`StreamViews::awaits_reconciliation`].
    pub fn awaits_reconciliation(&self, stream: &InstalledView) -> bool {
        let cluster = self.cluster.as_ref();
        cluster.is_some_and(|cluster| self.stream_views(stream).awaits_reconciliation(cluster))
    }

    /// See [`StreamViews::lost_since`].
    pub fn lost_since(&self, stream: &InstalledView, group: GroupId) -> Option<Timestamp> {
        let cluster = self.cluster.as_ref()?;
        self.stream_views(stream).lost_since(cluster, &self.slots, group)
    }

    /// The views that lack events that other groups still have. It is computed once per copy, and is almost always empty.
    pub fn incomplete_views(&self) -> &IncompleteViews {
        self.lookups.incomplete_views.get_or_init(|| {
            let mut incomplete = IncompleteViews::new();
            let Some(cluster) = self.cluster.as_ref().filter(|it| !it.recoveries.is_empty()) else {
                return incomplete;
            };
            for stream in StreamViews::all(self.views.values()) {
                for view in stream.members() {
                    let groups = stream.incomplete_groups(cluster, &self.slots, view);
                    if !groups.is_empty() {
                        incomplete.insert(view.definition.name.clone(), groups);
                    }
                }
            }
            incomplete
        })
    }
}
