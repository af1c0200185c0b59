//! Logs a run's parameters, tags and metric points.

use std::collections::{BTreeMap, BTreeSet};

use crate::key::Key;
use crate::plan::draft::Stop;
use crate::plan::field::{check_label, quoted, within, wrong_state};
use crate::plan::tracking::edit::Edit;
use crate::plan::tracking::{check_length, check_line, check_tag};
use crate::rejection::Rejection;
use crate::tracking::{
    BATCH_MAX, Batch, NAME_CHARS_MAX, NAMES_MAX, PARAM_CHARS_MAX, POINTS_MAX, Point, RunPart,
};

impl Edit<'_, '_> {
    /// Adds a batch atomically.
    pub(super) fn log(&mut self, batch: &Batch) -> Result<(), Stop> {
        let count = batch.params.len() + batch.tags.len() + batch.points.len();
        within(count, BATCH_MAX, "parameters, tags and points in one batch")?;
        self.log_params(&batch.params)?;
        self.log_tags(&batch.tags)?;
        self.log_points(&batch.points)?;
        let counts = self.run.counts;
        within_total(counts.params, NAMES_MAX, "parameters of a run")?;
        within_total(counts.tags, NAMES_MAX, "tags of a run")?;
        within_total(counts.metrics, NAMES_MAX, "metrics of a run")?;
        Ok(within_total(counts.points, POINTS_MAX, "points of a run")?)
    }

    fn log_params(&mut self, params: &[(String, String)]) -> Result<(), Stop> {
        let mut logged: BTreeMap<&String, &String> = BTreeMap::new();
        for (name, value) in params {
            check_line("params", name, NAME_CHARS_MAX)?;
            check_length(&format!("params.{name}"), value, PARAM_CHARS_MAX)?;
            match logged.insert(name, value) {
                Some(other) if other != value => return Err(written_once(name, other, value).into()),
                Some(_) | None => {}
            }
        }
        let keys = logged
            .keys()
            .map(|name| self.key(RunPart::Param((*name).clone())));
        let known: Vec<Option<String>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        for ((name, value), known) in logged.into_iter().zip(known) {
            match known {
                Some(known) if known != *value => return Err(written_once(name, &known, value).into()),
                Some(_) => {}
                None => {
                    self.run.counts.params += 1;
                    self.put(RunPart::Param(name.clone()), None, value.clone());
                }
            }
        }
        Ok(())
    }

    fn log_tags(&mut self, tags: &[(String, String)]) -> Result<(), Stop> {
        tags.iter().try_for_each(|(name, text)| check_tag(name, text))?;
        let logged: BTreeMap<&String, &String> = tags.iter().map(|(name, text)| (name, text)).collect();
        let keys = logged.keys().map(|name| self.key(RunPart::Tag((*name).clone())));
        let known: Vec<Option<String>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        for ((name, text), known) in logged.into_iter().zip(known) {
            if known.as_ref() != Some(text) {
                self.run.counts.tags += u64::from(known.is_none());
                self.put(RunPart::Tag(name.clone()), known, text.clone());
            }
        }
        Ok(())
    }

    fn log_points(&mut self, points: &[Point]) -> Result<(), Stop> {
        let mut logged: BTreeMap<Key, &Point> = BTreeMap::new();
        for point in points {
            check_point(point)?;
            let (run, metric) = (self.run.id.clone(), point.metric.clone());
            let place = Key::RunPoint(run, metric, point.place());
            logged.entry(place).or_insert(point);
        }
        let names: BTreeSet<&String> = points.iter().map(|point| &point.metric).collect();
        let keys = names
            .iter()
            .map(|name| self.key(RunPart::Metric((*name).clone())));
        let shown: Vec<Option<Point>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        let shown: BTreeMap<&String, Option<Point>> = names.into_iter().zip(shown).collect();
        // A point newer than its metric's latest cannot be a duplicate.
        let is_newer = |point: &Point| {
            shown[&point.metric]
                .as_ref()
                .is_none_or(|newest| newest.age() < point.age())
        };
        let doubtful = logged.iter().filter(|(_, point)| !is_newer(point));
        let doubtful: Vec<Key> = doubtful.map(|(place, _)| place.clone()).collect();
        let known: Vec<Option<Point>> = self.draft.get_many(&doubtful)?;
        for (place, _) in doubtful.iter().zip(known).filter(|(_, known)| known.is_some()) {
            logged.remove(place);
        }
        let mut newest: BTreeMap<&String, &Point> = BTreeMap::new();
        for (place, point) in logged {
            self.run.counts.points += 1;
            self.draft.put(place, point.clone());
            let newer = newest.entry(&point.metric).or_insert(point);
            if point.age() > newer.age() {
                *newer = point;
            }
        }
        self.show_newest(&newest, shown);
        Ok(())
    }

    /// Updates each metric's latest point; `shown` holds the current ones.
    fn show_newest<'p>(
        &mut self,
        newest: &BTreeMap<&'p String, &Point>,
        mut shown: BTreeMap<&'p String, Option<Point>>,
    ) {
        for (name, point) in newest {
            let known = shown.remove(name).flatten();
            if known.as_ref().is_none_or(|known| known.age() < point.age()) {
                self.run.counts.metrics += u64::from(known.is_none());
                self.put(RunPart::Metric((*name).clone()), known, (*point).clone());
            }
        }
    }
}

fn check_point(point: &Point) -> Result<(), Rejection> {
    check_line("points.metric", &point.metric, NAME_CHARS_MAX)?;
    if let Some(other) = &point.other {
        check_label("points.other", other)?;
    }
    match &point.dataset {
        Some(dataset) => {
            check_length("points.dataset.name", &dataset.name, PARAM_CHARS_MAX)?;
            check_label("points.dataset.digest", &dataset.digest)
        }
        None => Ok(()),
    }
}

fn written_once(name: &str, known: &str, value: &str) -> Rejection {
    let hint = format!(
        "a parameter is written once; log `{}` under another name",
        quoted(value)
    );
    wrong_state("parameter", name, format!("`{}` already", quoted(known)), hint)
}

/// Rejects more than `limit` parts of a run.
pub(super) fn within_total(count: u64, limit: u64, what: &str) -> Result<(), Rejection> {
    match count <= limit {
        true => Ok(()),
        false => Err(Rejection::Limit {
            what: what.to_owned(),
            limit,
        }),
    }
}
