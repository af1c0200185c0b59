//! Findings about the requests that nodes have shed recently. Pure.
//!
//! Invariant: only a finding's subject names a deployment, because the API hides findings by their subject.

use covey_proto::node::v1::Overload;
use covey_proto::v1::{Finding, Severity};

use super::{Facts, finding};

/// For how long after its last shed request an overload is a warning. It is then a notice, until the node forgets it.
const OVERLOAD_WARNING_SECONDS: u64 = 60;

/// One finding for each node, class and deployment.
pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let mut found = Vec::new();
    for (node, machine) in &facts.nodes {
        let overloads = machine.iter().flat_map(|machine| &machine.overloads);
        found.extend(overloads.map(|overload| describe(&node.id, overload)));
    }
    found
}

fn describe(node: &str, overload: &Overload) -> Finding {
    let is_current = overload.quiet_seconds < OVERLOAD_WARNING_SECONDS;
    let severity = if is_current { Severity::Warning } else { Severity::Notice };
    let subject = if overload.deployment.is_empty() {
        format!("node/{node}")
    } else {
        format!("deployment/{}", overload.deployment)
    };
    let what = format!(
        "{node} was overloaded and shed {} `{}` {} within {}, most recently {} ago",
        overload.shed,
        overload.class,
        if overload.shed == 1 { "request" } else { "requests" },
        span(overload.duration_seconds.max(1)),
        span(overload.quiet_seconds),
    );
    let next = format!("watch the queueing delay in `covey top`; {}", advice(overload));
    finding(severity, ("overload", &subject), what, next)
}

fn advice(overload: &Overload) -> &'static str {
    if !overload.deployment.is_empty() {
        return "add CPUs or nodes (`covey node add`) and raise the deployment's `replicas`, or give it a `fallback`";
    }
    match overload.class.as_str() {
        "write" => "send fewer and larger writes, or add CPUs or nodes: `covey node add`",
        "bulk" => "run fewer large pushes and scans at once, or spread them over the nodes",
        _ => "spread the clients over the nodes, or add CPUs or nodes: `covey node add`",
    }
}

fn span(seconds: u64) -> String {
    if seconds < 120 {
        format!("{seconds} s")
    } else {
        format!("{} min", seconds / 60)
    }
}

#[cfg(test)]
mod tests {
    use covey_proto::node::v1::Machine;
    use covey_proto::v1::Node;

    use super::*;

    fn findings(class: &str, deployment: &str, quiet_seconds: u64) -> Vec<Finding> {
        let overload = Overload {
            class: class.to_owned(),
            deployment: deployment.to_owned(),
            shed: 500,
            duration_seconds: 20,
            quiet_seconds,
        };
        let machine = Machine {
            overloads: vec![overload],
            ..Machine::default()
        };
        let node = Node {
            id: "n2".to_owned(),
            ..Node::default()
        };
        examine(&Facts {
            nodes: vec![(node, Some(machine)), (Node::default(), None)],
            ..Facts::default()
        })
    }

    #[test]
    fn shed_predictions_are_a_warning_that_names_the_deployment_only_in_its_subject() {
        let found = findings("read", "fraud", 3);
        assert_eq!(found.len(), 1);
        assert_eq!(found[0].severity(), Severity::Warning);
        assert_eq!(found[0].subject, "deployment/fraud");
        assert_eq!(
            found[0].what,
            "n2 was overloaded and shed 500 `read` requests within 20 s, most recently 3 s ago"
        );
        assert!(!found[0].next.contains("fraud"));
    }

    #[test]
    fn overload_that_has_ended_is_a_notice() {
        let found = findings("write", "", 300);
        assert_eq!(found[0].severity(), Severity::Notice);
        assert_eq!(found[0].subject, "node/n2");
        assert!(found[0].what.ends_with("5 min ago"), "{found:?}");
    }
}
