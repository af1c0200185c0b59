//! Computes the metrics of a span's windows and their segments.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::num::NonZeroU64;

use covey_ml::dependence::Dependence;
use covey_ml::quality::{Metric, Sample};
use covey_ml::{Output, metrics};
use covey_proto::v1;
use covey_state::Timestamp;
use covey_state::registry::VersionId;
use covey_state::serving::labels::ClassIndex;

use super::estimate::CalibrationSources;
use super::origins::Origin;
use super::rows::{LabeledRow, MISSING, OTHER, SegmentColumn, SpanRows, WindowRows};
use super::settings::{Plan, unavailable};
use crate::model_task::ModelTask;

/// The maximum number of segments that are reported per column and window. The smaller ones are combined.
const SEGMENTS_MAX: usize = 100;

/// Evaluates rows of one version.
struct Evaluator<'a> {
    plan: &'a Plan,
    task: &'a ModelTask,
    metrics: Vec<Metric>,
    /// The valid labels of a classifier whose classes are known.
    classes: Option<ClassIndex>,
}

/// The results of a span, by window and then by version. With `sources`, they include estimates.
pub(super) fn windows(
    plan: &Plan,
    span: &SpanRows,
    sources: Option<&CalibrationSources>,
) -> Vec<v1::Performance> {
    let mut results = Vec::new();
    let mut estimators = BTreeMap::new();
    for ((start, version), rows) in &span.windows {
        let task = span.tasks.get(version).and_then(Option::as_deref);
        let mut result = window(plan, *start, version, rows, task);
        if let (Some(sources), Some(summary)) = (sources, &mut result.quality) {
            let estimator = estimators
                .entry(version)
                .or_insert_with(|| sources.estimator(version, task));
            estimator.annotate(summary, rows);
        }
        results.push(result);
    }
    results
}

fn window(
    plan: &Plan,
    start: Timestamp,
    version: &VersionId,
    rows: &WindowRows,
    task: Option<&ModelTask>,
) -> v1::Performance {
    let (labels, scores): (Vec<f64>, Vec<f64>) =
        rows.labeled.iter().map(|row| (row.label, row.score)).unzip();
    let task = task
        .cloned()
        .unwrap_or_else(|| ModelTask::infer(&labels, if scores.is_empty() { &rows.scores } else { &scores }));
    let evaluator = Evaluator::new(plan, &task);
    // A binary classifier with an invalid label gets no metrics.
    let encoded: Vec<f64> = match &evaluator.classes {
        Some(classes) if task.output == Output::Probability => {
            let indexes = labels
                .iter()
                .map(|label| classes.get(*label).map(|index| index as f64));
            indexes.collect::<Option<Vec<f64>>>().unwrap_or_default()
        }
        _ => labels.clone(),
    };
    // Undefined if there is only one class, or if a score is not a probability.
    let auc = metrics::auc(&encoded, &scores[..encoded.len()]).unwrap_or(f64::NAN);
    let log_loss = metrics::log_loss(&encoded, &scores[..encoded.len()]).unwrap_or(f64::NAN);
    // The summaries make their own copies.
    drop((labels, scores, encoded));
    let columns = plan.segments.iter().zip(&rows.segments);
    v1::Performance {
        window_start_micros: start.micros(),
        window_end_micros: start.plus_micros(plan.window_micros).micros(),
        version: version.number,
        model: version.model.clone(),
        labels: rows.labeled.len() as u64,
        auc,
        log_loss,
        // It depends on the time, so it is set when the cache is read.
        mature: false,
        log_sample: rows.log_sample,
        task: plan.task_name(&task).to_owned(),
        quality: Some(evaluator.summary(&rows.labeled.iter().collect::<Vec<_>>(), rows.predictions)),
        breakdowns: columns
            .map(|(name, column)| evaluator.breakdown(name, column, &rows.labeled))
            .collect(),
    }
}

impl<'a> Evaluator<'a> {
    fn new(plan: &'a Plan, task: &'a ModelTask) -> Self {
        let has_classes = task.output == Output::Probability || !task.classes.is_empty();
        Self {
            plan,
            task,
            metrics: plan.metrics(task),
            classes: has_classes.then(|| ClassIndex::new(&task.classes)),
        }
    }

    /// A row's label as the metrics read it; `None` if it is not a class of the model.
    fn label(&self, row: &LabeledRow) -> Option<f64> {
        match &self.classes {
            Some(classes) => classes.get(row.label).map(|index| index as f64),
            None => Some(row.label),
        }
    }

    fn summary(&self, rows: &[&LabeledRow], predictions: u64) -> v1::QualitySummary {
        let mut labels = Vec::new();
        let mut scores = Vec::new();
        let mut queries = Vec::new();
        for row in rows {
            if let Some(label) = self.label(row) {
                labels.push(label);
                scores.push(row.score);
                queries.extend(row.query.map(NonZeroU64::get));
            }
        }
        let valid = rows.iter().filter(|row| self.label(row).is_some());
        let (entities, times) = Origin::columns(valid.map(|row| row.origin));
        let sample = Sample {
            queries: &queries,
            entities: &entities,
            times: &times,
            classes: &self.task.classes,
            ..Sample::new(self.task.output, &labels, &scores)
        };
        let dependence = sample.dependence().expect("all rows have an origin, or none has");
        let invalid = rows.len() - labels.len();
        let mut summary = v1::QualitySummary {
            predictions,
            labels: rows.len() as u64,
            defaulted_labels: rows.iter().filter(|row| row.is_default).count() as u64,
            invalid_labels: invalid as u64,
            metrics: self
                .metrics
                .iter()
                .map(|metric| self.metric(metric, &sample, &dependence))
                .collect(),
            calibration: self.calibration(&sample),
            days: dependence.coverage().days,
            entities: dependence.coverage().entities,
            estimate_basis: None,
        };
        // Leaving them out would remove a class, if they use another encoding such as 1 and 2.
        if invalid > 0 && self.task.output == Output::Probability {
            summary.calibration.clear();
            for metric in &mut summary.metrics {
                *metric = v1::QualityMetric {
                    name: std::mem::take(&mut metric.name),
                    reason: format!("{invalid} labels are not classes of the model; correct them"),
                    ..v1::QualityMetric::default()
                };
            }
        }
        summary
    }

    fn metric(&self, metric: &Metric, sample: &Sample<'_>, dependence: &Dependence) -> v1::QualityMetric {
        let query = self.plan.query.as_ref();
        let lacks_queries = metric.needs_queries() && sample.queries.len() < sample.labels.len();
        let estimate = match (unavailable(metric, self.task, query), query) {
            (Some(reason), _) => Err(reason),
            (None, Some(query)) if lacks_queries => {
                Err(format!("the query column `{query}` is not in the prediction log"))
            }
            (None, _) if sample.labels.is_empty() => Err("no prediction has a valid label".to_owned()),
            (None, _) => metric
                .estimate_with(sample, dependence)
                .map_err(|error| error.to_string()),
        };
        let name = metric.to_string();
        match estimate {
            Ok(estimate) => v1::QualityMetric {
                name,
                value: Some(estimate.value),
                lower: Some(estimate.lower).filter(|bound| bound.is_finite()),
                upper: Some(estimate.upper).filter(|bound| bound.is_finite()),
                events: estimate.events,
                reason: String::new(),
                estimate: None,
            },
            Err(reason) => v1::QualityMetric {
                name,
                reason,
                ..v1::QualityMetric::default()
            },
        }
    }

    fn calibration(&self, sample: &Sample<'_>) -> Vec<v1::ReliabilityBin> {
        if sample.output != Output::Probability || !self.metrics.contains(&Metric::CalibrationError) {
            return Vec::new();
        }
        let bins = metrics::calibration::table(sample.labels, sample.predictions).unwrap_or_default();
        let bins = bins.into_iter().map(|bin| v1::ReliabilityBin {
            rows: bin.rows,
            predicted: bin.predicted,
            observed: bin.observed,
        });
        bins.collect()
    }

    fn breakdown(&self, name: &str, column: &SegmentColumn, rows: &[LabeledRow]) -> v1::QualityBreakdown {
        let mut breakdown = v1::QualityBreakdown {
            column: name.to_owned(),
            absent: !column.is_logged,
            ..v1::QualityBreakdown::default()
        };
        if breakdown.absent {
            return breakdown;
        }
        let values = column
            .values
            .iter()
            .map(|(value, segment)| (Some(value), *segment));
        let mut reported: Vec<(Option<&String>, usize)> = values.chain([(None, MISSING)]).collect();
        reported.sort_unstable_by_key(|(value, segment)| (Reverse(column.predictions[*segment]), *value));
        reported.truncate(SEGMENTS_MAX);
        // Each segment is reported under its own number or under `OTHER`.
        let mut merged = vec![OTHER; column.predictions.len()];
        for (_, segment) in &reported {
            merged[*segment] = *segment;
        }
        let mut groups: Vec<(u64, Vec<&LabeledRow>)> = vec![(0, Vec::new()); merged.len()];
        for (segment, predictions) in merged.iter().zip(&column.predictions) {
            groups[*segment].0 += predictions;
        }
        for (row, segment) in rows.iter().zip(&column.labeled) {
            groups[merged[*segment]].1.push(row);
        }
        for (value, segment) in reported.into_iter().chain([(None, OTHER)]) {
            let (predictions, rows) = &groups[segment];
            if !rows.is_empty() {
                breakdown.segments.push(v1::QualitySegment {
                    value: value.cloned(),
                    other: segment == OTHER,
                    quality: Some(self.summary(rows, *predictions)),
                });
            }
        }
        breakdown
    }
}

#[cfg(test)]
mod tests {
    use covey_state::Value;

    use super::*;
    use crate::quality::settings::tests::plan;

    fn rows(outcomes: &[(f64, f64)]) -> WindowRows {
        let row = |(score, label): &(f64, f64)| LabeledRow {
            label: *label,
            score: *score,
            is_default: false,
            query: None,
            origin: None,
        };
        WindowRows {
            predictions: outcomes.len() as u64,
            log_sample: None,
            labeled: outcomes.iter().map(row).collect(),
            scores: Vec::new(),
            origins: Vec::new(),
            segments: Vec::new(),
        }
    }

    fn measure(outcomes: &[(f64, f64)], task: Option<&ModelTask>) -> v1::Performance {
        let version = VersionId {
            model: "m".to_owned(),
            number: 2,
        };
        window(
            &plan(),
            Timestamp::from_micros(7),
            &version,
            &rows(outcomes),
            task,
        )
    }

    #[test]
    fn quality_is_exact_and_nan_where_undefined() {
        let good = measure(&[(0.1, 0.0), (0.4, 0.0), (0.35, 1.0), (0.8, 1.0)], None);
        assert_eq!(
            (good.auc, good.labels, good.version, good.window_start_micros),
            (0.75, 4, 2, 7)
        );
        assert!((good.log_loss - 0.472_287_9).abs() < 1e-6, "{}", good.log_loss);
        let one_class = measure(&[(0.1, 1.0), (0.2, 1.0)], None);
        assert!(one_class.auc.is_nan());
        let auc = &one_class.quality.unwrap().metrics[0];
        assert!(
            auc.name == "auc" && auc.value.is_none() && !auc.reason.is_empty(),
            "{auc:?}"
        );
        assert!(measure(&[(17.0, 1.0)], None).log_loss.is_nan());
    }

    #[test]
    fn invalid_binary_labels_give_no_metrics() {
        let outcomes = [(0.1, -1.0), (0.4, -1.0), (0.35, 1.0), (0.8, 1.0)];
        let plain = ModelTask::plain(Output::Probability);
        assert_eq!(measure(&outcomes, Some(&plain)).auc, 0.75);
        let unnamed = measure(&[(0.1, 2.0), (0.4, 2.0), (0.35, 1.0), (0.8, 1.0)], Some(&plain));
        assert!(unnamed.auc.is_nan() && unnamed.log_loss.is_nan());
        let metrics = unnamed.quality.unwrap().metrics;
        assert!(!metrics.is_empty() && metrics.iter().all(|metric| metric.value.is_none()));
        let signed = ModelTask::classifier(["-1", "1"].map(str::to_owned).to_vec());
        assert_eq!(measure(&outcomes, Some(&signed)).auc, 0.75);
    }

    #[test]
    fn labels_of_numeric_classes_are_compared_with_predicted_indexes() {
        let task = ModelTask::classifier(["1", "2", "3"].map(str::to_owned).to_vec());
        let outcomes = [(0.0, 1.0), (1.0, 2.0), (2.0, 3.0), (2.0, 2.0), (0.0, 0.0)];
        let quality = measure(&outcomes, Some(&task)).quality.unwrap();
        assert_eq!((quality.labels, quality.invalid_labels), (5, 1));
        assert_eq!(quality.metrics[0].value, Some(0.75));
    }

    #[test]
    fn segments_beyond_the_limit_are_combined_and_no_row_is_lost() {
        let plan = plan();
        let task = ModelTask::plain(Output::Number);
        let mut column = SegmentColumn::new();
        column.is_logged = true;
        let values: Vec<Value> = (0..150)
            .chain([149])
            .map(Value::Int64)
            .chain([Value::Null, Value::Null])
            .collect();
        for value in &values {
            let segment = column.segment_of(Some(value), &mut 0);
            column.add(segment, true);
        }
        let rows = rows(&vec![(1.0, 2.0); values.len()]);
        let segments = Evaluator::new(&plan, &task)
            .breakdown("shop", &column, &rows.labeled)
            .segments;
        let labels = |segment: &v1::QualitySegment| segment.quality.as_ref().unwrap().labels;
        assert_eq!(segments.len(), SEGMENTS_MAX + 1);
        assert_eq!(
            (segments[0].value.as_deref(), segments[1].value.as_deref()),
            (None, Some("149"))
        );
        assert!(segments[SEGMENTS_MAX].other && !segments[0].other);
        assert_eq!(segments.iter().map(labels).sum::<u64>(), 153);
    }
}
