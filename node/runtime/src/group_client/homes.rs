//! Routes named objects to the homes of their projects, and keeps them within the regions of those homes (`docs/internals/design/privacy.md`).
//!
//! Invariant: no object is created in a group other than that of its name, even if this node's catalog lacks its project.

use std::collections::BTreeSet;
use std::sync::Arc;

use covey_cluster::Consistency;
use covey_state::access::project::{SEPARATOR, qualify};
use covey_state::command::Stores;
use covey_state::governance::residency::{Flow, Rule, Violation};
use covey_state::slot::{Span, slot_of};
use covey_state::topology::regions::Regions;
use covey_state::{ClusterFeature, Command, GroupId, Key, Rejection};
use covey_storage::GroupView;
use futures::future::BoxFuture;

use super::GroupClient;
use super::read::read_blocking;
use crate::artifacts::Artifacts;
use crate::caller::Caller;
use crate::control::ControlState;
use crate::error::Failure;

/// Precedes the group number that ends the id of a run outside the namespace `default`.
const RUN_GROUP_MARK: &str = "-g";
/// The maximum number of nodes that an error recommends.
const NAMED_NODES_MAX: usize = 5;

impl GroupClient {
    /// The first groups of the namespace that stores the object with this name.
    pub fn home(&self, name: &str) -> Span {
        let initial = Span::initial(self.parts.groups);
        if !name.contains(SEPARATOR) {
            return initial;
        }
        let catalog = self.parts.control.current();
        catalog.home_of(name).map_or(initial, |home| home.span)
    }

    /// The data group to which the object with this name belongs.
    pub fn group_of_name(&self, name: &str) -> GroupId {
        self.home(name).root_of_slot(slot_of(name.as_bytes()))
    }

    /// The id of a new run in a home. Run ids are not qualified, so outside `default` they end with their group.
    pub fn run_id_in(&self, home: Span, id: &str) -> String {
        if home == Span::initial(self.parts.groups) {
            return id.to_owned();
        }
        let group = home.root_of_slot(slot_of(id.as_bytes()));
        format!("{id}{RUN_GROUP_MARK}{}", group.get())
    }

    /// The data group of a run or logged model.
    pub fn group_of_run(&self, id: &str) -> GroupId {
        let number = id
            .rsplit_once(RUN_GROUP_MARK)
            .and_then(|(_, number)| number.parse::<u64>().ok());
        let is_placed = |group: &GroupId| {
            *group != GroupId::CONTROL && self.parts.control.current().placements.contains_key(group)
        };
        let marked = number.map(GroupId::new).filter(is_placed);
        marked.unwrap_or_else(|| self.group_of_name(id))
    }

    /// The data group of a record that belongs to a named object or a run.
    pub fn group_of_key(&self, key: &Key) -> GroupId {
        match key {
            Key::Run(id, _) | Key::RunFile(id, _) => self.group_of_run(id),
            key => self.group_of_name(key.name().map_or("", String::as_str)),
        }
    }

    /// The groups that store named objects, in ascending order: the first groups of every home. Rows and prediction logs may also be
    /// in their descendants. Work that must not miss a new project calls [`Self::sync_catalog`] first.
    pub fn data_groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        let mut groups: BTreeSet<GroupId> = Span::initial(self.parts.groups).roots().collect();
        let catalog = self.parts.control.current();
        for home in catalog.homes() {
            groups.extend(home.span.roots());
        }
        groups.into_iter()
    }

    /// Access to the files of a request's project, for uploads that no object references yet.
    pub async fn artifacts_of_caller(&self, caller: &Caller) -> Result<Artifacts, Failure> {
        let prefix = qualify(caller.scope().project(), "");
        self.await_qualifier(caller, &prefix).await?;
        Ok(self.parts.artifacts.of(&prefix))
    }

    /// This node's catalog, once it has the project of a name or label, if that exists.
    pub async fn await_qualifier(&self, caller: &Caller, name: &str) -> Result<Arc<ControlState>, Failure> {
        let catalog = self.parts.control.current();
        if catalog.unknown_qualifier(name).is_none() {
            return Ok(catalog);
        }
        self.sync_catalog(caller).await
    }

    /// The home of a request's project.
    pub fn home_of_caller(&self, caller: &Caller) -> Span {
        self.home(&qualify(caller.scope().project(), ""))
    }

    /// The groups that a list must read; see [`Caller::for_listing`].
    pub fn listed_groups(&self, caller: &Caller) -> Vec<GroupId> {
        let mut groups: Vec<GroupId> = if caller.lists_one_home() {
            self.home_of_caller(caller).roots().collect()
        } else {
            self.data_groups().collect()
        };
        groups.retain(|group| !caller.skips(*group));
        groups
    }

    /// This node's catalog, once it has every project that was created before the call.
    pub fn sync_catalog<'a>(
        &'a self,
        caller: &'a Caller,
    ) -> BoxFuture<'a, Result<Arc<ControlState>, Failure>> {
        Box::pin(async move {
            let control = &self.parts.control;
            if control.current().version().lacks(ClusterFeature::Projects) {
                return Ok(control.current());
            }
            self.check_present()?;
            let fresh = self
                .choose_consistency(caller, GroupId::CONTROL, Consistency::Linearizable)
                .await?;
            let read = self.parts.host.read(GroupId::CONTROL, fresh, caller.deadline);
            let index = read.await?.index;
            control
                .wait_for(move |catalog| catalog.index >= index, caller.deadline)
                .await
        })
    }

    /// Fails if this node is outside the regions of the object with this name, and so must not write its data to disk.
    pub fn require_inside(&self, name: &str) -> Result<(), Failure> {
        let catalog = self.parts.control.current();
        let regions = catalog.regions_of(name);
        if catalog.is_inside(self.parts.node, regions) {
            return Ok(());
        }
        let inside = catalog
            .nodes
            .values()
            .filter(|it| it.accepts_data() && regions.admits(&it.region));
        let inside: Vec<String> = inside
            .take(NAMED_NODES_MAX)
            .map(|it| format!("{} ({})", it.id, it.api_addr))
            .collect();
        Err(Failure::Rejected(Rejection::WrongState {
            kind: "node".to_owned(),
            name: self.parts.node.to_string(),
            state: format!("outside {regions}, where the data of `{name}` must stay"),
            hint: format!("send this request to a node there: {}", inside.join(", ")),
        }))
    }

    /// Rejects flows that would move data out of its regions.
    pub async fn check_flows(&self, caller: &Caller, flows: Vec<Flow>) -> Result<(), Failure> {
        match self.violations(caller, flows, None).await?.into_iter().next() {
            Some(violation) => Err(caller.note_failure(violation.rejection.into(), None)),
            None => Ok(()),
        }
    }

    /// The violations of the residency rule among these flows, if a namespace had the `assumed` regions.
    pub fn violations<'a>(
        &'a self,
        caller: &'a Caller,
        flows: Vec<Flow>,
        assumed: Option<(String, Regions)>,
    ) -> BoxFuture<'a, Result<Vec<Violation>, Failure>> {
        Box::pin(async move {
            let (view, _) = self
                .view(GroupId::CONTROL, Consistency::Local, caller.deadline)
                .await?;
            let check = move |view: &GroupView| {
                let mut rule = Rule::read(view)?;
                if let Some((namespace, regions)) = &assumed {
                    rule.assume(namespace, regions);
                }
                rule.violations(&flows)
            };
            read_blocking(check, view).await
        })
    }

    /// Checks that a command creates its object in the group of its name, from inputs that its project may use, within their
    /// regions, and within its quota. Other commands need a record that is in the right group already, or a deployment or pipeline,
    /// which a node knows only together with its project.
    pub(super) async fn check_creation(
        &self,
        caller: &Caller,
        group: GroupId,
        command: &Command,
    ) -> Result<(), Failure> {
        let Stores::Object { name, flows, .. } = command.stores() else {
            return Ok(());
        };
        let mut catalog = self.await_qualifier(caller, name).await?;
        if check_references(&catalog, command).is_err() {
            // This node may not know of a new share yet.
            catalog = self.sync_catalog(caller).await?;
            check_references(&catalog, command)?;
        }
        if name.contains(SEPARATOR) && self.group_of_name(name) != group {
            // The caller chose the group before this node knew the project. A retry finds the right one.
            return Err(Failure::unavailable(format!("the project of `{name}`")));
        }
        if let (Command::SubmitJob { .. }, Some(project)) = (command, catalog.qualifier(name)) {
            self.admit_job(caller, project, name).await?;
        }
        if catalog.restricted().next().is_none() {
            return Ok(());
        }
        self.check_flows(caller, flows).await
    }
}

/// Rejects a definition whose project does not exist, or that refers to an object that its project may not use.
fn check_references(catalog: &ControlState, command: &Command) -> Result<(), Rejection> {
    if catalog.version().lacks(ClusterFeature::Projects) {
        return Ok(());
    }
    let definitions = command.stores().qualified_definitions();
    definitions
        .iter()
        .try_for_each(|it| it.check(&catalog.access.rules))
}
