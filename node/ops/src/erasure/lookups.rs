//! Follows chained lookups backwards, for files that have only the join keys at the start of a chain.
//!
//! Invariant: a key is found only through a stored row that leads to the entities, at any event time.

use std::collections::BTreeMap;
use std::pin::pin;

use covey_datasets::dataset::row_search::RowFilter;
use covey_features::group::key_text;
use covey_features::scan::{Scan, ScanScope};
use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::{ViewSelection, is_lookup_key};
use futures::TryStreamExt as _;

use super::Run;
use super::target::KeyStrings;

/// A search of a view ends once it has found this many keys.
const KEYS_MAX: usize = 250_000;

/// A view, some of its columns, and the values to find in them.
type Step = (String, Vec<String>, KeyStrings);

/// The join keys that each step has found, so that an erasure reads a view once for all files.
#[derive(Default)]
pub(super) struct Lookups(BTreeMap<Step, KeyStrings>);

impl Lookups {
    /// Selects the requests of a service that lead to the entities, which it reads by the features `names`. `None` if there are
    /// none, or the chain cannot be followed.
    pub(super) async fn requests(
        &mut self,
        run: &Run<'_>,
        definitions: &ServiceRevision,
        names: &[String],
    ) -> Result<Option<RowFilter>, Failure> {
        let mut names = names.to_vec();
        let mut keys = run.target.keys.as_ref().clone();
        // A chain has no cycles.
        for _ in 0..definitions.service.views.len() {
            let Some((selection, columns)) = source(definitions, &names) else {
                return Ok(None);
            };
            let Some(view) = run.catalog.views.get(&selection.view) else {
                return Ok(None);
            };
            let step = (selection.view.clone(), columns, keys);
            keys = match self.0.get(&step).cloned() {
                Some(known) => known,
                None => referrers(run, &step).await?,
            };
            self.0.insert(step, keys.clone());
            if keys.is_empty() {
                return Ok(None);
            }
            names.clear();
            for key in &view.join_keys {
                names.push(selection.key_name(&key.name).to_owned());
            }
            if !names.iter().any(|name| is_lookup_key(name)) {
                let types = view.join_keys.iter().map(|key| key.data_type);
                return Ok(Some(RowFilter::with_keys(names.into_iter().zip(types), keys)));
            }
        }
        Ok(None)
    }
}

/// The selection that has all these features, and their names in its view.
fn source<'a>(
    definitions: &'a ServiceRevision,
    names: &[String],
) -> Option<(&'a ViewSelection, Vec<String>)> {
    definitions.service.views.iter().find_map(|selection| {
        let view = definitions.views.get(&selection.view)?;
        let prefix = selection.name_of("");
        let mut columns = Vec::new();
        for name in names {
            let column = name.strip_prefix(prefix.as_str())?;
            view.definition.column_position(column)?;
            columns.push(column.to_owned());
        }
        Some((selection, columns))
    })
}

/// The join keys of the view's rows that have one of the values.
async fn referrers(run: &Run<'_>, (view, columns, values): &Step) -> Result<KeyStrings, Failure> {
    let width = run.catalog.views.get(view).map_or(0, |view| view.join_keys.len());
    let mut found = KeyStrings::new();
    // An entity's newest row may have left the history.
    for scope in [ScanScope::Newest, ScanScope::History] {
        let wanted = columns.clone();
        let is_unread = move |column: &str| wanted.iter().all(|name| name != column);
        let rows = (view.as_str(), scope, Timestamp::MIN..Timestamp::MAX);
        let scan = Scan::begin_even_if_incomplete(run.ctx, run.caller, rows, is_unread).await?;
        let Some(positions) = positions(&scan, columns) else {
            break;
        };
        let mut tables = pin!(scan.tables());
        while found.len() < KEYS_MAX {
            let Some(table) = tables.try_next().await? else {
                break;
            };
            for row in 0..table.first().map_or(0, Vec::len) {
                let text = |position: usize| key_text(table.get(position)?.get(row)?);
                let value: Option<Vec<String>> = positions.iter().copied().map(text).collect();
                if value.is_some_and(|value| values.contains(&value)) {
                    found.extend((0..width).map(text).collect::<Option<Vec<String>>>());
                }
            }
        }
    }
    Ok(found)
}

/// The positions of columns in a scan's tables; `None` if the view no longer has one.
fn positions(scan: &Scan, columns: &[String]) -> Option<Vec<usize>> {
    let all = scan.columns();
    let position = |column: &String| all.iter().position(|(name, _)| name == column);
    columns.iter().map(position).collect()
}
