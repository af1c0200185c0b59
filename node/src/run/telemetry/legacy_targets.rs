//! Translates log filters written for earlier releases, whose modules were in other crates.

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

/// Returns `filter` with an equivalent directive added for each one that names a former target.
pub(super) fn translate(filter: &str) -> String {
    let mut translated = filter.to_owned();
    for directive in filter
        .split(',')
        .filter(|directive| directive.starts_with("covey::") || directive.starts_with("covey_features"))
    {
        let (target, rest) = directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len()));
        for (former, current) in TARGETS {
            let suffix = target
                .strip_prefix(former)
                .or(former.starts_with(target).then_some(""));
            if let Some(suffix) = suffix {
                translated += &format!(",{current}{suffix}{rest}");
            }
        }
    }
    translated
}

#[cfg(test)]
mod tests {
    use super::translate;

    #[test]
    fn former_targets_also_select_their_crate() {
        for (filter, added) in [
            ("info,covey=debug,covey_cluster=warn", ""),
            ("warn,covey::serving=debug", ",covey_serving=debug"),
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
