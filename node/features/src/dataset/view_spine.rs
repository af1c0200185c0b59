//! Examples from the history of a view, sorted by time and then by entity.
//!
//! A row without a time or without a label cannot be used for training, so it is skipped. All examples stay in memory until
//! the last one is returned, because they must be sorted.

use std::{mem, vec};

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Lease;
use covey_runtime::rows::{TableRows, quoted};
use covey_runtime::service_plan::ServicePlan;
use covey_state::catalog::InstalledView;
use covey_state::dataset::{DatasetSpec, Spine};
use covey_state::{DataType, GroupId, Timestamp, Value};
use futures::future::try_join_all;

use super::BuildInputs;
use super::assembly::BUILDING;
use super::examples::{ExampleColumn, Examples};
use crate::group::{self, SpinePage, SpineRow};
use crate::push::EVENT_TIME;

/// A row is temporarily in memory twice: as it was read, and in the columns.
const COPIES: u64 = 2;

/// The remaining examples.
pub(super) struct ViewSpine {
    names: Vec<String>,
    columns: Vec<vec::IntoIter<Value>>,
    at: vec::IntoIter<Timestamp>,
    keys: Vec<ExampleColumn>,
    timestamp: String,
    label: Option<ExampleColumn>,
    skipped_ties: u64,
    _memory: Lease,
}

impl ViewSpine {
    /// A warning if rows were skipped.
    pub(super) fn warning(&self) -> Option<String> {
        (self.skipped_ties > 0).then(|| format!("{} spine rows are not examples, because a later row has the same entity and event time. If they are separate events rather \
                 than corrections, set `keep_ties` in the spine", self.skipped_ties))
    }

    /// The number of remaining examples.
    pub(super) fn rows(&self) -> usize {
        self.at.len()
    }

    /// The next examples.
    pub(super) fn next(&mut self, rows: usize) -> Result<Examples, Failure> {
        let columns = self.columns.iter_mut();
        let columns = columns.map(|column| column.by_ref().take(rows).collect::<Vec<Value>>());
        Ok(Examples {
            table: TableRows::new("spine", self.names.clone(), columns.collect())?,
            at: self.at.by_ref().take(rows).collect(),
            keys: self.keys.clone(),
            timestamp: self.timestamp.clone(),
            label: self.label.clone(),
            features: None,
        })
    }
}

/// Reads all examples up to the fixed log indexes.
pub(super) async fn read(
    ctx: &Context,
    caller: &Caller,
    spec: &DatasetSpec,
    fixed: &BuildInputs,
) -> Result<ViewSpine, Failure> {
    let Spine::View {
        view: name,
        timestamp,
        from,
        until,
    } = &spec.spine
    else {
        return Err(Failure::internal("reading a spine", "the spine is not a view"));
    };
    let view = fixed
        .schemas
        .get(name)
        .ok_or_else(|| Failure::not_found("view", name))?;
    let columns = required_columns(view, &fixed.plan, spec.label.as_deref())?;
    let first = SpinePage {
        view: view.id,
        timestamp: timestamp
            .as_ref()
            .map(|name| time_column(view, name))
            .transpose()?,
        from: *from,
        until: *until,
        columns: columns.clone(),
        after: None,
        keep_ties: spec.keep_ties,
    };
    let in_span = |(group, _): &(&GroupId, &u64)| view.span.contains(**group);
    let groups = fixed.log_indexes.iter().filter(in_span);
    let memory = ctx.memory.requests.reserve(caller.holder(), BUILDING, 0)?;
    let read = try_join_all(
        groups.map(|(group, index)| read_group(ctx, caller, (*group, *index), first.clone(), &memory)),
    );
    let (rows, skipped): (Vec<_>, Vec<u64>) = read.await?.into_iter().unzip();
    let mut rows: Vec<SpineRow> = rows.into_iter().flatten().collect();
    if let Some(label) = &spec.label {
        keep_labelled(&mut rows, view, &columns, label);
    }
    rows.sort_by(|a, b| (a.at, &a.entity, a.event_time).cmp(&(b.at, &b.entity, b.event_time)));
    Ok(ViewSpine {
        skipped_ties: skipped.iter().sum(),
        ..examples((view, spec), &columns, rows, memory)?
    })
}

/// The positions of the columns with the service's inputs and the label.
fn required_columns(
    view: &InstalledView,
    plan: &ServicePlan,
    label: Option<&str>,
) -> Result<Vec<usize>, Failure> {
    let mut columns = Vec::new();
    for name in plan.inputs().into_iter().chain(label) {
        if name == EVENT_TIME || view.join_keys.iter().any(|key| key.name == name) {
            continue;
        }
        let position = view.stored().column_position(name).ok_or_else(|| {
            let known: Vec<&str> = view
                .definition
                .columns
                .iter()
                .map(|column| column.name.as_str())
                .collect();
            let (view, known) = (&view.definition.name, quoted(&known));
            let reason = format!(
                "view `{view}` has no column `{name}`, which the service or the label needs; known: {known}"
            );
            Failure::invalid("spine.view", reason)
        })?;
        if !columns.contains(&position) {
            columns.push(position);
        }
    }
    Ok(columns)
}

fn time_column(view: &InstalledView, name: &str) -> Result<usize, Failure> {
    let known = &view.stored().columns;
    let is_match = |column: &covey_state::catalog::Column| {
        column.name == name && !column.is_dropped() && column.data_type == DataType::Timestamp
    };
    known.iter().position(is_match).ok_or_else(|| {
        let reason = format!("view `{}` has no timestamp column `{name}`", view.definition.name);
        Failure::invalid("spine.view.timestamp", reason)
    })
}

/// Reads the pages of one group sequentially. Also returns the number of skipped ties.
async fn read_group(
    ctx: &Context,
    caller: &Caller,
    (group, index): (GroupId, u64),
    mut page: SpinePage,
    memory: &Lease,
) -> Result<(Vec<SpineRow>, u64), Failure> {
    let (mut rows, mut skipped_ties) = (Vec::new(), 0);
    loop {
        // Memory for a page from another node is released after the page has been read.
        let step = &caller.attempt();
        let found = group::read_history(ctx, step, (group, index), page.clone()).await?;
        skipped_ties += found.skipped_ties;
        let bytes: usize = found.rows.iter().map(SpineRow::bytes).sum();
        memory.grow(BUILDING, COPIES * bytes as u64)?;
        rows.extend(found.rows);
        match found.next {
            None => return Ok((rows, skipped_ties)),
            after => page.after = after,
        }
    }
}

fn keep_labelled(rows: &mut Vec<SpineRow>, view: &InstalledView, columns: &[usize], label: &str) {
    let position = view.stored().column_position(label);
    if let Some(slot) = columns.iter().position(|column| Some(*column) == position) {
        rows.retain(|row| !row.values[slot].is_null());
    }
}

/// Converts rows to columns: join keys, then the requested columns, then the event time.
fn examples(
    (view, spec): (&InstalledView, &DatasetSpec),
    positions: &[usize],
    mut rows: Vec<SpineRow>,
    memory: Lease,
) -> Result<ViewSpine, Failure> {
    let keys: Vec<ExampleColumn> = view
        .join_keys
        .iter()
        .map(|key| ExampleColumn {
            name: key.name.clone(),
            data_type: key.data_type,
        })
        .collect();
    let mut names: Vec<String> = keys.iter().map(|key| key.name.clone()).collect();
    let part = |row: &SpineRow, position: usize| row.entity.0.get(position).map_or(Value::Null, Value::from);
    let mut columns: Vec<Vec<Value>> = (0..keys.len())
        .map(|position| rows.iter().map(|row| part(row, position)).collect())
        .collect();
    for (slot, position) in positions.iter().enumerate() {
        let column = &view.stored().columns[*position];
        names.push(column.name.clone());
        columns.push(
            rows.iter_mut()
                .map(|row| mem::replace(&mut row.values[slot], Value::Null).read_as(column.data_type))
                .collect(),
        );
    }
    if !names.iter().any(|name| name == EVENT_TIME) {
        names.push(EVENT_TIME.to_owned());
        columns.push(rows.iter().map(|row| Value::Timestamp(row.event_time)).collect());
    }
    let at: Vec<Timestamp> = rows.iter().map(|row| row.at).collect();
    let Spine::View { timestamp, .. } = &spec.spine else {
        return Err(Failure::internal("reading a spine", "the spine is not a view"));
    };
    let label = spec
        .label
        .as_ref()
        .map(|name| label_column(view, name))
        .transpose()?;
    let timestamp = timestamp.clone().unwrap_or_else(|| EVENT_TIME.to_owned());
    Ok(ViewSpine {
        names,
        columns: columns.into_iter().map(Vec::into_iter).collect(),
        at: at.into_iter(),
        keys,
        timestamp,
        label,
        skipped_ties: 0,
        _memory: memory,
    })
}

fn label_column(view: &InstalledView, name: &str) -> Result<ExampleColumn, Failure> {
    let column = view.definition.columns.iter().find(|column| column.name == name);
    let column = column.ok_or_else(|| {
        Failure::invalid(
            "label",
            format!("view `{}` has no column `{name}`", view.definition.name),
        )
    })?;
    Ok(ExampleColumn {
        name: name.to_owned(),
        data_type: column.data_type,
    })
}
