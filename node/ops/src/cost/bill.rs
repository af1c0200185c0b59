//! Aggregates the nodes' cost reports by object and by team. Pure.
//!
//! Invariant: every measured byte is attributed to one object or to the remainder.

use std::collections::BTreeMap;

use covey_proto::node::v1::NodeCosts;
use covey_proto::v1;
use covey_proto::v1::get_costs_reply::{Idle, Node};
use covey_runtime::control::ControlState;
use covey_state::NodeId;
use covey_state::catalog::InstalledView;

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

/// The catalog and each node's report, which is `None` if the node did not respond.
pub(super) struct Bill<'a> {
    catalog: &'a ControlState,
    nodes: &'a [(NodeId, Option<NodeCosts>)],
}

impl<'a> Bill<'a> {
    pub(super) const fn new(catalog: &'a ControlState, nodes: &'a [(NodeId, Option<NodeCosts>)]) -> Self {
        Self { catalog, nodes }
    }

    /// All costs, with these models and training sets.
    pub(super) fn reply(&self, files: &[Files]) -> v1::GetCostsReply {
        let mut objects: Vec<v1::Cost> = files.iter().map(|files| self.files_cost(files)).collect();
        objects.extend(self.catalog.views.values().map(|view| self.view_cost(view)));
        let mut teams = BTreeMap::new();
        for object in &objects {
            let team = &object.team;
            let sum = teams
                .entry(team.clone())
                .or_insert_with(|| zero_cost("team", team, team));
            add(&mut sum.counted, object.counted.unwrap_or_default(), 1.0);
            add(&mut sum.monthly, object.monthly.unwrap_or_default(), 1.0);
            sum.stored_bytes += object.stored_bytes;
        }
        let is_complete = self.nodes.iter().all(|(_, report)| report.is_some());
        let node = |(node, report): &(NodeId, Option<NodeCosts>)| Node {
            node: node.to_string(),
            answered: report.is_some(),
            counted_seconds: report.as_ref().map_or(0.0, |report| report.counted_seconds),
            weighing: report.as_ref().map_or(0, |report| report.weighing),
        };
        v1::GetCostsReply {
            teams: teams.into_values().collect(),
            rest: Some(self.unattributed()),
            idle: if is_complete {
                self.idle(&objects)
            } else {
                Vec::new()
            },
            nodes: self.nodes.iter().map(node).collect(),
            objects,
        }
    }

    fn reports(&self) -> impl Iterator<Item = &NodeCosts> {
        self.nodes.iter().filter_map(|(_, report)| report.as_ref())
    }

    /// A deployment's stored data is attributed to its model.
    fn files_cost(&self, files: &Files) -> v1::Cost {
        let service = files.service.as_ref();
        let service = service.and_then(|name| self.catalog.services.get(name));
        let team = service.map_or("", |service| service.annotations.owner.as_str());
        let mut cost = zero_cost(files.kind, &files.name, team);
        cost.stored_bytes = files.bytes;
        for node in self.reports().filter(|_| files.kind == MODEL) {
            count(&mut cost, node, node.models.get(&files.name));
            for (deployment, bytes) in &node.deployment_bytes {
                let record = self.catalog.deployments.get(deployment);
                if record.is_some_and(|record| record.spec.model == files.name) {
                    cost.stored_bytes += bytes;
                }
            }
        }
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
        cost
    }

    fn unattributed(&self) -> v1::Cost {
        let (views, deployments) = (&self.catalog.views, &self.catalog.deployments);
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
        rest
    }

    fn idle(&self, objects: &[v1::Cost]) -> Vec<Idle> {
        let mut idle = Vec::new();
        let mut note = |kind: &str, name: &str, why: &str| {
            let (object, why) = (format!("{kind}/{name}"), why.to_owned());
            idle.push(Idle { object, why });
        };
        for (name, record) in &self.catalog.deployments {
            let has_requests = self.reports().any(|node| node.asked_deployments.contains(name));
            if !has_requests && !record.placement.is_empty() {
                note("deployment", name, "it has replicas but has served no requests");
            }
        }
        for model in objects.iter().filter(|object| object.kind == MODEL) {
            if model.counted.unwrap_or_default() == v1::Spent::default() {
                note(MODEL, &model.name, "it has made no predictions");
            }
        }
        for name in self.catalog.views.keys() {
            let is_read = self.reports().any(|node| node.reads.contains_key(name));
            let is_written = self.reports().any(|node| node.pushes.contains_key(name));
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
