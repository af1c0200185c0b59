//! Checks that the files in deploy/ are well formed and use the command line correctly.
//!
//! This needs neither a container engine nor systemd, because each file is parsed here. `systemd-analyze` is used in addition if
//! it is installed.

mod commands;
mod compose;
mod containerfile;
mod monitoring;
mod unit;

use crate::tree::{SourceFile, Tree};
use crate::violation::Violation;

const UNIT: &str = "deploy/covey.service";
const ENVIRONMENT: &str = "deploy/covey.env";
const CONTAINERFILE: &str = "deploy/Containerfile";
const COMPOSE: &str = "deploy/compose.yaml";
const RULES: &str = "deploy/prometheus-rules.yaml";
const DASHBOARD: &str = "deploy/grafana-dashboard.json";

/// All violations in the files of deploy/.
pub(crate) fn check(tree: &Tree) -> Vec<Violation> {
    let mut violations = Vec::new();
    for path in [UNIT, ENVIRONMENT, CONTAINERFILE, COMPOSE, RULES, DASHBOARD] {
        let Some(file) = tree.file(path) else {
            violations.push(violation(path, 1, "the file is missing"));
            continue;
        };
        violations.extend(check_contents(file, tree));
    }
    violations
}

fn check_contents(file: &SourceFile, tree: &Tree) -> Vec<Violation> {
    match file.path.as_str() {
        UNIT => [unit::check(file), unit::run_systemd_analyze(file)].concat(),
        CONTAINERFILE => containerfile::check(file, tree),
        COMPOSE => compose::check(file, tree),
        ENVIRONMENT => check_bootstrap(file),
        RULES | DASHBOARD => monitoring::check(file, tree),
        _ => Vec::new(),
    }
}

/// The environment file must show how the first node creates the cluster, and how the others join it.
fn check_bootstrap(file: &SourceFile) -> Vec<Violation> {
    let missing = ["COVEY_INIT=", "COVEY_JOIN="]
        .into_iter()
        .filter(|setting| !file.text.contains(setting));
    missing
        .map(|setting| {
            violation(
                &file.path,
                1,
                format!("does not mention {setting}, so no cluster forms"),
            )
        })
        .collect()
}

fn calls_in(file: &SourceFile) -> Vec<commands::Call> {
    match file.path.as_str() {
        UNIT => commands::in_unit(file),
        ENVIRONMENT => commands::in_environment(file),
        CONTAINERFILE => commands::in_containerfile(file),
        COMPOSE => commands::in_compose(file),
        _ => Vec::new(),
    }
}

fn violation(path: &str, line: usize, advice: impl Into<String>) -> Violation {
    Violation::new(path, line, "deploy", advice)
}

/// Separate from `check`, so that the other rules run without building the server.
#[test]
#[ignore = "needs server_binary"]
fn deployment_files_use_existing_subcommands_and_flags() {
    let calls: Vec<_> = Tree::read().files().iter().flat_map(calls_in).collect();
    assert!(!calls.is_empty());
    assert_eq!(commands::check(&calls), []);
}
