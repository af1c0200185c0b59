//! Finds entities in training sets whose spine is another view. Such a file has the entities' features but not their join keys.

use covey_features::group::{Pages, SpinePage, SpineRow, key_to_string};
use covey_features::snapshot;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::dataset::{DatasetManifest, Spine};
use covey_state::{GroupId, Value};

use super::{ContainsEntity, Target};

/// Where the examples of a training set have one of the join keys.
enum Source {
    /// In the key of the row, at this position.
    Key(usize),
    /// Among the columns that are read, at this position.
    Column(usize),
}

/// Searches the examples of a training set, as they were when it was built, for entities whose join keys have these names there.
pub(super) async fn search(
    ctx: &Context,
    caller: &Caller,
    (target, names): (&Target, &[String]),
    manifest: &DatasetManifest,
) -> Result<ContainsEntity, Failure> {
    let is_joined =
        |(view, _): &(InstalledView, _)| manifest.view_versions.contains_key(&view.definition.name);
    let catalog = ctx.groups.catalog_for(caller, &manifest.log_indexes).await?;
    let (view, timestamp, from, until) = match &manifest.spec.spine {
        Spine::View {
            view,
            timestamp,
            from,
            until,
        } => (view, timestamp, from, until),
        Spine::Grid(grid) => (&grid.view, &None, &covey_state::Timestamp::MIN, &grid.until),
        Spine::File { .. } | Spine::Served { .. } => return Ok(ContainsEntity::No),
    };
    let Some(view) = catalog
        .views
        .get(view)
        .filter(|_| target.views.iter().any(is_joined))
    else {
        return Ok(ContainsEntity::No);
    };
    let version = manifest
        .view_versions
        .get(&view.definition.name)
        .copied()
        .unwrap_or(0);
    if version < view.loads.since_version {
        let is_unrelated = view.storage.is_none() && sources(view, names).is_none();
        return Ok(if is_unrelated {
            ContainsEntity::No
        } else {
            ContainsEntity::Unknown
        });
    }
    // The columns may have been renamed or dropped since the build.
    let view = &covey_features::schema::version(ctx, caller, view, version)
        .await?
        .on_rows_of(view);
    let Some((sources, columns)) = sources(view, names) else {
        return Ok(ContainsEntity::No);
    };
    let page = SpinePage {
        view: view.id,
        timestamp: timestamp
            .as_ref()
            .and_then(|name| view.stored().column_position(name)),
        from: *from,
        until: *until,
        columns,
        after: None,
        keep_ties: manifest.spec.keep_ties,
    };
    let is_match = |row: &SpineRow| join_keys(row, &sources).is_some_and(|keys| target.keys.contains(&keys));
    for pinned in snapshot::in_namespace(&catalog.slots, view.span, &manifest.log_indexes) {
        if any_example(ctx, caller, pinned, page.clone(), &is_match).await? {
            return Ok(ContainsEntity::Yes);
        }
    }
    Ok(match view.definition.retention_micros {
        Some(_) => ContainsEntity::Unknown,
        None => ContainsEntity::No,
    })
}

/// Where each join key is, and the columns to read; `None` if the view lacks one.
fn sources(view: &InstalledView, names: &[String]) -> Option<(Vec<Source>, Vec<usize>)> {
    let mut columns = Vec::new();
    let source = |name: &String| {
        if let Some(position) = view.join_keys.iter().position(|key| key.name == *name) {
            return Some(Source::Key(position));
        }
        columns.push(view.stored().column_position(name)?);
        Some(Source::Column(columns.len() - 1))
    };
    let sources = names.iter().map(source).collect::<Option<_>>()?;
    Some((sources, columns))
}

/// Whether a group has such an example.
async fn any_example(
    ctx: &Context,
    caller: &Caller,
    pinned: (GroupId, u64),
    page: SpinePage,
    is_match: &(impl Fn(&SpineRow) -> bool + Sync),
) -> Result<bool, Failure> {
    let mut pages = Pages::history(ctx, pinned, page);
    loop {
        // Memory for a page from another node is released after the page has been read.
        let step = &caller.attempt();
        let Some(found) = pages.next_rows(ctx, step).await? else {
            return Ok(false);
        };
        if found.rows.iter().any(is_match) {
            return Ok(true);
        }
    }
}

/// An example's join keys as strings.
fn join_keys(row: &SpineRow, sources: &[Source]) -> Option<Vec<String>> {
    let text = |source: &Source| match source {
        Source::Key(position) => row
            .entity
            .0
            .get(*position)
            .map(|part| key_to_string(&Value::from(part))),
        Source::Column(position) => row.values.get(*position).map(key_to_string),
    };
    sources.iter().map(text).collect()
}
