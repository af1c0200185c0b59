//! Translates log filters written for earlier releases, whose modules were in other crates or directories.

/// The former and the current target of each server module that logs.
const TARGETS: &[(&str, &str)] = &[
    ("covey::access", "covey_auth"),
    ("covey::alerts", "covey_ops::alerts"),
    ("covey::api::access", "covey_api::access"),
    ("covey::api::cluster", "covey_api::cluster"),
    ("covey::api::connection", "covey_http::connection"),
    ("covey::api::features", "covey_api::features"),
    ("covey::api::front", "covey_http::admission"),
    ("covey::api::inference", "covey_inference"),
    ("covey::artifacts", "covey_runtime::artifacts"),
    ("covey::backup", "covey_membership::backup"),
    ("covey::batch", "covey_batch"),
    ("covey::context", "covey_runtime::context"),
    ("covey::control", "covey_runtime::control"),
    ("covey::cost", "covey_ops::cost"),
    ("covey::declared", "covey_runtime::catalog_sync"),
    ("covey::disk", "covey_runtime::disk"),
    ("covey::drift", "covey_drift"),
    ("covey::durability", "covey_membership::durability"),
    ("covey::erasure", "covey_ops::erasure"),
    ("covey::export", "covey_batch::export"),
    ("covey::external", "covey_registry::external"),
    ("covey::features", "covey_features"),
    ("covey::features::dataset", "covey_datasets::dataset"),
    ("covey::group_client", "covey_runtime::group_client"),
    ("covey::issuer", "covey_runtime::issuer"),
    ("covey::membership", "covey_membership"),
    ("covey::pipelines", "covey_training::pipelines"),
    ("covey::programs", "covey_training::custom_jobs"),
    ("covey::recent_log", "covey_runtime::recent_log"),
    ("covey::serving", "covey_serving"),
    ("covey::sources", "covey_ingest::sources"),
    ("covey::supervisor", "covey_runtime::supervisor"),
    ("covey::trace", "covey_runtime::trace"),
    ("covey::tracking", "covey_tracking"),
    ("covey::training", "covey_training"),
    ("covey::upgrade", "covey_membership::upgrade"),
    ("covey::verify", "covey_membership::verify"),
    ("covey_features::dataset", "covey_datasets::dataset"),
    ("covey_features::dead_letters", "covey_ingest::dead_letters"),
    ("covey_features::sources", "covey_ingest::sources"),
];

/// The crate, the parent module and the names of the modules that log, and were at the top of their crate.
const GROUPED: &[(&str, &str, &[&str])] = &[
    (
        "covey_serving",
        "replicas",
        &["call", "follower", "reconciler", "replica", "warm_up"],
    ),
    ("covey_serving", "scheduling", &["driver"]),
    ("covey_cluster", "stores", &["log_check"]),
    ("covey_training", "jobs", &["claim", "coordinator", "runner"]),
    ("covey_training", "workers", &["fan_out", "worker", "worker_pool"]),
];

/// Returns `filter` with an equivalent directive added for each one that names a former target.
pub(super) fn translate(filter: &str) -> String {
    let mut directives: Vec<String> = filter.split(',').map(str::to_owned).collect();
    let in_crates: Vec<String> = directives.iter().flat_map(|it| in_current_crates(it)).collect();
    directives.extend(in_crates);
    let in_parents: Vec<String> = directives.iter().filter_map(|it| in_current_parent(it)).collect();
    directives.extend(in_parents);
    directives.join(",")
}

fn in_current_crates(directive: &str) -> Vec<String> {
    if !directive.starts_with("covey::") && !directive.starts_with("covey_features") {
        return Vec::new();
    }
    let (target, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
    let mut translated = Vec::new();
    for (former, current) in TARGETS {
        if let Some(suffix) = target.strip_prefix(former) {
            translated.push(format!("{current}{suffix}{rest}"));
        } else if former.starts_with(target) {
            translated.push(format!("{current}{rest}"));
        }
    }
    translated
}

fn in_current_parent(directive: &str) -> Option<String> {
    let (crate_name, rest) = directive.split_once("::")?;
    let module = rest.split([':', '=', '[']).next()?;
    let (_, parent, _) = GROUPED
        .iter()
        .find(|(name, _, modules)| *name == crate_name && modules.contains(&module))?;
    Some(format!("{crate_name}::{parent}::{rest}"))
}

#[cfg(test)]
mod tests {
    use super::translate;

    #[test]
    fn former_targets_also_select_their_crate() {
        for (filter, added) in [
            ("info,covey=debug,covey_cluster=warn", ""),
            ("warn,covey::serving=debug", ",covey_serving=debug"),
            (
                "covey_serving::reconciler=debug",
                ",covey_serving::replicas::reconciler=debug",
            ),
            (
                "covey::serving::reconciler=off",
                ",covey_serving::reconciler=off,covey_serving::replicas::reconciler=off",
            ),
            ("covey::drift::scorer=off", ",covey_drift::scorer=off"),
            (
                "covey_features::sources::topic=debug",
                ",covey_ingest::sources::topic=debug",
            ),
        ] {
            assert_eq!(translate(filter), format!("{filter}{added}"));
        }
        assert!(translate("covey::api=debug").contains(",covey_http::admission=debug"));
    }
}
