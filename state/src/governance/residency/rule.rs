//! The residency rule: data flows only to an object whose regions are a subset of those of its origin.
//!
//! A view is in the namespace of its entity, and every other object in its project's home. Subsets are transitive, so checking
//! each flow covers all paths.

use std::ops::ControlFlow;

use super::Flow;
use crate::access::project::{DEFAULT_NAMESPACE, project_of};
use crate::catalog::InstalledView;
use crate::governance::graph::{Kind, Vertex};
use crate::key::Key;
use crate::machine::rejection::Rejection;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;
use crate::topology::namespace::Namespace;
use crate::topology::regions::Regions;

/// The rule, for one state of the control group.
pub struct Rule<'a> {
    control: &'a dyn StateReader,
    namespaces: Vec<Namespace>,
}

/// A flow that would move data out of its regions.
#[derive(Debug, Clone, PartialEq)]
pub struct Violation {
    /// The namespaces of its origin and its target.
    pub namespaces: [String; 2],
    /// The error for the user.
    pub rejection: Rejection,
}

/// An object that stores data, and its namespace.
type Holder<'a> = (Vertex, &'a Namespace);

impl<'a> Rule<'a> {
    /// Reads the restrictions.
    ///
    /// # Errors
    /// When the group cannot be read.
    pub fn read(control: &'a dyn StateReader) -> Result<Self, Fault> {
        let mut namespaces = Vec::new();
        control.scan(&Key::Namespace(String::new()), &mut |_, record| {
            let Record::Namespace(namespace) = record else {
                return ControlFlow::Break(());
            };
            namespaces.push(namespace);
            ControlFlow::Continue(())
        })?;
        Ok(Self { control, namespaces })
    }

    /// Evaluates flows as if a namespace had these regions.
    pub fn assume(&mut self, namespace: &str, regions: &Regions) {
        if let Some(found) = self.namespaces.iter_mut().find(|it| it.name == namespace) {
            found.regions.clone_from(regions);
        }
    }

    /// Whether any namespace is restricted. Otherwise no flow violates the rule.
    pub fn applies(&self) -> bool {
        self.namespaces.iter().any(|it| !it.regions.is_anywhere())
    }

    /// The violations among these flows.
    ///
    /// # Errors
    /// When the group cannot be read.
    pub fn violations(&self, flows: &[Flow]) -> Result<Vec<Violation>, Fault> {
        let mut found = Vec::new();
        for flow in flows {
            let targets = self.holders(&flow.to)?;
            for origin in self.holders(&flow.from)? {
                let wider = targets
                    .iter()
                    .filter(|it| !it.1.regions.is_within(&origin.1.regions));
                found.extend(wider.map(|target| violation(&origin, target)));
            }
        }
        Ok(found)
    }

    /// The objects that store a vertex's data: the views of a service or stream, and otherwise the object itself.
    fn holders(&self, vertex: &Vertex) -> Result<Vec<Holder<'_>>, Fault> {
        let views = match vertex.kind {
            Kind::Revision => self.service_views(vertex)?,
            Kind::View => self.destinations(&vertex.name)?,
            _ => {
                let project = self
                    .control
                    .get(&Key::Project(project_of(&vertex.name).to_owned()))?;
                let name = match &project {
                    Some(Record::Project(project)) => project.namespace.as_str(),
                    _ => DEFAULT_NAMESPACE,
                };
                let home = self.namespaces.iter().find(|it| it.name == name);
                return Ok(home.map(|home| (vertex.clone(), home)).into_iter().collect());
            }
        };
        let holder = |view: &InstalledView| {
            let namespace = self.namespaces.iter().find(|it| it.span == view.span)?;
            Some((Kind::View.named(&view.definition.name), namespace))
        };
        Ok(views.iter().filter_map(holder).collect())
    }

    /// The views of a revision; without one, those of the current service.
    fn service_views(&self, service: &Vertex) -> Result<Vec<InstalledView>, Fault> {
        let name = &service.name;
        if let Some(number) = service.version
            && let Some(Record::Revision(revision)) =
                self.control.get(&Key::Revision(name.clone(), number))?
        {
            return Ok(revision.views.into_values().collect());
        }
        let mut views = Vec::new();
        if let Some(Record::Service(current)) = self.control.get(&Key::Service(name.clone()))? {
            for selection in &current.views {
                views.extend(self.destinations(&selection.view)?);
            }
        }
        Ok(views)
    }

    /// The view with this name, or the views of the stream.
    fn destinations(&self, name: &str) -> Result<Vec<InstalledView>, Fault> {
        if let Some(Record::View(view)) = self.control.get(&Key::View(name.to_owned()))? {
            return Ok(vec![*view]);
        }
        let mut views = Vec::new();
        self.control.scan(&Key::View(String::new()), &mut |key, record| {
            let (Key::View(_), Record::View(view)) = (key, record) else {
                return ControlFlow::Break(());
            };
            if view.definition.is_fed_by(name) {
                views.push(*view);
            }
            ControlFlow::Continue(())
        })?;
        Ok(views)
    }
}

fn violation((origin, inner): &Holder<'_>, (target, outer): &Holder<'_>) -> Violation {
    let state = format!(
        "in namespace `{}` ({}) and would take data of {} `{}` out of {}",
        outer.name, outer.regions, origin.kind, origin.name, inner.regions
    );
    let relocation = match target.kind {
        Kind::View => "give it an entity in namespace",
        _ => "define it in a project with namespace",
    };
    let hint = format!(
        "{relocation} `{}`, or first run `covey namespace restrict {} --regions {}`",
        inner.name,
        outer.name,
        inner.regions.names().join(",")
    );
    Violation {
        namespaces: [inner.name.clone(), outer.name.clone()],
        rejection: Rejection::WrongState {
            kind: target.kind.to_string(),
            name: target.name.clone(),
            state,
            hint,
        },
    }
}
