//! Logs a run's parameters, tags and metric points.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Key;
use covey_state::machine::rejection::Rejection;
use covey_state::machine::validation::{abbreviate, check_label, check_limit, wrong_state};
use covey_state::registry::tracking::{
    BATCH_MAX, Batch, NAME_CHARS_MAX, NAMES_MAX, PARAM_CHARS_MAX, POINTS_MAX, Point, RunPart,
};

use crate::draft::PlanError;
use crate::registry::tracking::edit::RunEditor;
use crate::registry::tracking::{check_length, check_line, check_tag};

impl RunEditor<'_, '_> {
    /// Adds a batch atomically.
    pub(super) fn log(&mut self, batch: &Batch) -> Result<(), PlanError> {
        let count = batch.params.len() + batch.tags.len() + batch.points.len();
        check_limit(count, BATCH_MAX, "parameters, tags and points in one batch")?;
        self.log_params(&batch.params)?;
        self.log_tags(&batch.tags)?;
        self.log_points(&batch.points)?;
        let counts = self.run.counts;
        check_total(counts.params, NAMES_MAX, "parameters of a run")?;
        check_total(counts.tags, NAMES_MAX, "tags of a run")?;
        check_total(counts.metrics, NAMES_MAX, "metrics of a run")?;
        Ok(check_total(counts.points, POINTS_MAX, "points of a run")?)
    }

    fn log_params(&mut self, params: &[(String, String)]) -> Result<(), PlanError> {
        let mut logged: BTreeMap<&String, &String> = BTreeMap::new();
        for (name, value) in params {
            check_line("params", name, NAME_CHARS_MAX)?;
            check_length(&format!("params.{name}"), value, PARAM_CHARS_MAX)?;
            match logged.insert(name, value) {
                Some(other) if other != value => return Err(immutable_param_error(name, other, value).into()),
                Some(_) | None => {}
            }
        }
        let keys = logged
            .keys()
            .map(|name| self.key(RunPart::Param((*name).clone())));
        let existing: Vec<Option<String>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        for ((name, value), existing) in logged.into_iter().zip(existing) {
            match existing {
                Some(existing) if existing != *value => {
                    return Err(immutable_param_error(name, &existing, value).into());
                }
                Some(_) => {}
                None => {
                    self.run.counts.params += 1;
                    self.put(RunPart::Param(name.clone()), None, value.clone());
                }
            }
        }
        Ok(())
    }

    fn log_tags(&mut self, tags: &[(String, String)]) -> Result<(), PlanError> {
        tags.iter().try_for_each(|(name, text)| check_tag(name, text))?;
        let logged: BTreeMap<&String, &String> = tags.iter().map(|(name, text)| (name, text)).collect();
        let keys = logged.keys().map(|name| self.key(RunPart::Tag((*name).clone())));
        let existing: Vec<Option<String>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        for ((name, text), existing) in logged.into_iter().zip(existing) {
            if existing.as_ref() != Some(text) {
                self.run.counts.tags += u64::from(existing.is_none());
                self.put(RunPart::Tag(name.clone()), existing, text.clone());
            }
        }
        Ok(())
    }

    fn log_points(&mut self, points: &[Point]) -> Result<(), PlanError> {
        let mut logged: BTreeMap<Key, &Point> = BTreeMap::new();
        for point in points {
            check_point(point)?;
            let run = self.run.id.clone();
            let metric = point.metric.clone();
            let key = Key::RunPoint(run, metric, point.key());
            logged.entry(key).or_insert(point);
        }
        let names: BTreeSet<&String> = points.iter().map(|point| &point.metric).collect();
        let keys = names
            .iter()
            .map(|name| self.key(RunPart::Metric((*name).clone())));
        let current: Vec<Option<Point>> = self.draft.get_many(&keys.collect::<Vec<_>>())?;
        let current: BTreeMap<&String, Option<Point>> = names.into_iter().zip(current).collect();
        // A point newer than its metric's latest cannot be a duplicate.
        let is_newer = |point: &Point| {
            current[&point.metric]
                .as_ref()
                .is_none_or(|newest| newest.recency() < point.recency())
        };
        let maybe_stored = logged.iter().filter(|(_, point)| !is_newer(point));
        let maybe_stored: Vec<Key> = maybe_stored.map(|(key, _)| key.clone()).collect();
        let existing: Vec<Option<Point>> = self.draft.get_many(&maybe_stored)?;
        for (key, _) in maybe_stored
            .iter()
            .zip(existing)
            .filter(|(_, existing)| existing.is_some())
        {
            logged.remove(key);
        }
        let mut newest: BTreeMap<&String, &Point> = BTreeMap::new();
        for (key, point) in logged {
            self.run.counts.points += 1;
            self.draft.put(key, point.clone());
            let newer = newest.entry(&point.metric).or_insert(point);
            if point.recency() > newer.recency() {
                *newer = point;
            }
        }
        self.update_latest(&newest, current);
        Ok(())
    }

    /// Updates each metric's latest point; `current` holds the current ones.
    fn update_latest<'p>(
        &mut self,
        newest: &BTreeMap<&'p String, &Point>,
        mut current: BTreeMap<&'p String, Option<Point>>,
    ) {
        for (name, point) in newest {
            let existing = current.remove(name).flatten();
            if existing
                .as_ref()
                .is_none_or(|existing| existing.recency() < point.recency())
            {
                self.run.counts.metrics += u64::from(existing.is_none());
                self.put(RunPart::Metric((*name).clone()), existing, (*point).clone());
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

fn immutable_param_error(name: &str, existing: &str, value: &str) -> Rejection {
    let hint = format!(
        "a parameter is written once; log `{}` under another name",
        abbreviate(value)
    );
    wrong_state(
        "parameter",
        name,
        format!("`{}` already", abbreviate(existing)),
        hint,
    )
}

/// Rejects more than `limit` parts of a run.
pub(super) fn check_total(count: u64, limit: u64, what: &str) -> Result<(), Rejection> {
    if count <= limit {
        Ok(())
    } else {
        Err(Rejection::Limit {
            what: what.to_owned(),
            limit,
        })
    }
}
