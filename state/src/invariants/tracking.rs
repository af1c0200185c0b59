//! Invariants for experiments and runs.

use std::collections::{BTreeMap, BTreeSet};

use crate::invariants::hold;
use crate::key::Key;
use crate::record::Record;
use crate::state_reader::MemoryState;
use crate::tracking::{Experiment, Indexed, Point, Run, RunCounts, RunPart};

/// Every experiment except the default is indexed by name, and no index entry dangles.
pub(super) fn experiments_have_their_names(view: &MemoryState) -> Result<(), String> {
    let (mut named, mut names) = (BTreeMap::new(), BTreeMap::new());
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Experiment(id), Record::Experiment(experiment)) if *id != Experiment::DEFAULT => {
                named.insert(&experiment.name, *id);
            }
            (Key::ExperimentName(name), Record::Number(id)) => drop(names.insert(name, *id)),
            (_, _) => {}
        }
    }
    hold(named == names, || {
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

/// A run's counts match its parts.
pub(super) fn runs_count_their_parts(view: &MemoryState) -> Result<(), String> {
    let mut counted: BTreeMap<&String, RunCounts> = BTreeMap::new();
    for (key, _) in view.entries() {
        let Some((run, count)) = counted_by(key) else {
            continue;
        };
        *count(counted.entry(run).or_default()) += 1;
    }
    for run in runs(view) {
        let counts = counted.get(&run.id).copied().unwrap_or_default();
        hold(counts == run.counts, || {
            format!("{}: {counts:?}, recorded {:?}", run.id, run.counts)
        })?;
    }
    Ok(())
}

type Count = fn(&mut RunCounts) -> &mut u64;

/// The run that a key belongs to, and the counter it contributes to.
fn counted_by(key: &Key) -> Option<(&String, Count)> {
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
pub(super) fn runs_are_found_by_their_parts(view: &MemoryState) -> Result<(), String> {
    let (mut parts, mut index) = (BTreeSet::new(), BTreeSet::new());
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::Run(id, _), Record::Run(run)) => {
                parts.extend(Indexed::of_head(run).map(|indexed| (id, indexed)));
            }
            (Key::Run(id, part), record) => {
                parts.extend(
                    Indexed::of_part(part, record)
                        .into_iter()
                        .map(|indexed| (id, indexed)),
                );
            }
            (Key::RunIndex(_, _, indexed, id), _) => drop(index.insert((id, indexed.clone()))),
            (_, _) => {}
        }
    }
    let differs = parts.symmetric_difference(&index).next();
    hold(differs.is_none(), || {
        format!("{differs:?} is only in one of the index and the runs")
    })
}

/// A run reports the latest point of each metric.
pub(super) fn metrics_show_their_newest_point(view: &MemoryState) -> Result<(), String> {
    let mut newest: BTreeMap<(&String, &String), &Point> = BTreeMap::new();
    let mut shown = BTreeMap::new();
    for (key, record) in view.entries() {
        match (key, record) {
            (Key::RunPoint(run, metric, _), Record::Point(point)) => {
                let newer = newest.entry((run, metric)).or_insert(point);
                if point.age() > newer.age() {
                    *newer = point;
                }
            }
            (Key::Run(run, RunPart::Metric(metric)), Record::Point(point)) => {
                shown.insert((run, metric), point);
            }
            (_, _) => {}
        }
    }
    for run in runs(view) {
        newest
            .iter()
            .filter(|((of, _), _)| *of == &run.id)
            .try_for_each(|(place, point)| {
                hold(shown.get(place) == Some(point), || {
                    format!("{place:?} shows {:?}, not {point:?}", shown.get(place))
                })
            })?;
    }
    Ok(())
}
