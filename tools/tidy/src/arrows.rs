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

const DRAWING: &str = "ARCHITECTURE.md";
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
const CONFINED: [(&str, &[&str]); 9] = [
    ("tract-onnx", &["formats"]),
    ("openraft", &["cluster"]),
    ("rocksdb", &["storage"]),
    ("ractor", &["node/"]),
    ("axum", &["node/"]),
    ("rustls", &["tls"]),
    ("rcgen", &["tls"]),
    (
        "tonic",
        &[
            "proto", "cluster", "client", "cli/", "node/", "sim", "jepsen", "backup", "bench", "testkit",
        ],
    ),
    (
        "tokio",
        &[
            "storage", "sources", "tls", "cluster", "client", "cli/", "node/", "sim", "jepsen", "backup",
            "bench", "testkit",
        ],
    ),
];

/// Maps each crate to its line in ARCHITECTURE.md and its allowed dependencies.
type Arrows = BTreeMap<String, (usize, BTreeSet<String>)>;

/// Reports each drawn dependency that does not exist, each existing one that is not drawn, and each use of a confined library.
pub(crate) fn check(tree: &Tree, metadata: &Metadata) -> Vec<Violation> {
    let mut violations: Vec<Violation> = metadata.members().flat_map(check_confined).collect();
    match tree.file(DRAWING).map(drawn_arrows) {
        Some(arrows) if !arrows.is_empty() => {
            violations.extend(
                metadata
                    .members()
                    .flat_map(|package| check_drawn(package, &arrows)),
            );
            violations.extend(check_crates_exist(metadata, &arrows));
        }
        _ => {
            let advice =
                "add a dependency diagram: a code block that opens with ```arrows, with lines like `storage -> state`";
            violations.push(Violation::new(DRAWING, 1, "arrows", advice));
        }
    }
    violations
}

fn drawn_arrows(file: &SourceFile) -> Arrows {
    let lines = file.text.lines().enumerate();
    lines
        .skip_while(|(_, line)| *line != FENCE)
        .skip(1)
        .take_while(|(_, line)| !line.starts_with("```"))
        .filter_map(|(index, line)| {
            let (from, to) = line.split_once("->")?;
            let reached = to
                .split(',')
                .map(|name| name.trim().to_owned())
                .filter(|name| !name.is_empty());
            Some((from.trim().to_owned(), (index + 1, reached.collect())))
        })
        .collect()
}

fn check_drawn(package: &Package, arrows: &Arrows) -> Vec<Violation> {
    let name = short_name(&package.name);
    let nothing = (1, BTreeSet::new());
    let (line, drawn) = arrows.get(name).unwrap_or(&nothing);
    let ordinary = ours(package, |dependency| dependency.kind.is_none());
    let allowed = reachable(name, |from| {
        arrows.get(from).map(|(_, to)| to.clone()).unwrap_or_default()
    });
    let missing_from_drawing = ordinary.difference(&allowed).map(|to| {
        let advice =
            format!("{name} depends on {to}, which the diagram in {DRAWING} does not allow; see docs/internals/adr");
        Violation::new(&package.manifest_path, 1, "arrows", advice)
    });
    let missing_from_manifest = drawn.difference(&ordinary).map(|to| {
        let advice = format!("{name} -> {to} is drawn, but {name} does not depend on {to}");
        Violation::new(DRAWING, *line, "arrows", advice)
    });
    missing_from_drawing.chain(missing_from_manifest).collect()
}

/// Reports each name in the diagram that is not a crate, and each crate that is missing from the diagram.
fn check_crates_exist(metadata: &Metadata, arrows: &Arrows) -> Vec<Violation> {
    let members: BTreeSet<&str> = metadata
        .members()
        .map(|package| short_name(&package.name))
        .collect();
    let ends = arrows.iter().flat_map(|(from, (_, to))| to.iter().chain([from]));
    let drawn: BTreeSet<&str> = ends.map(String::as_str).collect();
    let line_of = |name: &str| arrows.get(name).map_or(1, |(line, _)| *line);
    let gone = drawn.difference(&members).map(|name| {
        Violation::new(
            DRAWING,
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
                DRAWING,
                1,
                "arrows",
                format!("crate {name} is not drawn; add it to the block \"arrows\""),
            )
        });
    gone.chain(missing).collect()
}

fn check_confined(package: &Package) -> Vec<Violation> {
    let name = short_name(&package.name);
    let strays = CONFINED.iter().filter(|(library, crates)| {
        let named = package
            .dependencies
            .iter()
            .any(|dependency| dependency.name == *library);
        let is_owner = crates.iter().any(|owner| {
            *owner == name || (owner.ends_with('/') && package.manifest_path.starts_with(*owner))
        });
        named && !is_owner && name != WORKSPACE_HACK
    });
    strays
        .map(|(library, crates)| {
            let advice = format!("{library} may only be used by {}", crates.join(", "));
            Violation::new(&package.manifest_path, 1, "arrows", advice)
        })
        .collect()
}

/// Returns the workspace dependencies that satisfy `wanted`.
pub(crate) fn ours(package: &Package, wanted: impl Fn(&Dependency) -> bool) -> BTreeSet<String> {
    let picked = package
        .dependencies
        .iter()
        .filter(|dependency| wanted(dependency));
    picked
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
pub(crate) fn reachable(start: &str, edges: impl Fn(&str) -> BTreeSet<String>) -> BTreeSet<String> {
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

    const DRAWN: &str = "# Covey\n\nWords.\n\n```arrows\nstorage -> state\n```\n";

    fn arrows() -> Arrows {
        drawn_arrows(&SourceFile::sample(DRAWING, DRAWN))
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
    fn the_drawing_is_read_with_its_lines() {
        let state = BTreeSet::from(["state".to_owned()]);
        assert_eq!(arrows(), BTreeMap::from([("storage".to_owned(), (6, state))]));
        assert!(drawn_arrows(&SourceFile::sample(DRAWING, "# Covey\n")).is_empty());
    }

    #[test]
    fn an_arrow_that_is_not_drawn_is_reported() {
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
        let arrows = drawn_arrows(&SourceFile::sample(DRAWING, text));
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
    fn an_arrow_that_is_only_drawn_is_reported() {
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
