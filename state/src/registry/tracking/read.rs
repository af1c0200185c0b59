//! Reads runs with their parts from the map of their group.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::{Record, WrongKind};
use crate::registry::tracking::{
    DatasetInput, IndexValue, MetricValue, Point, PointKey, Run, RunKind, RunPart,
};

/// A run with everything but its files and the history of its metrics.
#[derive(Debug, Clone, PartialEq)]
pub struct RunContent {
    /// Its metadata.
    pub run: Run,
    pub params: BTreeMap<String, String>,
    pub tags: BTreeMap<String, String>,
    /// The newest point of each metric, by name.
    pub metrics: Vec<Point>,
    pub datasets: Vec<DatasetInput>,
    /// Input model ids.
    pub input_models: Vec<String>,
    /// Output model ids, each with its step.
    pub output_models: Vec<(String, i64)>,
}

impl RunContent {
    /// A run without parts.
    const fn new(run: Run) -> Self {
        Self {
            run,
            params: BTreeMap::new(),
            tags: BTreeMap::new(),
            metrics: Vec::new(),
            datasets: Vec::new(),
            input_models: Vec::new(),
            output_models: Vec::new(),
        }
    }

    fn add_part(&mut self, part: RunPart, record: Record) -> Result<(), WrongKind> {
        match part {
            RunPart::Head => {}
            RunPart::Param(name) => drop(self.params.insert(name, record.try_into()?)),
            RunPart::Tag(name) => drop(self.tags.insert(name, record.try_into()?)),
            RunPart::Metric(_) => self.metrics.push(record.try_into()?),
            RunPart::Dataset(..) => self.datasets.push(record.try_into()?),
            RunPart::ModelInput(model) => self.input_models.push(model),
            RunPart::ModelOutput(model) => self.output_models.push((model, record.try_into()?)),
        }
        Ok(())
    }
}

/// A run with its parts; `None` if there is none with this id.
pub fn content(view: &dyn StateReader, id: &str) -> Result<Option<RunContent>, Fault> {
    let mut found: Option<Result<RunContent, WrongKind>> = None;
    view.scan(&Key::Run(id.to_owned(), RunPart::Head), &mut |key, record| {
        let Key::Run(run_id, part) = key else {
            return ControlFlow::Break(());
        };
        if run_id != id {
            return ControlFlow::Break(());
        }
        found = match (found.take(), part) {
            (None, _) => Some(record.try_into().map(RunContent::new)),
            (Some(Ok(mut content)), part) => Some(content.add_part(part, record).map(|()| content)),
            (Some(Err(error)), _) => Some(Err(error)),
        };
        ControlFlow::Continue(())
    })?;
    found.transpose().map_err(|error| Fault(Box::new(error)))
}

/// Up to `limit` points of a metric after the cursor `after`, ordered by time, step and value.
pub fn history(
    view: &dyn StateReader,
    run: &str,
    metric: &str,
    after: Option<PointKey>,
    limit: usize,
) -> Result<Vec<Point>, Fault> {
    let first = after.unwrap_or((Timestamp::MIN, i64::MIN, MetricValue::MIN));
    let mut found = Vec::new();
    let from = Key::RunPoint(run.to_owned(), metric.to_owned(), first);
    view.scan(&from, &mut |key, record| match (key, record) {
        (Key::RunPoint(run_id, name, position), Record::Point(point))
            if run_id == run && name == metric && found.len() < limit =>
        {
            if after != Some(position) {
                found.push(point);
            }
            ControlFlow::Continue(())
        }
        (_, _) => ControlFlow::Break(()),
    })?;
    Ok(found)
}

/// A run's file or directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileEntry {
    /// Its path from the run's artifact root.
    pub path: String,
    /// The size of a file in bytes; `None` for a directory.
    pub bytes: Option<u64>,
}

/// Lists the direct children of a run's directory, by path; an empty `directory` is the root.
pub fn files(view: &dyn StateReader, run: &str, directory: &str) -> Result<Vec<FileEntry>, Fault> {
    let start = match directory {
        "" => String::new(),
        directory => format!("{directory}/"),
    };
    let mut found: Vec<FileEntry> = Vec::new();
    let from = Key::RunFile(run.to_owned(), start.clone());
    view.scan(&from, &mut |key, record| {
        let (Key::RunFile(run_id, path), Record::RunFile(file)) = (key, record) else {
            return ControlFlow::Break(());
        };
        if run_id != run {
            return ControlFlow::Break(());
        }
        let Some(name) = path.strip_prefix(&start) else {
            return ControlFlow::Break(());
        };
        let entry = match name.split_once('/') {
            Some((inner, _)) => FileEntry {
                path: format!("{start}{inner}"),
                bytes: None,
            },
            None => FileEntry {
                bytes: Some(file.content.bytes),
                path,
            },
        };
        if found.last() != Some(&entry) {
            found.push(entry);
        }
        ControlFlow::Continue(())
    })?;
    Ok(found)
}

/// The experiments that have runs of one kind in this group, by number.
pub fn experiments_with_runs(view: &dyn StateReader, kind: RunKind) -> Result<Vec<u64>, Fault> {
    let mut found: Vec<u64> = Vec::new();
    loop {
        // One seek per experiment, however many runs it has.
        let next = found.last().map_or(0, |last| last + 1);
        let count = found.len();
        let from = Key::RunIndex(
            kind,
            next,
            IndexValue::Started(Reverse(Timestamp::MAX)),
            String::new(),
        );
        view.scan(&from, &mut |key, _| {
            if let Key::RunIndex(key_kind, experiment, ..) = key
                && key_kind == kind
            {
                found.push(experiment);
            }
            ControlFlow::Break(())
        })?;
        if found.len() == count {
            return Ok(found);
        }
    }
}
