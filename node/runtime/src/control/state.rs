//! A snapshot of the control group's records: the catalog and the access control state.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::{Entity, FeatureService, InstalledView};
use covey_state::governance::lifecycle::LifecycleCommand;
use covey_state::jobs::pipeline::Pipeline;
use covey_state::machine::clock::GroupClock;
use covey_state::monitoring::monitor::Monitor;
use covey_state::rows::derivation::LogTime;
use covey_state::rows::dropped::Dropped;
use covey_state::serving::deployment::DeploymentRecord;
use covey_state::topology::namespace::Namespace;
use covey_state::topology::split::SlotTable;
use covey_state::topology::{Cluster, Node, Placement};
use covey_state::{ClusterVersion, Command, Fault, GroupId, Key, NodeId, Record, StateReader, Timestamp};

use super::{AccessState, Lookups};

/// The state of the control group, as applied on this node.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ControlState {
    /// The cluster; `None` before it was created.
    pub cluster: Option<Cluster>,
    /// All nodes that have ever joined, by id.
    pub nodes: BTreeMap<NodeId, Node>,
    /// The planned members of each group.
    pub placements: BTreeMap<GroupId, Placement>,
    /// Namespaces by name.
    pub namespaces: BTreeMap<String, Namespace>,
    /// The published shard splits.
    pub slots: SlotTable,
    /// Entities by name.
    pub entities: BTreeMap<String, Entity>,
    /// Feature views by name.
    pub views: BTreeMap<String, InstalledView>,
    /// Feature services by name.
    pub services: BTreeMap<String, FeatureService>,
    /// The past and present input features of each transformation, by name.
    pub derived: BTreeMap<String, Vec<String>>,
    /// The revisions of each current or removed service, by number.
    pub revisions: BTreeMap<String, BTreeMap<u64, ServiceRevision>>,
    /// Deleted views whose rows or PII marks remain.
    pub deleted_views: Vec<InstalledView>,
    /// Deployments by name.
    pub deployments: BTreeMap<String, DeploymentRecord>,
    /// Monitors by name.
    pub monitors: BTreeMap<String, Monitor>,
    /// Pipelines by name.
    pub pipelines: BTreeMap<String, Pipeline>,
    pub access: AccessState,
    /// Whether the cluster is fenced, so that it rejects writes.
    pub is_fenced: bool,
    /// Whether the suppression list has ever had an entry.
    pub has_suppressions: bool,
    /// The log index of group 0 that the copy includes; it may include later entries.
    pub index: u64,
    /// The clock of group 0.
    pub time: Timestamp,
    /// Derived from the other fields. Reset it when they change.
    pub lookups: Lookups,
}

impl ControlState {
    /// The age of this copy, for comparisons with other nodes' copies.
    pub const fn log_time(&self) -> LogTime {
        LogTime {
            time: self.time,
            index: self.index,
        }
    }

    /// The groups that have been created, including the control group.
    pub fn created_groups(&self) -> impl Iterator<Item = GroupId> {
        let created = self
            .placements
            .iter()
            .filter(|(_, placement)| placement.is_created());
        created.map(|(group, _)| *group)
    }

    /// The stored features of a view that nothing reads.
    pub fn dropped(&self, view: &InstalledView) -> Dropped {
        Dropped::of(view, self.revisions.values().flat_map(BTreeMap::values))
    }

    /// Whether a command only deletes the values of dropped features.
    pub(crate) fn is_cleared_by(&self, command: &Command) -> bool {
        let Command::Lifecycle(LifecycleCommand::Backfill(id, _)) = command else {
            return false;
        };
        let view = self.views.values().find(|view| view.id == *id);
        view.is_some_and(|view| {
            view.cleared_in() == Some(view.schema_version)
                && view.backfill().is_some_and(|it| it.features.is_empty())
        })
    }

    /// Reads the copy from a consistent view of group 0 that has applied `index`.
    pub fn read(view: &dyn StateReader, index: u64) -> Result<Self, Fault> {
        let clock = view
            .get(&Key::Clock)?
            .and_then(|record| GroupClock::try_from(record).ok());
        let mut state = Self {
            access: AccessState::read(view)?,
            slots: read_slots(view)?,
            is_fenced: clock.is_some_and(|clock| clock.is_fenced),
            has_suppressions: clock.is_some_and(|clock| clock.has_suppressions),
            index,
            time: clock.map(|clock| clock.now).unwrap_or_default(),
            ..Self::default()
        };
        view.scan(&Key::Cluster, &mut |key, record| {
            if key >= Key::Schema(covey_state::ViewId::new(0), 0) {
                return ControlFlow::Break(());
            }
            state.insert(key, record);
            ControlFlow::Continue(())
        })?;
        view.scan(&Key::Derived(String::new(), String::new()), &mut |key, _| {
            let Key::Derived(name, input) = key else {
                return ControlFlow::Break(());
            };
            state.derived.entry(name).or_default().push(input);
            ControlFlow::Continue(())
        })?;
        view.scan(&Key::Revision(String::new(), 0), &mut |key, record| {
            match (key, record) {
                (Key::Revision(name, number), Record::Revision(revision)) => {
                    state.revisions.entry(name).or_default().insert(number, *revision);
                }
                (Key::DeletedView(_), Record::View(view)) => state.deleted_views.push(*view),
                _ => return ControlFlow::Break(()),
            }
            ControlFlow::Continue(())
        })?;
        Ok(state)
    }

    /// The version that every node supports, according to this copy.
    pub fn version(&self) -> ClusterVersion {
        self.cluster
            .as_ref()
            .map_or(ClusterVersion::V1, |cluster| cluster.version)
    }

    /// Adds the object at a key.
    pub(super) fn insert(&mut self, key: Key, record: Record) {
        match (key, record) {
            (Key::Cluster, Record::Cluster(cluster)) => self.cluster = Some(cluster),
            (Key::Node(id), Record::Node(node)) => drop(self.nodes.insert(id, node)),
            (Key::Placement(group), Record::Placement(placement)) => {
                self.placements.insert(group, placement);
            }
            (Key::Namespace(name), Record::Namespace(space)) => drop(self.namespaces.insert(name, space)),
            (Key::Entity(name), Record::Entity(entity)) => drop(self.entities.insert(name, entity)),
            (Key::View(name), Record::View(view)) => drop(self.views.insert(name, *view)),
            (Key::Service(name), Record::Service(service)) => drop(self.services.insert(name, service)),
            (Key::Deployment(name), Record::Deployment(deployment)) => {
                self.deployments.insert(name, *deployment);
            }
            (Key::Monitor(name), Record::Monitor(monitor)) => drop(self.monitors.insert(name, *monitor)),
            (Key::Pipeline(name), Record::Pipeline(pipeline)) => drop(self.pipelines.insert(name, *pipeline)),
            // Only the kinds above have keys between that of the cluster and the first schema.
            (key, record) => tracing::error!(?key, ?record, "catalog key and record do not match"),
        }
    }
}

/// The slot table, which is empty until the first split.
pub(super) fn read_slots(view: &dyn StateReader) -> Result<SlotTable, Fault> {
    let table = view.get(&Key::SlotTable)?.map(SlotTable::try_from);
    Ok(table.transpose()?.unwrap_or_default())
}
