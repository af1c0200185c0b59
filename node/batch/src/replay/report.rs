//! Turns a replay's counts into its report. Pure.

use std::cmp::Reverse;

use covey_proto::v1::ReplayReport;
use covey_proto::v1::replay_report::{Cost, Feature, Outcome, Segment, Transition};
use covey_runtime::error::Failure;
use covey_runtime::rows::quoted;
use covey_state::jobs::replay::Replay;

use super::cost::Costs;
use super::partition::{Cell, Tally, Transitions};
use super::quality::LabeledSample;
use super::side::Sides;

/// The most segments in a report.
const REPORTED_SEGMENTS_MAX: usize = 100;

/// The report, without its summary and sources, which depend on the reader. Fails if every decision was skipped.
pub(super) fn report(
    replay: &Replay,
    sides: &Sides,
    tally: &Tally,
    labeled: &LabeledSample,
) -> Result<ReplayReport, Failure> {
    let none = Transitions::new();
    let transitions = tally.outcomes.first().unwrap_or(&none);
    let total = total(transitions);
    let skipped = tally.skipped.values().sum();
    if let (0, Some(reason)) = (total.decisions, tally.skipped.keys().next()) {
        return Err(Failure::invalid(
            "replay",
            format!("none of the {skipped} decisions can be replayed, because {reason}"),
        ));
    }
    let costs = Costs::new(replay, sides)?;
    let threshold = |index: usize| replay.thresholds.get(index).copied();
    let mut sweep: Vec<Outcome> = tally
        .outcomes
        .iter()
        .enumerate()
        .map(|(index, it)| outcome(it, threshold(index), costs.as_ref()))
        .collect();
    let outcome = sweep.first().cloned().unwrap_or_default();
    sweep.retain(|it| it.threshold.is_some());
    let binary = total.labeled > 0 && !tally.has_other_labels;
    let is_numeric = sides.before.is_numeric(&replay.decision) || sides.after.is_numeric(&replay.decision);
    let is_comparable = sides.before.task.output == sides.after.task.output
        && sides.before.task.classes == sides.after.task.classes;
    let mut quality = Vec::from_iter(labeled.of_costs());
    if is_comparable {
        quality.extend(labeled.of_scores(&sides.after.task));
    }
    if binary && !is_numeric {
        quality.extend(labeled.of_decisions(transitions));
    }
    let span = tally.span.unwrap_or_default();
    let mut report = ReplayReport {
        deployment: replay.baseline.name.clone(),
        first_micros: span.0.micros(),
        last_micros: span.1.micros(),
        current_data: replay.has_current_data,
        decision: if replay.decision.is_empty() {
            "prediction".to_owned()
        } else {
            replay.decision.clone()
        },
        decisions: total.decisions,
        segments: segments(
            replay,
            tally,
            outcome.changed as f64 / total.decisions.max(1) as f64,
        ),
        outcome: Some(outcome),
        sweep,
        changed_reasons: tally.changed_reasons,
        labeled: total.labeled,
        binary,
        quality,
        features: features(tally),
        skipped,
        unlogged: unlogged(replay, tally),
        ..ReplayReport::default()
    };
    report.warnings = warnings(replay, tally, &report);
    report.warnings.extend(output_warnings(sides, tally, &report));
    if !is_comparable {
        report.warnings.push(
            "the scores are not compared, because the versions have different tasks or classes".to_owned(),
        );
    }
    Ok(report)
}

fn total(transitions: &Transitions) -> Cell {
    let mut total = Cell::default();
    transitions.values().for_each(|cell| total.merge(cell));
    total
}

fn outcome(transitions: &Transitions, threshold: Option<f64>, costs: Option<&Costs>) -> Outcome {
    let transition = |((before, after), cell): (&(String, String), &Cell)| Transition {
        before: before.clone(),
        after: after.clone(),
        changed: cell.is_changed,
        decisions: cell.decisions,
        labeled: cell.labeled,
        positives: cell.positives,
    };
    let mut listed: Vec<Transition> = transitions.iter().map(transition).collect();
    listed.sort_by_key(|it| Reverse((it.changed, it.decisions)));
    let total = total(transitions);
    let cost = |costs: &Costs| {
        let range = if costs.possible_labels.is_empty() {
            None
        } else {
            Some(total.unlabeled_change)
        };
        Cost {
            before: total.cost.0,
            after: total.cost.1,
            known: total.costed,
            unknown: total.decisions - total.costed,
            unlabeled_lower: range.map(|it| it.0),
            unlabeled_upper: range.map(|it| it.1),
        }
    };
    Outcome {
        threshold,
        changed: listed.iter().filter(|it| it.changed).map(|it| it.decisions).sum(),
        transitions: listed,
        cost: costs.map(cost),
    }
}

/// The segments with a change, by how many standard deviations they exceed the overall rate.
fn segments(replay: &Replay, tally: &Tally, rate: f64) -> Vec<Segment> {
    let mut found = Vec::new();
    for (column, values) in replay.segments.iter().zip(&tally.segments) {
        for (value, &(decisions, changed)) in values.iter().flatten().filter(|(_, counts)| counts.1 > 0) {
            found.push(Segment {
                column: column.clone(),
                value: value.clone(),
                decisions,
                changed,
            });
        }
    }
    let excess =
        |it: &Segment| (it.changed as f64 - rate * it.decisions as f64) / (it.decisions as f64).sqrt();
    found.sort_by(|one, other| excess(other).total_cmp(&excess(one)));
    found.truncate(REPORTED_SEGMENTS_MAX);
    found
}

fn features(tally: &Tally) -> Vec<Feature> {
    let mut found = Vec::new();
    for (feature, count) in &tally.features {
        let span = count.span.unwrap_or_default();
        found.push(Feature {
            feature: feature.clone(),
            decisions: count.decisions,
            changed: count.changed,
            views: count.views.iter().cloned().collect(),
            sources: Vec::new(),
            first_micros: span.0.micros(),
            last_micros: span.1.micros(),
        });
    }
    found.sort_by_key(|it| Reverse(it.decisions));
    found
}

/// The drift counters know it exactly, unless a version has none. A sample then gives an estimate.
fn unlogged(replay: &Replay, tally: &Tally) -> Option<u64> {
    let counted = replay.traffic.and_then(|it| it.served.checked_sub(tally.counted));
    let sampled = (tally.sampled_out > 0.0).then_some(tally.sampled_out.round() as u64);
    if tally.counted == tally.logged {
        counted.or(sampled)
    } else {
        counted.max(sampled)
    }
}

fn warnings(replay: &Replay, tally: &Tally, report: &ReplayReport) -> Vec<String> {
    let mut all = replay.warnings.clone();
    if tally.logged == 0 {
        all.push("the log has no decision in this period; the period is in event time, and only predictions with an ID are logged".to_owned());
    }
    all.extend(
        tally
            .skipped
            .iter()
            .map(|(reason, count)| format!("{count} decisions were not replayed, because {reason}")),
    );
    let counted = [
        (
            report.unlogged.unwrap_or(0),
            "predictions of this period are not in the log: they had no ID, or were repeated, sampled out, erased or have expired",
        ),
        (
            tally.unlike_logged,
            "decisions were made differently than the current definition would make them; the change is compared with that definition",
        ),
        (
            tally.other_version,
            "decisions were made by a fallback, or by a version that is deleted or does not fit the outputs; the current version scores them",
        ),
        (
            tally.hindsight,
            "decisions have computed features that may include later knowledge, because their view has since got backdated rows",
        ),
        (
            if replay.observed.is_empty() { tally.unobserved } else { 0 },
            "decisions do not get the default label; name those whose outcome is observed, such as an approval, in `observed`",
        ),
    ];
    all.extend(
        counted
            .iter()
            .filter(|(count, _)| *count > 0)
            .map(|(count, text)| format!("{count} {text}")),
    );
    if !tally.undated.is_empty() {
        all.push(format!(
            "features that the log lacks are computed as of each decision, but rows of {} without a created time count as known from their event time",
            quoted(&Vec::from_iter(&tally.undated))
        ));
    }
    let made = |name: &&String| {
        tally
            .outcomes
            .iter()
            .flatten()
            .any(|((before, _), _)| before == *name)
    };
    let unknown: Vec<&String> = replay.observed.iter().filter(|it| !made(it)).collect();
    if !unknown.is_empty() {
        all.push(format!(
            "`observed` has {}, which no replayed decision was",
            quoted(&unknown)
        ));
    }
    let wide = replay
        .segments
        .iter()
        .zip(&tally.segments)
        .filter(|(_, values)| values.is_none());
    let wide: Vec<&String> = wide.map(|(name, _)| name).collect();
    if !wide.is_empty() && !replay.has_default_segments {
        all.push(format!(
            "the segments of {} are too many to report",
            quoted(&wide)
        ));
    }
    all
}

/// The changes of outputs that the transitions do not show.
fn output_warnings(sides: &Sides, tally: &Tally, report: &ReplayReport) -> Vec<String> {
    let mut all = Vec::new();
    for (side, other, change) in [
        (&sides.before, &sides.after, "removed"),
        (&sides.after, &sides.before, "added"),
    ] {
        let is_alone = |name: &&String| other.columns().iter().all(|it| it.name != **name);
        let names = side.columns().iter().map(|it| &it.name).filter(is_alone);
        all.extend(names.map(|name| format!("output `{name}` is {change}")));
    }
    for (name, count) in &tally.other_outputs {
        all.push(format!(
            "output `{name}` differs in {count} of the unchanged decisions; to list them, compare it instead of `{}`",
            report.decision
        ));
    }
    all
}
