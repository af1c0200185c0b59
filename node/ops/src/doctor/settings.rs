//! Findings about versions, and about settings that contradict each other. Pure.

use std::collections::{BTreeMap, BTreeSet};

use covey_proto::v1::{Finding, Severity};
use covey_state::ClusterVersion;

use super::{Facts, finding};

/// All findings about versions and settings.
pub(super) fn examine(facts: &Facts) -> Vec<Finding> {
    let found = [
        versions(facts),
        unfinished_upgrade(facts),
        authentication_bypass(facts),
    ];
    found.into_iter().flatten().chain(differences(facts)).collect()
}

/// Groups nodes by the value that they report.
fn group_by_value<'a>(reported: impl Iterator<Item = (&'a str, &'a str)>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut values = BTreeMap::<&str, Vec<&str>>::new();
    for (node, value) in reported {
        values.entry(value).or_default().push(node);
    }
    values
}

fn format_values(values: &BTreeMap<&str, Vec<&str>>) -> String {
    let each = values
        .iter()
        .map(|(value, nodes)| format!("{value} on {}", nodes.join(", ")));
    each.collect::<Vec<_>>().join("; ")
}

fn versions(facts: &Facts) -> Option<Finding> {
    let nodes = facts.nodes.iter();
    let values = group_by_value(nodes.map(|(node, _)| (node.id.as_str(), node.binary.as_str())));
    let what = format!("nodes run different releases: {}", format_values(&values));
    let next = "upgrade the others one by one: `covey node drain`, replace the binary, start it, `covey node undrain`";
    (values.len() > 1).then(|| finding(Severity::Notice, ("version", "cluster"), what, next))
}

fn unfinished_upgrade(facts: &Facts) -> Option<Finding> {
    let nodes = facts.nodes.iter();
    let supported = nodes
        .map(|(node, _)| ClusterVersion::of_binary(&node.binary))
        .min()?;
    let what = format!(
        "every node supports version {supported}, but the cluster is at version {}: newer features are disabled",
        facts.version
    );
    let next = "run `covey upgrade finalize`; older releases can then no longer participate";
    (supported > facts.version).then(|| finding(Severity::Notice, ("version", "cluster"), what, next))
}

fn authentication_bypass(facts: &Facts) -> Option<Finding> {
    if !facts.authentication {
        return None;
    }
    let is_open = |machine: &covey_proto::node::v1::Machine| {
        machine.settings.get("without-authentication").map(String::as_str) == Some("on")
    };
    let (node, _) = facts
        .nodes
        .iter()
        .find(|(_, machine)| machine.as_ref().is_some_and(is_open))?;
    let subject = format!("node/{}", node.id);
    let what = "authentication is on, but this node allows all requests";
    let next = "restart it without --without-authentication once you have an admin token again";
    Some(finding(Severity::Critical, ("settings", &subject), what, next))
}

/// Settings that should be the same on every node, and are not.
fn differences(facts: &Facts) -> Vec<Finding> {
    let values_of = |name: &str| {
        let nodes = facts.nodes.iter();
        let reported = nodes.filter_map(|(node, machine)| {
            let value = machine.as_ref()?.settings.get(name)?;
            Some((node.id.as_str(), value.as_str()))
        });
        group_by_value(reported)
    };
    let machines = facts.nodes.iter().filter_map(|(_, machine)| machine.as_ref());
    let names: BTreeSet<&String> = machines.flat_map(|machine| machine.settings.keys()).collect();
    let differing = names.into_iter().map(|name| (name, values_of(name)));
    let found = differing
        .filter(|(_, values)| values.len() > 1)
        .map(|(name, values)| {
            let what = format!("--{name} differs: {}", format_values(&values));
            let next = "set the same value on every node, and restart those that changed";
            finding(Severity::Warning, ("settings", "cluster"), what, next)
        });
    found.collect()
}

#[cfg(test)]
mod tests {
    use covey_proto::node::v1::Machine;
    use covey_proto::v1::Node;

    use super::*;

    fn facts(nodes: &[(&str, &str)]) -> Facts {
        let node = |number, (binary, skew): &(&str, &str)| {
            let node = Node {
                id: format!("n{number}"),
                binary: (*binary).to_owned(),
                ..Node::default()
            };
            let settings = [("max-clock-skew".to_owned(), (*skew).to_owned())];
            let machine = Machine {
                settings: settings.into(),
                ..Machine::default()
            };
            (node, Some(machine))
        };
        let nodes = nodes
            .iter()
            .enumerate()
            .map(|(index, spec)| node(index + 1, spec));
        Facts {
            version: ClusterVersion::CURRENT,
            nodes: nodes.collect(),
            ..Facts::default()
        }
    }

    #[test]
    fn settings_that_differ_are_named_with_the_nodes_that_have_them() {
        assert_eq!(examine(&facts(&[("0.3.0", "10s"), ("0.3.0", "10s")])), []);
        let found = examine(&facts(&[("0.3.0", "10s"), ("0.3.0", "1s"), ("0.3.0", "10s")]));
        assert_eq!(found.len(), 1, "{found:?}");
        assert_eq!(found[0].what, "--max-clock-skew differs: 10s on n1, n3; 1s on n2");
    }

    #[test]
    fn mixed_releases_and_unfinalized_upgrades_are_reported() {
        let found = examine(&facts(&[("0.3.0", "10s"), ("0.3.1", "10s")]));
        assert!(found[0].what.contains("0.3.1 on n2"), "{found:?}");
        let old = Facts {
            version: ClusterVersion::V1,
            ..facts(&[("0.3.0", "10s")])
        };
        assert!(examine(&old)[0].next.contains("covey upgrade finalize"));
    }

    #[test]
    fn authentication_bypass_is_reported_only_if_authentication_is_on() {
        let mut facts = facts(&[("0.3.0", "10s")]);
        let settings = &mut facts.nodes[0].1.as_mut().unwrap().settings;
        settings.insert("without-authentication".to_owned(), "on".to_owned());
        assert_eq!(examine(&facts), []);
        facts.authentication = true;
        assert_eq!(examine(&facts)[0].severity(), Severity::Critical);
    }
}
