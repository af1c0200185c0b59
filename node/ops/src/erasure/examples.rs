//! Finds entities in training sets whose spine is another view. Such a file has the entities' features but not their join keys, so
//! their examples are identified by the spine view's own join keys and by their time.

use covey_datasets::dataset::row_search::RowFilter;
use covey_features::group::{Pages, SpinePage, SpineRow, key_text, key_to_string};
use covey_features::push::EVENT_TIME;
use covey_features::snapshot;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::jobs::dataset::{DatasetManifest, Spine};
use covey_state::{GroupId, Timestamp, Value};

use super::target::{KeyStrings, key_strings};
use super::{Run, streams};

/// The maximum number of examples that are identified in one training set.
const EXAMPLES_MAX: usize = 250_000;

/// Why a training set may have examples that the search does not find.
const EXPIRED: &str = "it lacks their join key, and its spine view has limited retention; delete it";

/// The examples of the entities.
#[derive(Default)]
pub(super) struct Examples {
    /// Selects them in the file, if there are any.
    pub(super) filter: Option<RowFilter>,
    /// Whether there are some that no filter selects.
    pub(super) is_inseparable: bool,
    /// Why there may be others.
    pub(super) doubt: Option<&'static str>,
}

/// Where the examples of a training set have one of the join keys.
enum Source {
    /// In the key of the row, at this position.
    Key(usize),
    /// Among the columns that are read, at this position.
    Column(usize),
}

impl Examples {
    fn unknown(doubt: &'static str) -> Self {
        Self {
            doubt: Some(doubt),
            ..Self::default()
        }
    }
}

/// Searches the spine view of a training set, as it was at the build, for entities whose join keys have these names there.
pub(super) async fn search(
    run: &Run<'_>,
    names: &[String],
    manifest: &DatasetManifest,
) -> Result<Examples, Failure> {
    let ctx = run.ctx;
    let caller = run.caller;
    let (view, timestamp, from, until) = match &manifest.spec.spine {
        Spine::View {
            view,
            timestamp,
            from,
            until,
        } => (view, timestamp.as_deref(), *from, *until),
        Spine::Grid(grid) => (&grid.view, None, Timestamp::MIN, grid.until),
        Spine::File { .. } | Spine::Served { .. } => return Ok(Examples::default()),
    };
    let catalog = ctx.groups.catalog_for(caller, &manifest.log_indexes).await?;
    let version = manifest.view_versions.get(view).copied().unwrap_or(0);
    let Some(current) = catalog
        .views
        .get(view)
        .filter(|view| version >= view.loads.since_version)
    else {
        return Ok(Examples::unknown("the rows of its spine view were replaced"));
    };
    // The columns may have been renamed or dropped since the build.
    let view = &covey_features::schema::version(ctx, caller, current, version)
        .await?
        .on_rows_of(current);
    let Some((sources, columns)) = sources(view, names) else {
        return Ok(Examples::unknown(
            "its spine view lacks the column by which it read them",
        ));
    };
    if columns.is_empty() && run.target.owns(view) {
        // Their rows of the spine view are erased already.
        return Ok(Examples::unknown("it masks their join key"));
    }
    // With a `timestamp` column, `from` does not limit the rows' event times.
    let oldest = if timestamp.is_some() { Timestamp::MIN } else { from };
    let has_expired = view
        .retained_since(ctx.clock.now())
        .is_some_and(|since| oldest < since);
    let doubt = has_expired.then_some(EXPIRED);
    if let Some(filter) = erased_events(run, names, manifest, current) {
        return Ok(Examples {
            filter,
            is_inseparable: false,
            doubt,
        });
    }
    let page = SpinePage {
        view: view.id,
        timestamp: timestamp.and_then(|name| Some(view.column(name)?.0)),
        from,
        until,
        columns,
        after: None,
        keep_ties: manifest.spec.keep_ties,
    };
    let (positions, names) = identifying_columns(manifest, view, timestamp);
    let groups = snapshot::in_namespace(&catalog.slots, view.span, &manifest.log_indexes);
    let found = scan(run, groups, page, &sources, &positions).await?;
    let is_inseparable = found.len() > EXAMPLES_MAX || names.is_empty() && !found.is_empty();
    Ok(Examples {
        filter: (!is_inseparable && !found.is_empty()).then(|| RowFilter::with_values(&names, found)),
        is_inseparable,
        doubt,
    })
}

/// Selects the examples by their IDs, without a scan, if they are events that the erasure has found and erases as a whole. The inner
/// `None` means that there are none.
#[allow(
    clippy::option_option,
    reason = "the outer one tells whether the result is known"
)]
fn erased_events(
    run: &Run<'_>,
    names: &[String],
    manifest: &DatasetManifest,
    spine: &InstalledView,
) -> Option<Option<RowFilter>> {
    let are_events = spine.definition.stores_stream() && matches!(manifest.spec.spine, Spine::View { .. });
    let has_ids = spine
        .join_keys
        .iter()
        .all(|key| !manifest.masked.contains(&key.name));
    // An import keeps the later events.
    let has_searched = run.is_targeted() && !run.is_repetition && streams::covers(run, spine);
    if !(are_events
        && has_ids
        && has_searched
        && names == run.target.names
        && run.caller.skipped().is_empty())
    {
        return None;
    }
    let Some(events) = run.events.iter().find(|it| it.stream == spine.definition.name) else {
        return Some(None);
    };
    let are_whole = events.rows.iter().all(|row| events.whole.contains(&row.id));
    (are_whole && events.whole.len() <= EXAMPLES_MAX).then(|| Some(events.filter()))
}

/// The [`identity`] of each example of the entities. The scan ends once there are more than [`EXAMPLES_MAX`].
async fn scan(
    run: &Run<'_>,
    groups: Vec<(GroupId, u64)>,
    first: SpinePage,
    sources: &[Source],
    positions: &[usize],
) -> Result<KeyStrings, Failure> {
    let mut found = KeyStrings::new();
    for pinned in groups {
        let mut pages = Pages::history(run.ctx, pinned, first.clone());
        while found.len() <= EXAMPLES_MAX {
            // Memory for a page from another node is released after the page has been read.
            let step = &run.caller.attempt();
            let Some(page) = pages.next_rows(run.ctx, step).await? else {
                break;
            };
            run.ctx.groups.count_scanned(run.caller, page.rows.len());
            for row in &page.rows {
                if is_match(run, row, sources) {
                    found.insert(identity(row, positions));
                }
            }
        }
    }
    Ok(found)
}

/// Where each join key is, and the columns to read; `None` if the view lacks one.
fn sources(view: &InstalledView, names: &[String]) -> Option<(Vec<Source>, Vec<usize>)> {
    let mut columns = Vec::new();
    let source = |name: &String| {
        if let Some(position) = view.join_keys.iter().position(|key| key.name == *name) {
            return Some(Source::Key(position));
        }
        columns.push(view.column(name)?.0);
        Some(Source::Column(columns.len() - 1))
    };
    let sources = names.iter().map(source).collect::<Option<_>>()?;
    Some((sources, columns))
}

/// The unmasked columns among the view's join keys and the time, by position in that list and by name. A grid has times of its own.
fn identifying_columns(
    manifest: &DatasetManifest,
    view: &InstalledView,
    timestamp: Option<&str>,
) -> (Vec<usize>, Vec<String>) {
    let time =
        matches!(manifest.spec.spine, Spine::View { .. }).then(|| timestamp.unwrap_or(EVENT_TIME).to_owned());
    let names = view.join_keys.iter().map(|key| key.name.clone()).chain(time);
    names
        .enumerate()
        .filter(|(_, name)| !manifest.masked.contains(name))
        .unzip()
}

/// An example's values in the [`identifying_columns`].
fn identity(row: &SpineRow, positions: &[usize]) -> Vec<String> {
    let mut all = key_strings(&row.entity);
    all.push(key_to_string(&Value::Timestamp(row.at)));
    positions.iter().map(|position| all[*position].clone()).collect()
}

fn is_match(run: &Run<'_>, row: &SpineRow, sources: &[Source]) -> bool {
    let text = |source: &Source| match source {
        Source::Key(position) => key_text(&Value::from(row.entity.0.get(*position)?)),
        Source::Column(position) => key_text(row.values.get(*position)?),
    };
    let key: Option<Vec<String>> = sources.iter().map(text).collect();
    key.is_some_and(|key| run.target.keys.contains(&key))
}
