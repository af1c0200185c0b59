//! The settings of an alert rule that have no effect.

use std::collections::{BTreeMap, BTreeSet};

use covey_ops::alerts;
use covey_runtime::control::ControlState;
use covey_state::NodeId;
use covey_state::access::project::{DEFAULT_PROJECT, Scope, project_of};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::monitoring::alerting::AlertRule;

use super::spelling::suggest;
use super::{Audit, Checked, Ineffective, ineffective};

/// The kinds of object that a warning about a rule's subjects can reveal.
const SUBJECT_KINDS: [ObjectKind; 4] = [
    ObjectKind::Deployment,
    ObjectKind::View,
    ObjectKind::Model,
    ObjectKind::Pipeline,
];

/// The receivers that some node does not define.
pub(super) fn check_receivers(
    rule: &AlertRule,
    by_node: &BTreeMap<NodeId, BTreeSet<String>>,
) -> Vec<Ineffective> {
    const DEFINE: &str = "define it in the `--alert-receivers` file of every node";
    let known: Vec<String> = by_node.values().flatten().cloned().collect();
    let mut found = Vec::new();
    for name in &rule.receivers {
        let alone = AlertRule {
            receivers: vec![name.clone()],
            ..rule.clone()
        };
        let fix = if known.contains(name) {
            DEFINE.to_owned()
        } else {
            suggest(name, &known, DEFINE)
        };
        for problem in alerts::unknown_receivers(&alone, by_node) {
            found.push(ineffective("send_to", problem, fix.as_str()));
        }
    }
    found
}

/// The reasons for which a rule's condition cannot hold. They are computed from the stored objects, so a dry run that changes
/// those gets none.
pub(super) async fn check_condition(audit: &Audit, catalog: &ControlState, rule: &AlertRule) -> Checked {
    let stored = audit.context.control.current();
    let is_stored = std::ptr::eq(catalog, &*stored) || subjects_match(catalog, &stored);
    let project = project_of(&rule.name);
    let is_visible = |kind: &ObjectKind| match project {
        DEFAULT_PROJECT => audit.may_describe_all(*kind),
        project => audit
            .visibility
            .allows(Action::Describe, &Object::in_project(*kind, project)),
    };
    if !is_stored || !SUBJECT_KINDS.iter().all(is_visible) {
        return Ok(Vec::new());
    }
    let reasons = alerts::ineffective_settings(&audit.context, &audit.caller, rule).await?;
    let names = catalog
        .deployments
        .keys()
        .chain(catalog.views.keys())
        .chain(catalog.pipelines.keys());
    let scope = Scope::new(project);
    let names =
        names.filter(|name| !rule.applies_to(name) && (scope.is_default() || project_of(name) == project));
    let names: Vec<String> = names.map(|name| scope.display_label(name).into_owned()).collect();
    let found = reasons.into_iter().map(|reason| match reason {
        ("of", problem) => ineffective(
            "of",
            problem,
            suggest(&rule.of, &names, "correct it, or remove the rule"),
        ),
        (field, problem) => ineffective(field, problem, "change the rule or the object that it watches"),
    });
    Ok(found.collect())
}

fn subjects_match(planned: &ControlState, stored: &ControlState) -> bool {
    let planned_specs = planned.deployments.values().map(|record| &record.spec);
    planned_specs.eq(stored.deployments.values().map(|record| &record.spec))
        && planned.monitors == stored.monitors
        && planned.views.keys().eq(stored.views.keys())
        && planned.pipelines.keys().eq(stored.pipelines.keys())
}
