//! What requests derive from a copy of the catalog, computed once per copy and on first use.
//!
//! Invariant: nothing is carried over to another copy, and nothing depends on the caller.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use covey_state::ViewId;
use covey_state::access::project::local_name;
use covey_state::catalog::InstalledView;
use covey_state::governance::lineage::{Owner, PiiColumn};
use covey_state::monitoring::monitor::Monitor;
use parking_lot::Mutex;

use super::event_roles::RolesByStream;
use super::{ControlState, IncompleteViews};
use crate::service_plan::ServicePlan;

/// The positions of the features that expose PII columns, each with those columns.
pub type PiiFeatures = Arc<[(usize, BTreeSet<PiiColumn>)]>;

/// The names of some views, in order, under a name that they have in common.
type ViewIndex = BTreeMap<String, Vec<String>>;

/// The derived data of a copy. A clone is empty, because a copy is cloned in order to be changed.
#[derive(Debug, Default)]
pub struct Lookups {
    has_pii: OnceLock<bool>,
    /// The name of each deployment's monitor.
    monitors: OnceLock<BTreeMap<String, String>>,
    view_names: OnceLock<BTreeMap<ViewId, String>>,
    by_destination: OnceLock<ViewIndex>,
    by_local_name: OnceLock<ViewIndex>,
    pub(super) incomplete_views: OnceLock<IncompleteViews>,
    pub(super) event_roles: OnceLock<RolesByStream>,
    /// For each service, the plan that was traced last.
    pii_features: Mutex<BTreeMap<String, (Arc<ServicePlan>, PiiFeatures)>>,
}

impl Clone for Lookups {
    fn clone(&self) -> Self {
        Self::default()
    }
}

/// Copies are compared by their records.
impl PartialEq for Lookups {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl ControlState {
    /// Whether any column or request feature is marked `pii`.
    pub fn has_pii(&self) -> bool {
        *self.lookups.has_pii.get_or_init(|| self.lineage().has_pii())
    }

    /// A deployment's monitor. If there are several, the first by name wins.
    pub fn monitor_of(&self, deployment: &str) -> Option<&Monitor> {
        let names = self.lookups.monitors.get_or_init(|| {
            let mut names = BTreeMap::new();
            for (name, monitor) in &self.monitors {
                names
                    .entry(monitor.deployment.clone())
                    .or_insert_with(|| name.clone());
            }
            names
        });
        self.monitors.get(names.get(deployment)?)
    }

    /// The view whose current id this is.
    pub fn view_by_id(&self, id: ViewId) -> Option<&InstalledView> {
        let index = || {
            self.views
                .iter()
                .map(|(name, view)| (view.id, name.clone()))
                .collect()
        };
        self.views
            .get(self.lookups.view_names.get_or_init(index).get(&id)?)
    }

    /// The view with this name and the views of the stream with this name, in name order.
    pub fn views_fed_by<'a>(
        &'a self,
        destination: &str,
    ) -> impl Iterator<Item = &'a InstalledView> + use<'a> {
        let index = self.lookups.by_destination.get_or_init(|| {
            let mut index = ViewIndex::new();
            for (name, view) in &self.views {
                let stream = view.definition.stream.as_ref().filter(|stream| *stream != name);
                for destination in stream.into_iter().chain([name]) {
                    index.entry(destination.clone()).or_default().push(name.clone());
                }
            }
            index
        });
        let names = index.get(destination).into_iter().flatten();
        names.filter_map(|name| self.views.get(name))
    }

    /// The stored names of the views that have this name in their project, in order.
    pub(super) fn views_named(&self, local: &str) -> &[String] {
        let index = self.lookups.by_local_name.get_or_init(|| {
            let mut index = ViewIndex::new();
            for name in self.views.keys() {
                index
                    .entry(local_name(name).to_owned())
                    .or_default()
                    .push(name.clone());
            }
            index
        });
        index.get(local).map(Vec::as_slice).unwrap_or_default()
    }

    /// The features of a read that expose PII, by this copy's marks. The plan may be from an earlier copy.
    pub fn pii_features(&self, plan: &Arc<ServicePlan>) -> PiiFeatures {
        let cache = || self.lookups.pii_features.lock();
        if let Some((traced, features)) = cache().get(&plan.service.name)
            && Arc::ptr_eq(traced, plan)
        {
            return Arc::clone(features);
        }
        let trace = |name: &String| self.lineage().pii_sources(Owner::Service(&plan.service), name);
        let sources = plan.names.iter().map(trace).enumerate();
        let features: PiiFeatures = sources.filter(|(_, columns)| !columns.is_empty()).collect();
        cache().insert(
            plan.service.name.clone(),
            (Arc::clone(plan), Arc::clone(&features)),
        );
        features
    }
}
