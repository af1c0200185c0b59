//! Checks for dependencies that are forbidden, directly or transitively, whatever ARCHITECTURE.md lists.

use crate::arrows::{reachable, short_name, workspace_dependencies};
use crate::metadata::{Metadata, Package};
use crate::violation::Violation;

/// No crate in the first directory may reach a crate in the second.
const FORBIDDEN: [(&str, &str); 2] = [("node/serving/", "node/training/"), ("node/", "cli/")];
/// The binary's crate, which links the server and the CLI.
const EXEMPT: &str = "node/Cargo.toml";

/// Reports each crate that reaches a forbidden one through normal dependencies.
pub(crate) fn check(metadata: &Metadata) -> Vec<Violation> {
    let mut violations = Vec::new();
    for from in metadata
        .members()
        .filter(|package| package.manifest_path != EXEMPT)
    {
        let reached = reachable(short_name(&from.name), |name| {
            let package = metadata
                .members()
                .find(|package| short_name(&package.name) == name);
            package
                .map(|package| workspace_dependencies(package, |dependency| dependency.kind.is_none()))
                .unwrap_or_default()
        });
        for to in metadata.members() {
            if is_forbidden(from, to) && reached.contains(short_name(&to.name)) {
                let advice = format!("{} must not depend on {}", from.name, to.name);
                violations.push(Violation::new(&from.manifest_path, 1, "boundaries", advice));
            }
        }
    }
    violations
}

fn is_forbidden(from: &Package, to: &Package) -> bool {
    FORBIDDEN.into_iter().any(|(source, target)| {
        from.manifest_path.starts_with(source) && to.manifest_path.starts_with(target)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::Dependency;

    /// The manifests that are reported if the crate in each directory depends on the next.
    fn reported(chain: &[&str]) -> Vec<String> {
        let packages = chain.iter().enumerate().map(|(index, directory)| Package {
            id: index.to_string(),
            name: format!("covey-{index}"),
            version: String::new(),
            license: None,
            dependencies: vec![Dependency {
                name: format!("covey-{}", index + 1),
                kind: None,
            }],
            manifest_path: format!("{directory}/Cargo.toml"),
        });
        let metadata = Metadata {
            packages: packages.collect(),
            workspace_members: (0..chain.len()).map(|index| index.to_string()).collect(),
        };
        check(&metadata)
            .into_iter()
            .map(|violation| violation.path)
            .collect()
    }

    #[test]
    fn serving_cannot_reach_training() {
        assert_eq!(
            reported(&["node/serving", "node/drift", "node/training"]),
            ["node/serving/Cargo.toml"]
        );
        assert!(reported(&["node/batch", "node/training"]).is_empty());
    }

    #[test]
    fn only_the_binary_reaches_the_cli() {
        assert_eq!(
            reported(&["node/compat/feast", "tools/bench", "cli/core"]),
            ["node/compat/feast/Cargo.toml"]
        );
        assert!(reported(&["node", "cli"]).is_empty());
    }
}
