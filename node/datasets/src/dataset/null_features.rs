//! Warns about features that are null in every example of a training set, and names the cause.
//!
//! Null counts come from the Parquet footer, so the check reads no rows and also covers training sets of earlier releases.

use std::collections::BTreeMap;
use std::time::Duration;

use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_runtime::service_plan::{FeatureSource, ServicePlan};
use covey_state::catalog::FeatureView;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::registry::Artifact;
use covey_state::rows::read::Cutoff;
use futures::future::BoxFuture;
use parquet::errors::ParquetError;
use parquet::file::metadata::{ColumnChunkMetaData, ParquetMetaData, ParquetMetaDataReader};
use tokio::time::timeout;

/// The time limit for fetching the footer from other nodes.
const FOOTER_TIMEOUT: Duration = Duration::from_secs(5);

/// Logs and returns one warning per cause, ignoring the features in `exclude`. A failed check is a warning, too: the training set
/// or job already exists, so its request must not fail.
pub fn warnings<'a>(
    ctx: &'a Context,
    dataset: &'a DatasetManifest,
    exclude: &'a [String],
) -> BoxFuture<'a, Vec<String>> {
    Box::pin(async move {
        let name = format!("training set `{}` version {}", dataset.spec.name, dataset.version);
        let describe = |(cause, features): (String, Vec<String>)| {
            let (noun, verb) = if features.len() == 1 { ("feature", "is") } else { ("features", "are") };
            format!(
                "{noun} {} {verb} null in every example of {name} and cannot contribute to a model: {cause}",
                quoted(&features)
            )
        };
        let warnings = match by_cause(ctx, dataset, exclude).await {
            Ok((causes, future)) => causes.into_iter().map(describe).chain(future).collect(),
            Err(failure) => vec![format!(
                "{name} could not be checked for all-null features: {failure}"
            )],
        };
        for warning in &warnings {
            tracing::warn!("{warning}");
        }
        warnings
    })
}

/// The names of the all-null features, grouped by cause, and a warning about windows that end in the future.
async fn by_cause(
    ctx: &Context,
    dataset: &DatasetManifest,
    exclude: &[String],
) -> Result<(BTreeMap<String, Vec<String>>, Option<String>), Failure> {
    let plan = ServicePlan::from_catalog(&ctx.control.current(), dataset.pinned_service())?;
    let footer = timeout(FOOTER_TIMEOUT, footer(ctx, &dataset.artifact)).await;
    let footer = footer.map_err(|_| Failure::DeadlineExceeded {
        what: "reading its footer".to_owned(),
    })??;
    let null_columns = null_columns(&footer);
    let mut causes: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for (position, name) in plan.names.iter().enumerate() {
        if null_columns.contains(&name) && !exclude.contains(name) {
            causes
                .entry(cause(dataset, &plan, position))
                .or_default()
                .push(name.clone());
        }
    }
    Ok((
        causes,
        covey_features::future::dataset_warning(dataset, &plan, &footer),
    ))
}

/// Reads chunks from the end of a Parquet file until its metadata is complete.
async fn footer(ctx: &Context, file: &Artifact) -> Result<ParquetMetaData, Failure> {
    let failed = |error| Failure::internal("reading a dataset", error);
    let mut reader = ParquetMetaDataReader::new();
    let mut tail = bytes::Bytes::new();
    for digest in file.chunks.iter().rev() {
        tail = [ctx.artifacts.chunk(*digest).await?, tail].concat().into();
        match reader.try_parse_sized(&tail, file.bytes) {
            Ok(()) => break,
            Err(ParquetError::NeedMoreData(_)) => {}
            Err(error) => return Err(failed(error)),
        }
    }
    reader.finish().map_err(failed)
}

fn null_columns(footer: &ParquetMetaData) -> Vec<&String> {
    let is_null = |column: usize| {
        let mut groups = footer.row_groups().iter();
        groups.all(|group| null_count(group.column(column)) == Some(group.num_rows()))
    };
    let columns = footer.file_metadata().schema_descr().columns().iter().enumerate();
    let null = columns.filter(|(position, _)| is_null(*position));
    null.filter_map(|(_, column)| column.path().parts().first())
        .collect()
}

fn null_count(chunk: &ColumnChunkMetaData) -> Option<i64> {
    match chunk.column_descr().max_rep_level() {
        0 => chunk.statistics()?.null_count_opt()?.try_into().ok(),
        // The statistics of a list column count empty lists as null.
        _ => chunk.definition_level_histogram()?.get(0),
    }
}

/// Why the feature at `position` of the service has no values.
fn cause(dataset: &DatasetManifest, plan: &ServicePlan, position: usize) -> String {
    if dataset.masked.contains(&plan.names[position]) {
        return "the training set was built without permission to read PII, so the values are masked. A model trained on it \
                receives null instead of the stored values when it predicts"
            .to_owned();
    }
    if let Spine::Served { deployment, .. } = &dataset.spec.spine {
        return format!("deployment `{deployment}` logged no value with this definition in this time range");
    }
    for read in &plan.views {
        if let Some(source) = position
            .checked_sub(read.first)
            .and_then(|offset| read.sources.get(offset))
        {
            return cause_in_view(dataset, &read.view.definition, *source);
        }
    }
    if position < plan.stored_count() + plan.request.len() {
        "request features come from the spine, which has no values for them".to_owned()
    } else {
        "the transformation returned only nulls; check its expression and inputs".to_owned()
    }
}

fn cause_in_view(dataset: &DatasetManifest, view: &FeatureView, source: FeatureSource) -> String {
    let name = &view.name;
    let within = match source {
        FeatureSource::Aggregate(_) => " within the window",
        FeatureSource::Column(_) if view.ttl_micros.is_some() => " within the view's TTL",
        FeatureSource::Column(_) | FeatureSource::EventTime => "",
    };
    let is_spine = matches!(&dataset.spec.spine, Spine::View { view, .. } if view == name);
    match dataset.cutoff {
        Cutoff::Before if is_spine => format!(
            "view `{name}` is also the spine. An example sees only rows from strictly before its timestamp, and no earlier row{within} \
             provides a value. To use columns of the example's own row, list them under `request` in the feature service; or give \
             the examples a later timestamp"
        ),
        Cutoff::Before => format!(
            "view `{name}` has no value{within} for the examples' join keys with `event_time` and `created_time` strictly before the \
             example's timestamp. Check that the column was pushed, the keys match, and the rows are older than the examples"
        ),
        Cutoff::UpTo => format!(
            "view `{name}` has no value{within} for the examples' join keys at or before the example's timestamp. Check that the \
             column was pushed and the keys match"
        ),
    }
}
