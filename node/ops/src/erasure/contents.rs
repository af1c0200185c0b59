//! Finds the entities' rows in the files of one training set version.

use covey_datasets::dataset;
use covey_datasets::dataset::row_search::{KeyFile, RowFilter};
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::access::project::project_of;
use covey_state::catalog::is_lookup_key;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::jobs::job::DatasetBuild;

use super::lineage::{Aliases, KeyColumns, selection_of};
use super::streams;
use super::{Finding, Run, examples};

/// Why an object from before cluster version 3 cannot be searched.
pub(super) const NO_REVISION: &str = "it predates service revisions, and its service was changed or removed";
/// Why an object that lacks the result of a chained lookup cannot be searched.
pub(super) const CHAINED: &str = "it reads them through a chained lookup whose key it masks or omits";

/// The entities' rows in one file.
#[derive(Default)]
pub(super) struct Rows {
    /// Together, these select the rows.
    pub(super) filters: Vec<RowFilter>,
    /// Their number. It is exact only if training sets are rewritten.
    pub(super) count: u64,
}

/// What a version holds of the entities.
#[derive(Default)]
pub(super) struct Contents {
    /// In its own file.
    pub(super) examples: Rows,
    /// In its uploaded spine, which also has the rows that were not sampled.
    pub(super) spine: Rows,
    /// Whether it has examples of them that cannot be told apart from the others.
    pub(super) is_inseparable: bool,
    /// Why it may have further examples of them.
    pub(super) doubt: Option<String>,
}

impl Contents {
    /// Whether the examples include the entities.
    pub(super) const fn finding(&self) -> Finding {
        match (self.examples.count > 0 || self.is_inseparable, &self.doubt) {
            (true, _) => Finding::Present,
            (false, Some(_)) => Finding::Possible,
            (false, None) => Finding::Absent,
        }
    }

    fn add_doubt(&mut self, doubt: Option<&str>) {
        self.doubt = self.doubt.take().or_else(|| doubt.map(str::to_owned));
    }
}

/// Whether a version's lineage allows it to hold the entities. This needs none of its files.
pub(super) fn may_hold(run: &Run<'_>, manifest: &DatasetManifest) -> bool {
    let (columns, doubt) = key_columns(run, manifest);
    let identifying = columns.identifying(run.target, project_of(&manifest.spec.name));
    doubt.is_some()
        || run.copies.reach(&manifest.spec.service)
        || !columns.bound.is_empty()
        || identifying
            .iter()
            .chain(&columns.related)
            .any(|names| has_values(manifest, names))
}

/// Searches a version. If it is erased, a batch prediction must still have its file, and its uploaded spine is skipped.
pub(super) async fn search(run: &Run<'_>, manifest: &DatasetManifest) -> Result<Contents, Failure> {
    let (columns, _) = key_columns(run, manifest);
    let identifying = columns.identifying(run.target, project_of(&manifest.spec.name));
    let mut contents = select(run, manifest).await?;
    let enough = if run.options.rewrite_datasets { u64::MAX } else { 1 };
    contents.examples.count = count_examples(run, manifest, &contents.examples.filters, enough).await?;
    contents.spine.count = count_in_spine(run, manifest, &contents.spine.filters, enough).await?;
    if contents.finding() == Finding::Absent {
        contents.doubt = find_doubt(run, manifest, &columns, &identifying).await?;
    }
    Ok(contents)
}

/// What the result of a running build may hold. Its rows are not counted.
pub(super) async fn of_build(run: &Run<'_>, build: &DatasetBuild) -> Result<Contents, Failure> {
    let spec = &build.spec;
    let unnamed = dataset::expected_manifest(build, Vec::new());
    let mut names = spec.keep.clone();
    names.extend(spec.label.clone());
    if let Ok(definitions) = run.catalog.definitions(unnamed.pinned_service()) {
        names.extend(definitions.features().into_iter().map(|it| it.name));
    }
    if let Some(view) = spec.spine.view().and_then(|it| run.catalog.views.get(it)) {
        names.extend(view.join_keys.iter().map(|key| key.name.clone()));
    } else {
        // Any other spine passes on the join keys that the service reads.
        let (columns, _) = key_columns(run, &unnamed);
        let identifying = columns.identifying(run.target, project_of(&spec.name));
        names.extend(identifying.into_iter().flatten().filter(|it| !is_lookup_key(it)));
    }
    // Only a masked column that the file has is listed.
    names.extend(build.pinned.masked.iter().cloned());
    select(run, &dataset::expected_manifest(build, names)).await
}

/// The filters of a version, without their counts.
async fn select(run: &Run<'_>, manifest: &DatasetManifest) -> Result<Contents, Failure> {
    let (columns, doubt) = key_columns(run, manifest);
    let mut contents = Contents::default();
    contents.add_doubt(doubt);
    for names in &columns.identifying(run.target, project_of(&manifest.spec.name)) {
        if has_values(manifest, names) {
            let filters = columns.filters(run.target, names);
            contents.examples.filters.extend_from_slice(&filters);
            contents.spine.filters.extend(filters);
        } else if columns.bound.contains(names) {
            search_without_keys(run, manifest, &columns, names, &mut contents).await?;
        }
    }
    let copies = run.copies.of_service(&manifest.spec.service);
    contents.examples.filters.extend(copies);
    if run.has_erased_events {
        // The spine no longer has them.
        for events in &run.events {
            if manifest.spec.spine.view() == Some(events.stream.as_str()) && !events.whole.is_empty() {
                contents.examples.filters.push(events.filter());
            }
        }
    }
    Ok(contents)
}

/// The lineage of a version's columns, and why it may be incomplete.
fn key_columns(run: &Run<'_>, manifest: &DatasetManifest) -> (KeyColumns, Option<&'static str>) {
    let reads_view = manifest
        .view_versions
        .keys()
        .any(|view| run.target.has_view(view));
    let features = manifest
        .columns
        .iter()
        .filter(|column| reads_view && run.target.is_feature(column));
    let features: Vec<&String> = features.collect();
    // Without a revision of its own, a version has the definitions from the upgrade, which may differ from those that built it.
    let is_pinned = manifest.service_revision.is_some();
    let definitions = run.catalog.definitions(manifest.pinned_service()).ok();
    let definitions =
        definitions.filter(|it| is_pinned || features.iter().all(|name| selection_of(it, name).is_some()));
    let doubt = (definitions.is_none() && !features.is_empty()).then_some(NO_REVISION);
    let mut columns = definitions
        .map(|it| KeyColumns::of_service(run.target, &it))
        .unwrap_or_default();
    if !is_pinned && features.is_empty() {
        columns.bound.clear();
    }
    if let Some(view) = manifest
        .spec
        .spine
        .view()
        .and_then(|view| run.catalog.views.get(view))
    {
        columns.add_view(run.target, view, None);
        // Its examples are events that the erasure removes.
        if view.definition.stores_stream() && streams::covers(run, view) {
            columns.bound.insert(run.target.names.clone());
        }
    }
    (columns, doubt)
}

/// Whether the file has these columns unmasked.
fn has_values(manifest: &DatasetManifest, names: &[String]) -> bool {
    names
        .iter()
        .all(|name| manifest.columns.contains(name) && !manifest.masked.contains(name))
}

/// Searches for entities that were read by columns which the file masks or lacks.
async fn search_without_keys(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    columns: &KeyColumns,
    names: &[String],
    contents: &mut Contents,
) -> Result<(), Failure> {
    let is_masked = names.iter().all(|name| manifest.columns.contains(name));
    if names.iter().any(|name| is_lookup_key(name)) {
        contents.add_doubt(Some(CHAINED));
    } else if manifest.spec.spine.view().is_some() {
        let found = examples::search(run, names, manifest).await?;
        contents.examples.filters.extend(found.filter);
        contents.is_inseparable |= found.is_inseparable;
        contents.add_doubt(found.doubt);
    } else if !is_masked {
        contents.add_doubt(Some(NO_REVISION));
    } else if matches!(manifest.spec.spine, Spine::File { .. }) && manifest.erased_at.is_none() {
        let filters = columns.filters(run.target, names);
        contents.is_inseparable |= count_in_spine(run, manifest, &filters, 1).await? > 0;
    } else {
        contents.add_doubt(Some("it masks their join key"));
    }
    Ok(())
}

/// Why a version without an example of the entities may hold data about them nevertheless.
async fn find_doubt(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    columns: &KeyColumns,
    identifying: &Aliases,
) -> Result<Option<String>, Failure> {
    let mut others = columns.related.clone();
    others.extend(identifying.iter().cloned());
    for names in &others {
        let filters = columns.filters(run.target, names);
        let is_in_file = has_values(manifest, names);
        let is_found = if columns.bound.contains(names) || is_in_file && identifying.contains(names) {
            false
        } else if is_in_file {
            count_examples(run, manifest, &filters, 1).await? > 0
        } else if manifest.spec.spine.view().is_none() {
            count_in_spine(run, manifest, &filters, 1).await? > 0
        } else if columns.related.contains(names) && !names.iter().any(|name| is_lookup_key(name)) {
            let found = examples::search(run, names, manifest).await?;
            found.is_inseparable || count_examples(run, manifest, found.filter.as_slice(), 1).await? > 0
        } else {
            false
        };
        if is_found {
            let names = quoted(names);
            return Ok(Some(format!(
                "it or its spine has their key in {names}, by which it read none of their features"
            )));
        }
    }
    if !matches!(manifest.spec.spine, Spine::Served { .. }) {
        return Ok(None);
    }
    let requested = columns
        .bound
        .iter()
        .filter(|names| !names.iter().any(|name| is_lookup_key(name)));
    let keyless: Vec<RowFilter> = requested.map(Vec::as_slice).map(RowFilter::missing).collect();
    let has_keyless = count_examples(run, manifest, &keyless, 1).await? > 0;
    Ok(has_keyless.then(|| "it has predictions that were logged without their join key".to_owned()))
}

async fn count_examples(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    filters: &[RowFilter],
    enough: u64,
) -> Result<u64, Failure> {
    if filters.is_empty() {
        return Ok(0);
    }
    let file = KeyFile::open(
        run.ctx,
        &manifest.spec.name,
        std::slice::from_ref(&manifest.artifact),
    )
    .await?;
    file.count(run.ctx, filters, enough).await
}

async fn count_in_spine(
    run: &Run<'_>,
    manifest: &DatasetManifest,
    filters: &[RowFilter],
    enough: u64,
) -> Result<u64, Failure> {
    let Spine::File { artifact, .. } = &manifest.spec.spine else {
        return Ok(0);
    };
    if filters.is_empty() || manifest.erased_at.is_some() {
        return Ok(0);
    }
    let file = KeyFile::open(run.ctx, &manifest.spec.name, std::slice::from_ref(artifact)).await?;
    file.count(run.ctx, filters, enough).await
}
