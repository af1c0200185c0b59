//! Project homes and their regions, according to this copy of the catalog.
//!
//! A project's home is its namespace, whose first groups store its named objects. A deleted project keeps its home, so that
//! its remaining jobs and logs are still erased, expired and repaired. A name with any other prefix belongs to the default project.

use std::collections::BTreeSet;

use covey_state::access::project::{DEFAULT_NAMESPACE, Project, SEPARATOR};
use covey_state::topology::namespace::Namespace;
use covey_state::topology::regions::{ANYWHERE, Regions};
use covey_state::{GroupId, NodeId};

use super::ControlState;

impl ControlState {
    /// The project that qualifies a name or label; `None` for the default project.
    pub fn qualifier(&self, name: &str) -> Option<&Project> {
        self.access.rules.project(name.split_once(SEPARATOR)?.0)
    }

    /// The prefix of a name or label, if it is not a project that this copy knows.
    pub fn unknown_qualifier<'a>(&self, name: &'a str) -> Option<&'a str> {
        let (prefix, _) = name.split_once(SEPARATOR)?;
        self.qualifier(name).is_none().then_some(prefix)
    }

    /// The namespace that stores the object with this name; `None` before the cluster was created.
    pub fn home_of(&self, name: &str) -> Option<&Namespace> {
        if let Some(project) = self.qualifier(name) {
            return self.namespaces.get(project.namespace.as_str());
        }
        let former = self.access.rules.former_homes();
        match name
            .split_once(SEPARATOR)
            .and_then(|(prefix, _)| former.get(prefix))
        {
            Some(first) => self.namespace_of(GroupId::new(*first)),
            None => self.namespaces.get(DEFAULT_NAMESPACE),
        }
    }

    /// The namespaces that store named objects, each once.
    pub fn homes(&self) -> Vec<&Namespace> {
        let mut names = BTreeSet::from([DEFAULT_NAMESPACE]);
        for project in self.access.rules.projects() {
            names.insert(project.namespace.as_str());
        }
        for first in self.access.rules.former_homes().values() {
            let home = self.namespace_of(GroupId::new(*first));
            names.extend(home.map(|home| home.name.as_str()));
        }
        names
            .into_iter()
            .filter_map(|name| self.namespaces.get(name))
            .collect()
    }

    /// The namespace of a data group.
    pub fn namespace_of(&self, group: GroupId) -> Option<&Namespace> {
        let root = self.slots.root(group);
        self.namespaces.values().find(|it| it.span.contains(root))
    }

    /// The namespaces that are restricted to regions.
    pub fn restricted(&self) -> impl Iterator<Item = &Namespace> {
        self.namespaces.values().filter(|it| !it.regions.is_anywhere())
    }

    /// The regions that may store and process the object with this name.
    pub fn regions_of(&self, name: &str) -> &Regions {
        self.home_of(name).map_or(&ANYWHERE, |home| &home.regions)
    }

    /// The regions that may store a group's data.
    pub fn regions_of_group(&self, group: GroupId) -> &Regions {
        self.namespace_of(group).map_or(&ANYWHERE, |it| &it.regions)
    }

    /// Whether a node is in these regions.
    pub fn is_inside(&self, node: NodeId, regions: &Regions) -> bool {
        regions.is_anywhere() || self.nodes.get(&node).is_some_and(|it| regions.admits(&it.region))
    }
}
