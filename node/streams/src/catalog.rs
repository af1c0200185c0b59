//! The part of the control group's state that derivations need.

use std::collections::BTreeMap;

use covey_state::catalog::{InstalledView, stream};
use covey_state::rows::derivation::LogTime;
use covey_state::topology::Cluster;
use covey_state::topology::split::SlotTable;
use covey_state::{ClusterVersion, ViewId};

/// A snapshot of the control group's state. Override the lookups if the snapshot has indexes for them.
pub trait Catalog: Send + Sync {
    /// All views, by name.
    fn views(&self) -> &BTreeMap<String, InstalledView>;

    /// The published splits.
    fn slots(&self) -> &SlotTable;

    /// The state of the control group that the snapshot includes.
    fn log_time(&self) -> LogTime;

    /// `None` until the cluster is initialized.
    fn cluster(&self) -> Option<&Cluster>;

    /// Whether the cluster rejects writes because another one has taken over.
    fn is_fenced(&self) -> bool;

    /// The agreed cluster version.
    fn version(&self) -> ClusterVersion {
        self.cluster().map_or(ClusterVersion::V1, |it| it.version)
    }

    /// The view whose current ID this is.
    fn view_by_id(&self, id: ViewId) -> Option<&InstalledView> {
        self.views().values().find(|view| view.id == id)
    }

    /// See [`InstalledView::entity_keys`]. Override it if the snapshot has the entities that no view of the stream uses.
    fn entity_keys(&self, stream: &InstalledView) -> Vec<Vec<String>> {
        let views = self.derived_from(stream);
        let mut keys = stream.entity_keys([], views.iter().copied());
        for view in views {
            keys.push(view.join_keys.iter().map(|key| key.name.clone()).collect());
        }
        keys
    }

    /// The views that are derived from a stored stream, in name order.
    fn derived_from(&self, stream: &InstalledView) -> Vec<&InstalledView> {
        stream::derived(self.views().values(), &stream.definition.name).collect()
    }
}

/// The stored streams of a catalog.
pub fn stored(catalog: &dyn Catalog) -> impl Iterator<Item = &InstalledView> {
    let views = catalog.views().values();
    views.filter(|view| view.definition.stores_stream())
}

/// The stored stream that a view is derived from.
pub fn source_of<'a>(catalog: &'a dyn Catalog, view: &InstalledView) -> Option<&'a InstalledView> {
    if !view.is_derived() {
        return None;
    }
    catalog.views().get(view.definition.stream.as_ref()?)
}
