//! Checks that crates depend on each other only as ARCHITECTURE.md draws it, and that some libraries are used by one crate
//! only.
//!
//! The diagram is the code block that begins with "```arrows", with lines such as `cluster -> storage, state`. A crate without a
//! line depends on no other workspace crate. Arrows are transitive: a crate may depend on any crate that it reaches through
//! them. Only normal dependencies count.

use std::collections::{BTreeMap, BTreeSet};

use crate::metadata::{Dependency, Metadata, Package};
use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

const DIAGRAM_FILE: &str = "ARCHITECTURE.md";
const FENCE: &str = "```arrows";
const PREFIX: &str = "covey-";
/// The name of the installed package, whose directory is `node/`.
const PRODUCT: &str = "covey";
/// Depends on every library, to unify their features.
const WORKSPACE_HACK: &str = "workspace-hack";
/// Build and test support, which the graph may omit.
const OPTIONAL: [&str; 4] = ["librocksdb-sys", "testkit", "tidy", WORKSPACE_HACK];

/// Libraries that only these crates may depend on, so that replacing one changes a single place.
/// A name that ends in `/` stands for every crate in that directory.
const CONFINED: [(&str, &[&str]); 13] = [
    ("tract-onnx", &["neural"]),
    ("rdkafka", &["kafka"]),
    ("delta_kernel", &["lake"]),
    ("adbc_core", &["sql"]),
    ("adbc_driver_manager", &["sql"]),
    ("openraft", &["cluster"]),
    ("rocksdb", &["storage"]),
    ("ractor", &["node/"]),
    ("axum", &["node/", "bench"]),
    ("rustls", &["tls"]),
    ("rcgen", &["tls"]),
    (
        "tonic",
        &[
            "proto",
            "cluster",
            "client",
            "definitions",
            "cli/",
            "node/",
            "sim",
            "jepsen",
            "backup",
            "bench",
            "testkit",
        ],
    ),
    (
        "tokio",
        &[
            "storage",
            "sources",
            "kafka",
            "lake",
            "sql",
            "tls",
            "oidc",
            "cluster",
            "client",
            "definitions",
            "cli/",
            "node/",
            "sim",
            "jepsen",
            "backup",
            "bench",
            "testkit",
        ],
    ),
];

/// Maps each crate to its line in ARCHITECTURE.md and its allowed dependencies.
type DependencyGraph = BTreeMap<String, (usize, BTreeSet<String>)>;

/// Reports each drawn dependency that does not exist, each existing one that is not drawn, and each use of a confined library.
pub(crate) fn check(tree: &Tree, metadata: &Metadata) -> Vec<Violation> {
    let mut violations: Vec<Violation> = metadata.members().flat_map(check_confined).collect();
    match tree.file(DIAGRAM_FILE).map(parse_diagram) {
        Some(arrows) if !arrows.is_empty() => {
            violations.extend(
                metadata
                    .members()
                    .flat_map(|package| check_drawn(package, &arrows)),
            );
            violations.extend(check_crates_exist(metadata, &arrows));
        }
        _ => {
            let advice = "add a dependency diagram: a code block that opens with ```arrows, with lines like `storage -> state`";
            violations.push(Violation::new(DIAGRAM_FILE, 1, "arrows", advice));
        }
    }
    violations
}

fn parse_diagram(file: &SourceFile) -> DependencyGraph {
    let lines = file.text.lines().enumerate();
    lines
        .skip_while(|(_, line)| *line != FENCE)
        .skip(1)
        .take_while(|(_, line)| !line.starts_with("```"))
        .filter_map(|(index, line)| {
            let (from, to) = line.split_once("->")?;
            let dependencies = to
                .split(',')
                .map(|name| name.trim().to_owned())
                .filter(|name| !name.is_empty());
            Some((from.trim().to_owned(), (index + 1, dependencies.collect())))
        })
        .collect()
}

fn check_drawn(package: &Package, arrows: &DependencyGraph) -> Vec<Violation> {
    let name = short_name(&package.name);
    let empty = (1, BTreeSet::new());
    let (line, drawn) = arrows.get(name).unwrap_or(&empty);
    let normal = workspace_dependencies(package, |dependency| dependency.kind.is_none());
    let allowed = reachable(name, |from| {
        arrows.get(from).map(|(_, to)| to.clone()).unwrap_or_default()
    });
    let missing_from_diagram = normal.difference(&allowed).map(|to| {
        let advice =
            format!("{name} depends on {to}, which the diagram in {DIAGRAM_FILE} does not allow; see docs/internals/design");
        Violation::new(&package.manifest_path, 1, "arrows", advice)
    });
    let missing_from_manifest = drawn.difference(&normal).map(|to| {
        let advice = format!("{name} -> {to} is drawn, but {name} does not depend on {to}");
        Violation::new(DIAGRAM_FILE, *line, "arrows", advice)
    });
    missing_from_diagram.chain(missing_from_manifest).collect()
}

/// Reports each name in the diagram that is not a crate, and each crate that is missing from the diagram.
fn check_crates_exist(metadata: &Metadata, arrows: &DependencyGraph) -> Vec<Violation> {
    let members: BTreeSet<&str> = metadata
        .members()
        .map(|package| short_name(&package.name))
        .collect();
    let endpoints = arrows.iter().flat_map(|(from, (_, to))| to.iter().chain([from]));
    let drawn: BTreeSet<&str> = endpoints.map(String::as_str).collect();
    let line_of = |name: &str| arrows.get(name).map_or(1, |(line, _)| *line);
    let unknown = drawn.difference(&members).map(|name| {
        Violation::new(
            DIAGRAM_FILE,
            line_of(name),
            "arrows",
            format!("{name} is drawn, but is not a workspace crate"),
        )
    });
    let missing = members
        .difference(&drawn)
        .filter(|name| !OPTIONAL.contains(name))
        .map(|name| {
            Violation::new(
                DIAGRAM_FILE,
                1,
                "arrows",
                format!("crate {name} is not drawn; add it to the block \"arrows\""),
            )
        });
    unknown.chain(missing).collect()
}

fn check_confined(package: &Package) -> Vec<Violation> {
    let name = short_name(&package.name);
    let misplaced = CONFINED.iter().filter(|(library, crates)| {
        let is_used = package
            .dependencies
            .iter()
            .any(|dependency| dependency.name == *library);
        let is_owner = crates.iter().any(|owner| {
            *owner == name || (owner.ends_with('/') && package.manifest_path.starts_with(*owner))
        });
        is_used && !is_owner && name != WORKSPACE_HACK
    });
    misplaced
        .map(|(library, crates)| {
            let advice = format!("{library} may only be used by {}", crates.join(", "));
            Violation::new(&package.manifest_path, 1, "arrows", advice)
        })
        .collect()
}

/// Returns the workspace dependencies that satisfy `predicate`.
fn workspace_dependencies(package: &Package, predicate: impl Fn(&Dependency) -> bool) -> BTreeSet<String> {
    let selected = package
        .dependencies
        .iter()
        .filter(|dependency| predicate(dependency));
    selected
        .filter(|dependency| dependency.name == PRODUCT || dependency.name.starts_with(PREFIX))
        .map(|dependency| short_name(&dependency.name).to_owned())
        .collect()
}

/// The name of a package in the graph.
pub(crate) fn short_name(package: &str) -> &str {
    match package {
        PRODUCT => "node",
        other => other.strip_prefix(PREFIX).unwrap_or(other),
    }
}

/// The crates that `start` reaches through one or more edges.
fn reachable(start: &str, edges: impl Fn(&str) -> BTreeSet<String>) -> BTreeSet<String> {
    let mut reached = BTreeSet::new();
    let mut pending = vec![start.to_owned()];
    while let Some(from) = pending.pop() {
        for to in edges(&from) {
            if reached.insert(to.clone()) {
                pending.push(to);
            }
        }
    }
    reached
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAMPLE_DIAGRAM: &str = "# Covey\n\nWords.\n\n```arrows\nstorage -> state\n```\n";

    fn arrows() -> DependencyGraph {
        parse_diagram(&SourceFile::sample(DIAGRAM_FILE, SAMPLE_DIAGRAM))
    }

    fn package(name: &str, dependencies: &[&str]) -> Package {
        let dependencies = dependencies.iter().map(|name| Dependency {
            name: (*name).to_owned(),
            kind: None,
        });
        Package {
            id: name.to_owned(),
            name: name.to_owned(),
            version: "0.1.0".to_owned(),
            license: None,
            manifest_path: String::new(),
            dependencies: dependencies.collect(),
        }
    }

    fn advice(violations: &[Violation]) -> Vec<&str> {
        violations
            .iter()
            .map(|violation| violation.advice.as_str())
            .collect()
    }

    #[test]
    fn the_diagram_is_parsed_with_line_numbers() {
        let state = BTreeSet::from(["state".to_owned()]);
        assert_eq!(arrows(), BTreeMap::from([("storage".to_owned(), (6, state))]));
        assert!(parse_diagram(&SourceFile::sample(DIAGRAM_FILE, "# Covey\n")).is_empty());
    }

    #[test]
    fn a_dependency_missing_from_the_diagram_is_reported() {
        assert_eq!(
            check_drawn(&package("covey-storage", &["covey-state", "bytes"]), &arrows()),
            []
        );
        let found = check_drawn(&package("covey-state", &["covey-storage"]), &arrows());
        assert!(
            advice(&found)[0].starts_with("state depends on storage"),
            "{found:?}"
        );
    }

    #[test]
    fn transitive_and_dev_dependencies_need_no_arrow() {
        let text = "```arrows\ncluster -> storage\nstorage -> state\n```\n";
        let arrows = parse_diagram(&SourceFile::sample(DIAGRAM_FILE, text));
        let mut cluster = package("covey-cluster", &["covey-storage", "covey-state", "covey-ml"]);
        assert_eq!(check_drawn(&cluster, &arrows).len(), 1);
        cluster.dependencies[2].kind = Some("dev".to_owned());
        assert_eq!(check_drawn(&cluster, &arrows), []);
    }

    #[test]
    fn a_library_confined_to_a_directory_is_allowed_in_nested_crates() {
        let mut feast = package("covey-feast", &["axum"]);
        assert_eq!(check_confined(&feast).len(), 1);
        feast.manifest_path = "node/compat/feast/Cargo.toml".to_owned();
        assert_eq!(check_confined(&feast), []);
    }

    #[test]
    fn a_dependency_that_exists_only_in_the_diagram_is_reported() {
        let found = check_drawn(&package("covey-storage", &[]), &arrows());
        assert_eq!(
            advice(&found),
            ["storage -> state is drawn, but storage does not depend on state"]
        );
    }

    #[test]
    fn every_crate_is_drawn_and_everything_drawn_is_a_crate() {
        let packages = vec![package("covey-state", &[]), package("covey-ml", &[])];
        let workspace_members = vec!["covey-state".to_owned(), "covey-ml".to_owned()];
        let found = check_crates_exist(
            &Metadata {
                packages,
                workspace_members,
            },
            &arrows(),
        );
        let expected = [
            "storage is drawn, but is not a workspace crate",
            "crate ml is not drawn; add it to the block \"arrows\"",
        ];
        assert_eq!(advice(&found), expected);
    }

    #[test]
    fn a_confined_library_elsewhere_is_reported() {
        assert_eq!(check_confined(&package("covey-cluster", &["openraft"])), []);
        let found = check_confined(&package("covey", &["openraft"]));
        assert_eq!(advice(&found), ["openraft may only be used by cluster"]);
    }
}
