//! The deployments that the reconciler must visit. Pure.
//!
//! Invariant: catalog changes are found by comparing records, so none is missed if copies of the catalog are skipped.

use std::collections::{BTreeMap, BTreeSet};

use covey_runtime::control::ControlState;
use covey_state::ClusterVersion;
use covey_state::serving::deployment::DeploymentRecord;

#[derive(Default)]
pub(crate) struct Worklist {
    /// The records and the cluster version of the last observed catalog.
    records: BTreeMap<String, DeploymentRecord>,
    version: Option<ClusterVersion>,
    due: BTreeSet<String>,
}

impl Worklist {
    /// Adds the deployments that were created, changed or removed since the last call.
    pub(crate) fn observe(&mut self, catalog: &ControlState) {
        if self.version.replace(catalog.version()) != Some(catalog.version()) {
            self.add_all();
        }
        for (name, record) in &catalog.deployments {
            if self.records.get(name) != Some(record) {
                self.records.insert(name.clone(), record.clone());
                self.due.insert(name.clone());
            }
        }
        if self.records.len() > catalog.deployments.len() {
            let exists = |name: &str| catalog.deployments.contains_key(name);
            self.due
                .extend(self.records.keys().filter(|name| !exists(name)).cloned());
            self.records.retain(|name, _| exists(name));
        }
    }

    pub(crate) fn add(&mut self, name: String) {
        self.due.insert(name);
    }

    pub(crate) fn add_all(&mut self) {
        self.due.extend(self.records.keys().cloned());
    }

    /// Empties the list.
    pub(crate) fn take(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.due)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduling::driver::tests::record;

    #[test]
    fn only_created_changed_and_removed_deployments_are_visited() {
        let mut catalog = ControlState {
            deployments: (0..500)
                .map(|number| record(&format!("d{number}"), 1, &[1]))
                .collect(),
            ..ControlState::default()
        };
        let mut worklist = Worklist::default();
        let mut visited = |catalog: &ControlState| {
            worklist.observe(catalog);
            Vec::from_iter(worklist.take())
        };
        assert_eq!(visited(&catalog).len(), 500);
        assert!(visited(&catalog).is_empty());
        catalog.deployments.remove("d1");
        catalog
            .deployments
            .extend([record("d2", 1, &[2]), record("new", 1, &[])]);
        assert_eq!(visited(&catalog), ["d1", "d2", "new"]);
        assert!(visited(&catalog).is_empty());
    }
}
