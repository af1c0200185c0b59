//! Invariants for experiments and runs.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Key;
use covey_state::machine::state_reader::MemoryState;
use covey_state::record::Record;
use covey_state::registry::tracking::{Experiment, IndexValue, Point, Run, RunCounts, RunPart};

use crate::invariants::ensure;

/// Every experiment except the default is indexed by name, and no index entry dangles.
pub(super) fn experiments_are_indexed_by_name(view: &MemoryState) -> Result<(), String> {
    let mut named = BTreeMap::new();
    let mut names = BTreeMap::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Experiment(id), Record::Experiment(experiment)) if *id != Experiment::DEFAULT => {
                named.insert(&experiment.name, *id);
            }
            (Key::ExperimentName(name), Record::Number(id)) => drop(names.insert(name, *id)),
            (_, _) => {}
        }
    }
    ensure(named == names, || {
        format!("experiments {named:?}, names {names:?}")
    })
}

/// The active runs. Deleted runs may already be missing parts.
fn runs(view: &MemoryState) -> impl Iterator<Item = &Run> {
    let runs = view.entries().filter_map(|(_, record)| match record {
        Record::Run(run) => Some(&**run),
        _ => None,
    });
    runs.filter(|run| run.deleted_at.is_none())
}

pub(super) fn run_counts_match_parts(view: &MemoryState) -> Result<(), String> {
    let mut counted: BTreeMap<&String, RunCounts> = BTreeMap::new();
    for (key, _) in view.entries() {
        let Some((run, count)) = counter_for(key) else {
            continue;
        };
        *count(counted.entry(run).or_default()) += 1;
    }
    for run in runs(view) {
        let counts = counted.get(&run.id).copied().unwrap_or_default();
        ensure(counts == run.counts, || {
            format!("{}: {counts:?}, recorded {:?}", run.id, run.counts)
        })?;
    }
    Ok(())
}

type Count = fn(&mut RunCounts) -> &mut u64;

/// The run that a key belongs to, and the counter it contributes to.
fn counter_for(key: &Key) -> Option<(&String, Count)> {
    match key {
        Key::RunFile(run, _) => Some((run, |counts| &mut counts.files)),
        Key::RunPoint(run, ..) => Some((run, |counts| &mut counts.points)),
        Key::Run(run, part) => match part {
            RunPart::Head => None,
            RunPart::Param(_) => Some((run, |counts| &mut counts.params)),
            RunPart::Tag(_) => Some((run, |counts| &mut counts.tags)),
            RunPart::Metric(_) => Some((run, |counts| &mut counts.metrics)),
            RunPart::Dataset(..) | RunPart::ModelInput(_) | RunPart::ModelOutput(_) => {
                Some((run, |counts| &mut counts.links))
            }
        },
        _ => None,
    }
}

/// The search index matches the runs' parts exactly.
pub(super) fn run_index_matches_parts(view: &MemoryState) -> Result<(), String> {
    let mut parts = BTreeSet::new();
    let mut index = BTreeSet::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Run(id, _), Record::Run(run)) => {
                parts.extend(IndexValue::of_head(run).map(|indexed| (id, indexed)));
            }
            (Key::Run(id, part), record) => {
                parts.extend(
                    IndexValue::of_part(part, record)
                        .into_iter()
                        .map(|indexed| (id, indexed)),
                );
            }
            (Key::RunIndex(_, _, indexed, id), _) => drop(index.insert((id, indexed.clone()))),
            (_, _) => {}
        }
    }
    let difference = parts.symmetric_difference(&index).next();
    ensure(difference.is_none(), || {
        format!("{difference:?} is only in one of the index and the runs")
    })
}

/// A run reports the latest point of each metric.
pub(super) fn metrics_show_their_newest_point(view: &MemoryState) -> Result<(), String> {
    let mut newest: BTreeMap<(&String, &String), &Point> = BTreeMap::new();
    let mut reported = BTreeMap::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::RunPoint(run, metric, _), Record::Point(point)) => {
                let newer = newest.entry((run, metric)).or_insert(point);
                if point.recency() > newer.recency() {
                    *newer = point;
                }
            }
            (Key::Run(run, RunPart::Metric(metric)), Record::Point(point)) => {
                reported.insert((run, metric), point);
            }
            (_, _) => {}
        }
    }
    for run in runs(view) {
        newest
            .iter()
            .filter(|((run_id, _), _)| *run_id == &run.id)
            .try_for_each(|(metric_key, point)| {
                ensure(reported.get(metric_key) == Some(point), || {
                    format!(
                        "{metric_key:?} shows {:?}, not {point:?}",
                        reported.get(metric_key)
                    )
                })
            })?;
    }
    Ok(())
}
