//! Evaluates search conditions on runs, and computes their sort keys.

use std::cmp::Reverse;
use std::ops::ControlFlow;

use super::source::Scope;
use crate::key::Key;
use crate::record::Record;
use crate::state_reader::{Fault, StateReader};
use crate::tracking::{
    Attribute, Column, DatasetField, DatasetInput, MetricValue, Place, Rank, Run, RunPart, Search, Test,
};

/// Matches a group's runs, reading only the parts that the search needs.
pub(super) struct Judge<'a> {
    view: &'a dyn StateReader,
    search: &'a Search,
    parts: Vec<RunPart>,
    needs_datasets: bool,
}

/// The run data loaded for a search.
struct Facts<'a> {
    run: &'a Run,
    parts: &'a [Option<Record>],
    datasets: Vec<DatasetInput>,
}

/// A run's value for a column.
enum Found<'a> {
    Nothing,
    Number(f64),
    Text(&'a str),
    /// One string per dataset.
    Any(Vec<&'a str>),
}

impl<'a> Judge<'a> {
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
    pub(super) fn places(&self, scope: Scope, runs: &[String]) -> Result<Vec<(Place, bool)>, Fault> {
        let parts = || std::iter::once(&RunPart::Head).chain(&self.parts);
        let keys = runs
            .iter()
            .flat_map(|run| parts().map(|part| Key::Run(run.clone(), part.clone())));
        let records = self.view.get_many(&keys.collect::<Vec<_>>())?;
        let mut places = Vec::new();
        for of_run in records.chunks(1 + self.parts.len()) {
            // An index entry can lack its run only when the group is read remotely, page by page.
            let Some((Some(Record::Run(run)), parts)) = of_run.split_first() else {
                continue;
            };
            if (run.kind, run.experiment) != scope {
                continue;
            }
            let datasets = if self.needs_datasets {
                self.datasets(&run.id)?
            } else {
                Vec::new()
            };
            let facts = Facts { run, parts, datasets };
            let mut conditions = self.search.conditions.iter();
            if conditions.all(|condition| passes(&condition.test, &self.value(&condition.column, &facts))) {
                places.push((self.place(&facts), run.deleted_at.is_some()));
            }
        }
        Ok(places)
    }

    fn datasets(&self, run: &str) -> Result<Vec<DatasetInput>, Fault> {
        let mut found = Vec::new();
        let first = RunPart::Dataset(String::new(), String::new());
        self.view.scan(
            &Key::Run(run.to_owned(), first),
            &mut |key, record| match (key, record) {
                (Key::Run(of, RunPart::Dataset(..)), Record::DatasetInput(dataset)) if of == run => {
                    found.push(dataset);
                    ControlFlow::Continue(())
                }
                (_, _) => ControlFlow::Break(()),
            },
        )?;
        Ok(found)
    }

    fn value<'f>(&self, column: &Column, facts: &'f Facts<'_>) -> Found<'f> {
        if let Column::Attribute(attribute) = column {
            return attribute_of(facts.run, *attribute);
        }
        if let Column::Dataset(field) = column {
            return Found::Any(
                facts
                    .datasets
                    .iter()
                    .filter_map(|dataset| text_of(dataset, *field))
                    .collect(),
            );
        }
        let place = part_of(column).and_then(|part| self.parts.binary_search(&part).ok());
        match place.and_then(|place| facts.parts[place].as_ref()) {
            Some(Record::Point(point)) => Found::Number(point.value.get()),
            Some(Record::Text(text)) => Found::Text(text),
            _ => Found::Nothing,
        }
    }

    fn place(&self, facts: &Facts<'_>) -> Place {
        let rank = |(column, descending): (&Column, bool)| match self.value(column, facts) {
            Found::Nothing => Rank::Last,
            Found::Number(number) => Rank::of_number(MetricValue::new(number), descending),
            Found::Text(text) => text_rank(text, descending),
            Found::Any(texts) => texts
                .into_iter()
                .min()
                .map_or(Rank::Last, |text| text_rank(text, descending)),
        };
        let order = self
            .search
            .order
            .iter()
            .map(|order| (&order.column, order.descending));
        Place {
            ranks: order.map(rank).collect(),
            started: Reverse(facts.run.started_at),
            run: facts.run.id.clone(),
        }
    }
}

fn text_rank(text: &str, descending: bool) -> Rank {
    match descending {
        false => Rank::Text(text.to_owned()),
        true => Rank::TextDown(Reverse(text.to_owned())),
    }
}

fn passes(test: &Test, found: &Found<'_>) -> bool {
    match found {
        Found::Nothing => *test == Test::Missing,
        Found::Number(number) => test.takes_number(*number),
        Found::Text(text) => test.takes_text(text),
        Found::Any(texts) if texts.is_empty() => *test == Test::Missing,
        Found::Any(texts) => texts.iter().any(|text| test.takes_text(text)),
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
fn attribute_of(run: &Run, attribute: Attribute) -> Found<'_> {
    let time = |at: crate::id::Timestamp| Found::Number(at.micros() as f64);
    match attribute {
        Attribute::Id => Found::Text(&run.id),
        Attribute::Name => Found::Text(&run.name),
        Attribute::User => Found::Text(&run.user),
        Attribute::Status => Found::Text(run.status.name()),
        Attribute::Source => run.source.as_deref().map_or(Found::Nothing, Found::Text),
        Attribute::ModelType => Found::Text(&run.model_type),
        Attribute::Started => time(run.started_at),
        Attribute::Ended => run.ended_at.map_or(Found::Nothing, time),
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
