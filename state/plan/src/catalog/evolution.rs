//! Derives the storage schema of a changed view. See [`covey_state::catalog::evolution`].

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::backfill::BackfillProgress;
use covey_state::catalog::evolution::StorageSchema;
use covey_state::catalog::window::Aggregate;
use covey_state::catalog::{Column, FeatureView, InstalledView};
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{check_limit, ensure, invalid};
use covey_state::rows::tile::Layout;
use covey_state::value::DataType;

/// Maximum number of stored columns, and of stored aggregates, including dropped ones.
const STORED_MAX: usize = 2_000;

/// The declaration with [`covey_state::catalog::window::condition::Condition::rounded`] set for the columns that hold float32 values.
///
/// An aggregate that was stored without it is a different aggregate, so it keeps its tiles and the revisions that pin it.
pub(super) fn round_constants(previous: Option<&InstalledView>, declared: &FeatureView) -> FeatureView {
    // `evolve` rejects columns that cannot be matched.
    let positions = previous.and_then(|view| {
        let cleared = view.storage.as_ref().map(|it| it.cleared_columns.clone());
        match_columns(view.stored(), &cleared.unwrap_or_default(), declared).ok()
    });
    let holds_float32 = |index: usize| {
        let stored = previous.zip(positions.as_ref().and_then(|positions| positions[index]));
        declared.columns[index].data_type == DataType::Float32
            || stored.is_some_and(|(view, position)| view.holds_float32(position))
    };
    let mut resolved = declared.clone();
    for condition in resolved.aggregates.iter_mut().flat_map(|it| &mut it.conditions) {
        let is_float32 = declared
            .column_position(&condition.column)
            .is_some_and(holds_float32);
        condition.rounded = if is_float32 { condition.constant.inexact_float32() } else { None };
    }
    resolved
}

/// The declaration with [`Aggregate::dimension`] set.
pub(super) fn with_dimensions(declared: &FeatureView) -> FeatureView {
    let mut resolved = declared.clone();
    for aggregate in &mut resolved.aggregates {
        let column = declared.columns.iter().find(|it| it.name == aggregate.column);
        aggregate.dimension = column.map_or(0, |it| aggregate.function.summed_dimension(it.data_type));
    }
    resolved
}

/// The storage schema that `previous` has once it is declared as `next`.
pub(super) fn evolve(previous: &InstalledView, next: &FeatureView) -> Result<StorageSchema, Rejection> {
    let before = previous.stored();
    ensure(before.entity == next.entity, "entity", || {
        format!(
            "the view is about `{}`, which cannot change to `{}`",
            before.entity, next.entity
        )
    })?;
    let mut storage = previous
        .storage
        .as_deref()
        .cloned()
        .unwrap_or_else(|| StorageSchema {
            definition: before.clone(),
            narrow_types: BTreeMap::new(),

            former_features: BTreeMap::new(),
            backfill: None,
            cleared_columns: BTreeSet::new(),
            cleared_in: None,
        });
    let columns = place_columns(&mut storage, next)?;
    let earlier: Vec<Aggregate> = before
        .aggregates
        .iter()
        .map(|it| renamed(it, before, &columns))
        .collect();
    let mut stored = FeatureView {
        columns,
        aggregates: Vec::new(),
        ..next.clone()
    };
    ensure(
        before.event_positions() == stored.event_positions(),
        "event_key",
        || "what makes an event one event cannot change: declare a new view for it".to_owned(),
    )?;
    super::computed::evolve(before, &mut stored, &previous.join_keys)?;
    super::joined::evolve(before, &mut stored, &previous.join_keys)?;
    for aggregate in earlier {
        if needs_new_tiles(&stored, &aggregate) {
            stored.aggregates.push(aggregate);
        }
    }
    storage.backfill = backfill(storage.backfill.take(), &stored, next);
    stored.aggregates.extend_from_slice(&next.aggregates);
    check_limit(
        stored.columns.len(),
        STORED_MAX,
        "current and dropped columns of a view",
    )?;
    check_limit(
        stored.aggregates.len(),
        STORED_MAX,
        "current and dropped aggregates of a view",
    )?;
    for feature in previous.definition.feature_names() {
        let exposed = exposed_positions(&previous.definition, before, &feature);
        if exposed != exposed_positions(next, &stored, &feature) {
            storage
                .former_features
                .entry(feature)
                .or_default()
                .extend(exposed);
        }
    }
    storage.definition = stored;
    Ok(storage)
}

/// The backfill that `next` needs in addition to the tiles of `stored`, including any unfinished one.
fn backfill(
    running: Option<BackfillProgress>,
    stored: &FeatureView,
    next: &FeatureView,
) -> Option<BackfillProgress> {
    let is_running = |name: &String| {
        running
            .as_ref()
            .is_some_and(|running| running.features.contains(name))
    };
    let pending = next
        .aggregates
        .iter()
        .filter(|it| is_running(&it.name()) || needs_new_tiles(stored, it));
    let features: Vec<String> = pending.map(Aggregate::name).collect();
    (running.is_some() || !features.is_empty()).then_some(BackfillProgress {
        features,
        rows: 0,
        groups: 0,
    })
}

/// Returns the new stored columns, and records which ones are widened.
fn place_columns(storage: &mut StorageSchema, next: &FeatureView) -> Result<Vec<Column>, Rejection> {
    let before = &storage.definition;
    let dropped = |(position, column): (usize, &Column)| Column {
        name: column.dropped_name(position),
        nullable: true,
        rules: Vec::new(),
        ..column.clone()
    };
    let mut columns: Vec<Column> = before.columns.iter().enumerate().map(dropped).collect();
    let positions = match_columns(before, &storage.cleared_columns, next)?;
    for (index, (column, position)) in next.columns.iter().zip(positions).enumerate() {
        let Some(position) = position else {
            columns.push(column.clone());
            continue;
        };
        let earlier = &before.columns[position];
        let name = &column.name;
        let from = earlier.data_type;
        let to = column.data_type;
        ensure(
            can_become(from, to),
            &format!("columns[{index}].data_type"),
            || {
                format!(
                    "`{name}` is {from} and cannot become {to}; widen int32 to int64 or float32 to float64, or add a new column"
                )
            },
        )?;
        if from != to {
            storage.narrow_types.insert(position, from);
        }

        columns[position] = column.clone();
    }
    Ok(columns)
}

/// The stored position of each declared column; `None` for a new one. A cleared column never returns.
fn match_columns(
    before: &FeatureView,
    cleared: &BTreeSet<usize>,
    next: &FeatureView,
) -> Result<Vec<Option<usize>>, Rejection> {
    let mut positions = vec![None; next.columns.len()];
    for (index, column) in next.columns.iter().enumerate() {
        let Some(from) = &column.renamed_from else {
            continue;
        };
        let same_name = before.column_position(&column.name);
        let is_done = same_name.is_some_and(|it| before.columns[it].renamed_from == column.renamed_from);
        let reason = match (before.column_position(from), same_name) {
            _ if is_done => continue,
            (None, _) if before.columns.iter().any(|it| it.last_name() == column.name) => continue,
            (None, _) => format!("view `{}` has no column `{from}`", next.name),
            (Some(_), Some(_)) => format!("`{from}` cannot be renamed to `{}`, which exists", column.name),
            (source, None) if positions.contains(&source) => format!("`{from}` is renamed twice"),
            (source, None) => {
                positions[index] = source;
                continue;
            }
        };
        return Err(invalid(format!("columns[{index}].renamed_from"), reason));
    }
    // The last two rules make an earlier declaration undo a rename or a drop.
    let rules: [fn(&Column, &Column) -> bool; 3] = [
        |stored, column| stored.name == column.name,
        |stored, column| stored.renamed_from.as_ref() == Some(&column.name) && !stored.is_dropped(),
        |stored, column| stored.last_name() == column.name && can_become(stored.data_type, column.data_type),
    ];
    for is_match in rules {
        for (index, column) in next.columns.iter().enumerate() {
            let is_free_match = |it: &usize| {
                is_match(&before.columns[*it], column)
                    && !cleared.contains(it)
                    && !positions.contains(&Some(*it))
            };
            positions[index] = positions[index].or_else(|| (0..before.columns.len()).rfind(is_free_match));
        }
    }
    Ok(positions)
}

fn can_become(from: DataType, to: DataType) -> bool {
    from == to
        || matches!(
            (from, to),
            (DataType::Int32, DataType::Int64) | (DataType::Float32, DataType::Float64)
        )
}

/// An aggregate of `before`, with the names that its columns have in `columns`.
fn renamed(aggregate: &Aggregate, before: &FeatureView, columns: &[Column]) -> Aggregate {
    let mut aggregate = aggregate.clone();
    let filters = aggregate
        .conditions
        .iter_mut()
        .map(|condition| &mut condition.column);
    for name in filters.chain([&mut aggregate.column]) {
        if let Some(position) = before.column_position(name) {
            name.clone_from(&columns[position].name);
        }
    }
    aggregate
}

/// Whether an aggregate needs a tile width or a tile part that the view does not maintain.
fn needs_new_tiles(view: &FeatureView, aggregate: &Aggregate) -> bool {
    !view.hops().contains(&aggregate.hop()) || Layout::of(view).retain([aggregate]).is_empty()
}

fn exposed_positions(declared: &FeatureView, stored: &FeatureView, feature: &str) -> BTreeSet<usize> {
    let columns = declared.exposed_columns(feature);
    columns
        .filter_map(|column| stored.column_position(&column.name))
        .collect()
}
