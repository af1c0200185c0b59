//! Evaluates search conditions on runs, and computes their sort keys.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use super::source::Scope;
use crate::{Attribute, Column, DatasetField, Rank, RunSortKey, Search, ValuePredicate};
use covey_state::key::Key;
use covey_state::machine::state_reader::{Fault, StateReader};
use covey_state::record::Record;
use covey_state::registry::tracking::{DatasetInput, MetricValue, Run, RunPart};

/// Matches a group's runs, reading only the parts that the search needs.
pub(super) struct RunMatcher<'a> {
    view: &'a dyn StateReader,
    search: &'a Search,
    parts: Vec<RunPart>,
    needs_datasets: bool,
}

/// The run data loaded for a search.
struct LoadedRun<'a> {
    run: &'a Run,
    parts: &'a [Option<Record>],
    datasets: Vec<DatasetInput>,
}

/// A run's value for a column.
enum ColumnValue<'a> {
    Missing,
    Number(f64),
    Text(&'a str),
    /// One string per dataset.
    Any(Vec<&'a str>),
}

impl<'a> RunMatcher<'a> {
    pub(super) fn new(view: &'a dyn StateReader, search: &'a Search) -> Self {
        let tested = search.conditions.iter().map(|condition| &condition.column);
        let columns = || {
            tested
                .clone()
                .chain(search.order.iter().map(|order| &order.column))
        };
        let mut parts: Vec<RunPart> = columns().filter_map(part_of).collect();
        parts.sort_unstable();
        parts.dedup();
        Self {
            view,
            search,
            parts,
            needs_datasets: columns().any(|column| matches!(column, Column::Dataset(_))),
        }
    }

    /// The sort keys of the runs that are in scope and match all conditions, each with whether it is deleted.
    pub(super) fn matching_keys(
        &self,
        scope: Scope,
        runs: &[String],
    ) -> Result<Vec<(RunSortKey, bool)>, Fault> {
        let parts = || std::iter::once(&RunPart::Head).chain(&self.parts);
        let keys = runs
            .iter()
            .flat_map(|run| parts().map(|part| Key::Run(run.clone(), part.clone())));
        let records = self.view.get_many(&keys.collect::<Vec<_>>())?;
        let mut matches = Vec::new();
        for run_records in records.chunks(1 + self.parts.len()) {
            // An index entry can lack its run only when the group is read remotely, page by page.
            let Some((Some(Record::Run(run)), parts)) = run_records.split_first() else {
                continue;
            };
            if (run.kind, run.experiment) != scope {
                continue;
            }
            let datasets = if self.needs_datasets { self.datasets(&run.id)? } else { Vec::new() };
            let loaded = LoadedRun { run, parts, datasets };
            let mut conditions = self.search.conditions.iter();
            if conditions.all(|condition| passes(&condition.test, &self.value(&condition.column, &loaded))) {
                matches.push((self.sort_key(&loaded), run.deleted_at.is_some()));
            }
        }
        Ok(matches)
    }

    fn datasets(&self, run: &str) -> Result<Vec<DatasetInput>, Fault> {
        let mut found = Vec::new();
        let first = RunPart::Dataset(String::new(), String::new());
        self.view.scan(
            &Key::Run(run.to_owned(), first),
            &mut |key, record| match (key, record) {
                (Key::Run(run_id, RunPart::Dataset(..)), Record::DatasetInput(dataset)) if run_id == run => {
                    found.push(dataset);
                    ControlFlow::Continue(())
                }
                (_, _) => ControlFlow::Break(()),
            },
        )?;
        Ok(found)
    }

    fn value<'f>(&self, column: &Column, loaded: &'f LoadedRun<'_>) -> ColumnValue<'f> {
        if let Column::Attribute(attribute) = column {
            return attribute_of(loaded.run, *attribute);
        }
        if let Column::Dataset(field) = column {
            return ColumnValue::Any(
                loaded
                    .datasets
                    .iter()
                    .filter_map(|dataset| text_of(dataset, *field))
                    .collect(),
            );
        }
        let index = part_of(column).and_then(|part| self.parts.binary_search(&part).ok());
        match index.and_then(|index| loaded.parts[index].as_ref()) {
            Some(Record::Point(point)) => ColumnValue::Number(point.value.get()),
            Some(Record::Text(text)) => ColumnValue::Text(text),
            _ => ColumnValue::Missing,
        }
    }

    fn sort_key(&self, loaded: &LoadedRun<'_>) -> RunSortKey {
        let rank = |(column, descending): (&Column, bool)| match self.value(column, loaded) {
            ColumnValue::Missing => Rank::Last,
            ColumnValue::Number(number) => Rank::of_number(MetricValue::new(number), descending),
            ColumnValue::Text(text) => text_rank(text, descending),
            ColumnValue::Any(strings) => strings
                .into_iter()
                .min()
                .map_or(Rank::Last, |text| text_rank(text, descending)),
        };
        let order = self
            .search
            .order
            .iter()
            .map(|order| (&order.column, order.descending));
        RunSortKey {
            ranks: order.map(rank).collect(),
            started: Reverse(loaded.run.started_at),
            run: loaded.run.id.clone(),
        }
    }
}

fn text_rank(text: &str, descending: bool) -> Rank {
    if descending {
        Rank::TextDown(Reverse(text.to_owned()))
    } else {
        Rank::Text(text.to_owned())
    }
}

fn passes(predicate: &ValuePredicate, found: &ColumnValue<'_>) -> bool {
    match found {
        ColumnValue::Missing => *predicate == ValuePredicate::Missing,
        ColumnValue::Number(number) => predicate.matches_number(*number),
        ColumnValue::Text(text) => predicate.matches_string(text),
        ColumnValue::Any(strings) if strings.is_empty() => *predicate == ValuePredicate::Missing,
        ColumnValue::Any(strings) => strings.iter().any(|text| predicate.matches_string(text)),
    }
}

/// The part of a run that stores a column, if it is neither its head nor its datasets.
fn part_of(column: &Column) -> Option<RunPart> {
    match column {
        Column::Metric(name) => Some(RunPart::Metric(name.clone())),
        Column::Param(name) => Some(RunPart::Param(name.clone())),
        Column::Tag(name) => Some(RunPart::Tag(name.clone())),
        Column::Attribute(_) | Column::Dataset(_) => None,
    }
}

#[allow(
    clippy::cast_precision_loss,
    reason = "microseconds are exact until the year 2255"
)]
fn attribute_of(run: &Run, attribute: Attribute) -> ColumnValue<'_> {
    let time = |at: covey_state::id::Timestamp| ColumnValue::Number(at.micros() as f64);
    match attribute {
        Attribute::Id => ColumnValue::Text(&run.id),
        Attribute::Name => ColumnValue::Text(&run.name),
        Attribute::User => ColumnValue::Text(&run.user),
        Attribute::Status => ColumnValue::Text(run.status.name()),
        Attribute::Source => run
            .source
            .as_deref()
            .map_or(ColumnValue::Missing, ColumnValue::Text),
        Attribute::ModelType => ColumnValue::Text(&run.model_type),
        Attribute::Started => time(run.started_at),
        Attribute::Ended => run.ended_at.map_or(ColumnValue::Missing, time),
        Attribute::Created => time(run.created_at),
        Attribute::Updated => time(run.updated_at),
    }
}

fn text_of(dataset: &DatasetInput, field: DatasetField) -> Option<&str> {
    match field {
        DatasetField::Name => Some(&dataset.name),
        DatasetField::Digest => Some(&dataset.digest),
        DatasetField::Context => dataset.tags.get(DatasetInput::CONTEXT).map(String::as_str),
    }
}
