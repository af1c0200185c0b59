//! Aggregates the nodes' cost reports and the stored usage by object, team and project. Pure.
//!
//! Invariants: every measured byte is attributed to one object or to the remainder; no figure includes an object that the caller
//! may not see.

use std::collections::BTreeMap;

use covey_auth::Visibility;
use covey_proto::node::v1::NodeCosts;
use covey_proto::v1;
use covey_proto::v1::get_costs_reply::{Idle, Node};
use covey_runtime::control::ControlState;
use covey_state::access::project::project_of;
use covey_state::access::usage::Usage;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::governance::graph::Kind;
use covey_state::{Key, NodeId, Timestamp};

/// The kinds of objects that own files.
pub(super) const MODEL: &str = "model";
pub(super) const DATASET: &str = "dataset";
/// One twelfth of a year, as in cloud billing.
const MONTH_SECONDS: f64 = 730.0 * 3_600.0;

/// A model or a training set with the files of all its versions.
pub(super) struct Files {
    pub(super) kind: &'static str,
    pub(super) name: String,
    /// The feature service of its newest version.
    pub(super) service: Option<String>,
    /// The total across all replicas.
    pub(super) bytes: u64,
}

/// The inputs of a report.
pub(super) struct Bill<'a> {
    pub(super) catalog: &'a ControlState,
    /// Each node's report, which is `None` if the node did not respond.
    pub(super) nodes: &'a [(NodeId, Option<NodeCosts>)],
    /// The stored usage, read after those reports.
    pub(super) stored: &'a BTreeMap<Key, Usage>,
    /// The time of those reports.
    pub(super) now: Timestamp,
    pub(super) visibility: &'a Visibility,
}

/// Whether a report includes an object. The receivers of a shared view may describe it, but its costs are its owner's.
pub(super) fn is_reported(visibility: &Visibility, kind: ObjectKind, name: &str) -> bool {
    visibility.lists(kind, name) && visibility.knows(ObjectKind::Project, project_of(name))
}

impl Bill<'_> {
    /// All visible costs, with these models and training sets.
    pub(super) fn reply(&self, files: &[Files]) -> v1::GetCostsReply {
        let mut objects: Vec<v1::Cost> = files.iter().map(|files| self.files_cost(files)).collect();
        let views = self.catalog.views.values();
        let views =
            views.filter(|view| is_reported(self.visibility, ObjectKind::View, &view.definition.name));
        objects.extend(views.map(|view| self.view_cost(view)));
        for object in &mut objects {
            object.project = project_of(&object.name).to_owned();
        }
        let is_complete = self.nodes.iter().all(|(_, report)| report.is_some());
        let node = |(node, report): &(NodeId, Option<NodeCosts>)| Node {
            node: node.to_string(),
            answered: report.is_some(),
            counted_seconds: report.as_ref().map_or(0.0, |report| report.counted_seconds),
            weighing: report.as_ref().map_or(0, |report| report.weighing),
        };
        v1::GetCostsReply {
            teams: totals(&objects, |it| zero_cost("team", &it.team, &it.team)),
            projects: totals(&objects, |it| zero_cost("project", &it.project, "")),
            rest: self.includes_rest().then(|| self.unattributed()),
            idle: if is_complete { self.idle(&objects) } else { Vec::new() },
            nodes: self.nodes.iter().map(node).collect(),
            objects,
        }
    }

    /// The remainder includes the work of all projects.
    fn includes_rest(&self) -> bool {
        use ObjectKind::{Dataset, Deployment, Model, Service, View};
        let describes_all = |kind| self.visibility.allows(Action::Describe, &Object::all(kind));
        self.visibility.scope().is_default()
            && self.visibility.sees_cluster()
            && [View, Service, Dataset, Model, Deployment]
                .into_iter()
                .all(describes_all)
    }

    /// Completes the cost of an object from its stored usage.
    fn add_stored(&self, cost: &mut v1::Cost, kind: Kind) {
        let usage = self.stored.get(&Key::usage(kind, &cost.name));
        let counters = usage.map(|it| it.counters).unwrap_or_default();
        let stored = v1::Spent {
            processor_seconds: counters.micros as f64 / 1e6,
            requests: counters.requests,
            moved_bytes: counters.bytes,
        };
        let live = cost.counted.unwrap_or_default();
        let total = if self.reports().all(|node| node.is_flushed) {
            stored
        } else {
            fieldwise(stored, live, f64::max, u64::max)
        };
        // The nodes' own counters may include a deleted object of this name.
        cost.counted = Some(fieldwise(total, live, f64::min, u64::min));
        cost.total = Some(total);
        if total == stored {
            let micros = usage.map_or(0, |it| self.now.micros().saturating_sub(it.since.micros()));
            cost.monthly = None;
            add(
                &mut cost.monthly,
                stored,
                MONTH_SECONDS / (micros as f64 / 1e6).max(1.0),
            );
        }
    }

    fn reports(&self) -> impl Iterator<Item = &NodeCosts> {
        self.nodes.iter().filter_map(|(_, report)| report.as_ref())
    }

    /// A deployment's stored data is attributed to its model.
    fn files_cost(&self, files: &Files) -> v1::Cost {
        let service = files.service.as_ref();
        let service = service.filter(|name| self.visibility.describes(ObjectKind::Service, name));
        let service = service.and_then(|name| self.catalog.services.get(name));
        let team = service.map_or("", |service| service.annotations.owner.as_str());
        let mut cost = zero_cost(files.kind, &files.name, team);
        cost.stored_bytes = files.bytes;
        if files.kind != MODEL {
            return cost;
        }
        for node in self.reports() {
            count(&mut cost, node, node.models.get(&files.name));
            for (deployment, bytes) in &node.deployment_bytes {
                let record = self.catalog.deployments.get(deployment);
                if record.is_some_and(|record| record.spec.model == files.name) {
                    cost.stored_bytes += bytes;
                }
            }
        }
        self.add_stored(&mut cost, Kind::Model);
        cost
    }

    fn view_cost(&self, view: &InstalledView) -> v1::Cost {
        let name = &view.definition.name;
        let mut cost = zero_cost("view", name, &view.definition.annotations.owner);
        for node in self.reports() {
            count(&mut cost, node, node.reads.get(name));
            count(&mut cost, node, node.pushes.get(name));
            cost.stored_bytes += node.view_bytes.get(&view.id.get()).unwrap_or(&0);
        }
        self.add_stored(&mut cost, Kind::View);
        cost
    }

    fn unattributed(&self) -> v1::Cost {
        let views = &self.catalog.views;
        let deployments = &self.catalog.deployments;
        let mut rest = zero_cost("rest", "", "");
        for node in self.reports() {
            let counted = node.models.values().chain(node.reads.values());
            let counted: f64 = counted.map(|spent| spent.processor_seconds).sum();
            let remainder = v1::Spent {
                processor_seconds: (node.processor_seconds - counted).max(0.0),
                ..v1::Spent::default()
            };
            count(&mut rest, node, Some(&remainder));
            rest.stored_bytes += node.other_bytes;
            for (id, bytes) in &node.view_bytes {
                if !views.values().any(|view| view.id.get() == *id) {
                    rest.stored_bytes += bytes;
                }
            }
            for (name, bytes) in &node.deployment_bytes {
                if !deployments.contains_key(name) {
                    rest.stored_bytes += bytes;
                }
            }
        }
        rest.total = rest.counted;
        rest
    }

    fn idle(&self, objects: &[v1::Cost]) -> Vec<Idle> {
        let mut idle = Vec::new();
        let mut note = |kind: &str, name: &str, why: &str| {
            let object = format!("{kind}/{name}");
            let why = why.to_owned();
            idle.push(Idle { object, why });
        };
        for (name, record) in &self.catalog.deployments {
            let has_requests = self.reports().any(|node| node.asked_deployments.contains(name));
            if !has_requests
                && !record.placement.is_empty()
                && is_reported(self.visibility, ObjectKind::Deployment, name)
            {
                note("deployment", name, "it has replicas but has served no requests");
            }
        }
        for model in objects.iter().filter(|object| object.kind == MODEL) {
            if model.counted.unwrap_or_default() == v1::Spent::default() {
                note(MODEL, &model.name, "it has made no predictions");
            }
        }
        for view in objects.iter().filter(|object| object.kind == "view") {
            let name = &view.name;
            let is_used = view.counted.unwrap_or_default() != v1::Spent::default();
            let is_read = is_used && self.reports().any(|node| node.reads.contains_key(name));
            let is_written = is_used && self.reports().any(|node| node.pushes.contains_key(name));
            match (is_read, is_written) {
                (true, _) => {}
                (false, true) => note("view", name, "it is written and not read"),
                (false, false) => note("view", name, "it is neither read nor written"),
            }
        }
        idle
    }
}

fn zero_cost(kind: &str, name: &str, team: &str) -> v1::Cost {
    v1::Cost {
        kind: kind.to_owned(),
        name: name.to_owned(),
        team: team.to_owned(),
        counted: Some(v1::Spent::default()),
        monthly: Some(v1::Spent::default()),
        stored_bytes: 0,
        total: Some(v1::Spent::default()),
        project: String::new(),
    }
}

/// Adds up the objects by the name of the empty line that `line_of` returns for each.
fn totals(objects: &[v1::Cost], line_of: impl Fn(&v1::Cost) -> v1::Cost) -> Vec<v1::Cost> {
    let mut lines = BTreeMap::new();
    for object in objects {
        let line = line_of(object);
        let sum = lines.entry(line.name.clone()).or_insert(line);
        add(&mut sum.counted, object.counted.unwrap_or_default(), 1.0);
        add(&mut sum.monthly, object.monthly.unwrap_or_default(), 1.0);
        add(&mut sum.total, object.total.unwrap_or_default(), 1.0);
        sum.stored_bytes += object.stored_bytes;
    }
    lines.into_values().collect()
}

fn fieldwise(
    one: v1::Spent,
    other: v1::Spent,
    of_seconds: impl Fn(f64, f64) -> f64,
    of_counts: impl Fn(u64, u64) -> u64,
) -> v1::Spent {
    v1::Spent {
        processor_seconds: of_seconds(one.processor_seconds, other.processor_seconds),
        requests: of_counts(one.requests, other.requests),
        moved_bytes: of_counts(one.moved_bytes, other.moved_bytes),
    }
}

/// Adds a node's usage. Uptimes differ, so each node is extrapolated separately.
fn count(cost: &mut v1::Cost, node: &NodeCosts, spent: Option<&v1::Spent>) {
    let spent = spent.copied().unwrap_or_default();
    add(&mut cost.counted, spent, 1.0);
    add(
        &mut cost.monthly,
        spent,
        MONTH_SECONDS / node.counted_seconds.max(1.0),
    );
}

fn add(sum: &mut Option<v1::Spent>, more: v1::Spent, factor: f64) {
    let sum = sum.get_or_insert_default();
    let with = |total: u64, more: u64| total.saturating_add((more as f64 * factor) as u64);
    sum.processor_seconds += more.processor_seconds * factor;
    sum.requests = with(sum.requests, more.requests);
    sum.moved_bytes = with(sum.moved_bytes, more.moved_bytes);
}
