//! Prints dataset versions.

use covey_cli_core::output::{Card, Listing, timestamp_json};
use covey_proto::v1;
use covey_proto::v1::spine::Kind;
use covey_state::catalog::calendar::Calendar;
use covey_state::time_span::format_time_span;
use serde_json::{Map, Value as Json};

/// One row for each version.
pub(super) fn listing(manifests: &[v1::DatasetManifest]) -> Listing {
    let mut headers = vec![
        "dataset", "version", "rows", "columns", "service", "label", "built", "sha256",
    ];
    // Most clusters have never erased one.
    let some_erased = manifests
        .iter()
        .any(|manifest| manifest.erased_at_micros.is_some());
    if some_erased {
        headers.push("erased");
    }
    let mut listing = Listing::new(&headers);
    for manifest in manifests {
        let spec = manifest.spec.clone().unwrap_or_default();
        let fields: [Json; 8] = [
            spec.name.into(),
            manifest.version.into(),
            manifest.rows.into(),
            manifest.columns.len().into(),
            spec.service.into(),
            spec.label.into(),
            timestamp_json(manifest.created_at_micros),
            manifest.content_sha256.get(..12).unwrap_or_default().into(),
        ];
        let erased = some_erased.then(|| timestamp_json(manifest.erased_at_micros.unwrap_or_default()));
        listing.row(fields.into_iter().chain(erased));
    }
    listing
}

/// The details of a version.
pub(super) fn card(manifest: &v1::DatasetManifest) -> Card {
    let spec = manifest.spec.clone().unwrap_or_default();
    let spine = spec
        .spine
        .and_then(|spine| spine.kind)
        .map(describe)
        .unwrap_or_default();
    let positions: Map<String, Json> = manifest
        .log_indexes
        .iter()
        .map(|position| (format!("g{}", position.group), position.index.into()))
        .collect();
    let versions: Map<String, Json> = manifest
        .view_versions
        .iter()
        .map(|(view, version)| (view.clone(), (*version).into()))
        .collect();
    Card::default()
        .with("dataset", spec.name)
        .with("version", manifest.version)
        .with("service", spec.service)
        .with(
            "service revision",
            covey_cli_core::output::version(manifest.service_revision),
        )
        .with("stale features", manifest.stale_features.clone())
        .with("spine", spine)
        .with("label", spec.label)
        .with("negative fraction", spec.negative_sampling.map(|it| it.fraction))
        .with("weight column", manifest.weight_column.clone())
        .with(
            "label policy",
            crate::commands::deploy::labels::policy_json(manifest.label_policy.as_ref()),
        )
        .with("mature until", timestamp_json(manifest.label_cutoff_micros))
        .with("rows", manifest.rows)
        .with("partitions", manifest.partitions.len())
        .with("columns", manifest.columns.clone())
        .with("masked columns", manifest.masked.clone())
        .with("log positions", positions)
        .with("schema versions", versions)
        .with("bytes", manifest.artifact.as_ref().map_or(0, |file| file.bytes))
        .with("sha256", manifest.content_sha256.clone())
        .with("built", timestamp_json(manifest.created_at_micros))
        .with(
            "rewritten from",
            covey_cli_core::output::version(manifest.rewritten_from),
        )
        .with(
            "erased",
            timestamp_json(manifest.erased_at_micros.unwrap_or_default()),
        )
}

fn describe(spine: Kind) -> String {
    let time = |micros: i64| timestamp_json(micros).as_str().unwrap_or("-").to_owned();
    match spine {
        Kind::View(view) => format!(
            "view {}, {} to {}",
            view.view,
            time(view.from_micros),
            time(view.until_micros)
        ),
        Kind::Served(served) => format!("deployment {}, as it was served", served.deployment),
        Kind::File(file) => format!(
            "file {}",
            file.artifact.map(|artifact| artifact.name).unwrap_or_default()
        ),
        Kind::Grid(grid) => {
            let (every, period) = match grid.calendar.clone().and_then(|it| Calendar::try_from(it).ok()) {
                Some(calendar) => (
                    format!("{} x {}", grid.every_periods, calendar.length()),
                    calendar.to_string(),
                ),
                None => (
                    format_time_span(grid.every_micros),
                    format_time_span(grid.period_micros),
                ),
            };
            format!(
                "grid over view {}, {} to {} every {every}, {} per {period} at horizons {:?}",
                grid.view,
                time(grid.from_micros),
                time(grid.until_micros),
                grid.function,
                grid.horizons
            )
        }
    }
}
