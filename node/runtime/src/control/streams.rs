//! A copy of the catalog, as [`covey_streams`] reads it.

use std::collections::BTreeMap;

use covey_state::ViewId;
use covey_state::catalog::{InstalledView, stream};
use covey_state::rows::derivation::LogTime;
use covey_state::topology::Cluster;
use covey_state::topology::split::SlotTable;
use covey_streams::Catalog;

use super::ControlState;

impl Catalog for ControlState {
    fn views(&self) -> &BTreeMap<String, InstalledView> {
        &self.views
    }

    fn slots(&self) -> &SlotTable {
        &self.slots
    }

    fn log_time(&self) -> LogTime {
        Self::log_time(self)
    }

    fn cluster(&self) -> Option<&Cluster> {
        self.cluster.as_ref()
    }

    fn is_fenced(&self) -> bool {
        self.is_fenced
    }

    fn view_by_id(&self, id: ViewId) -> Option<&InstalledView> {
        Self::view_by_id(self, id)
    }

    fn entity_keys(&self, stream: &InstalledView) -> Vec<Vec<String>> {
        stream.entity_keys(self.entities.values(), self.views.values())
    }

    fn derived_from(&self, stream: &InstalledView) -> Vec<&InstalledView> {
        let name = &stream.definition.name;
        stream::derived(self.views_fed_by(name), name).collect()
    }
}
