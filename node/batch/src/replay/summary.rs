//! Describes a replay's report in a few lines, which every client shows.

use covey_proto::v1::ReplayReport;
use covey_proto::v1::replay_report::{Cost, Feature, Transition};
use covey_state::access::project::local_name;

use super::edits::DECISION;

/// The most transitions, and the most features, in a summary.
const LINES_MAX: usize = 10;

pub(super) fn lines(report: &ReplayReport) -> Vec<String> {
    let outcome = report.outcome.clone().unwrap_or_default();
    let share = |count: u64| format!("{:.1}%", 100.0 * count as f64 / report.decisions.max(1) as f64);
    let condition = match (outcome.threshold, report.current_data) {
        (Some(threshold), _) => format!(" with the threshold {threshold}"),
        (None, true) => " with today's data".to_owned(),
        (None, false) => String::new(),
    };
    let compared = match report.decision.as_str() {
        DECISION => String::new(),
        other => format!(", comparing `{other}`"),
    };
    let mut lines = vec![format!(
        "{} of {} decisions change{condition} ({}){compared}",
        outcome.changed,
        report.decisions,
        share(outcome.changed)
    )];
    let mut changed = outcome.transitions.iter().filter(|it| it.changed);
    for it in changed.by_ref().take(LINES_MAX) {
        lines.push(format!(
            "{} -> {}: {} ({}){}",
            it.before,
            it.after,
            it.decisions,
            share(it.decisions),
            labels(report, it)
        ));
    }
    let others: u64 = changed.map(|it| it.decisions).sum();
    if others > 0 {
        lines.push(format!("other transitions: {others} ({})", share(others)));
    }
    if report.changed_reasons > 0 {
        lines.push(format!(
            "{} the same, with other reasons",
            counted(report.changed_reasons, "decision stays", "decisions stay")
        ));
    }
    lines.extend(outcome.cost.as_ref().map(cost));
    lines.extend(report.features.iter().take(LINES_MAX).map(feature));
    let unlabeled = report.decisions - report.labeled;
    if unlabeled > 0 {
        lines.push(format!(
            "{} as neither right nor wrong",
            counted(
                unlabeled,
                "decision has no label, and counts",
                "decisions have no label, and count"
            )
        ));
    }
    lines.push(match report.unlogged {
        Some(0) => "the log has all counted predictions of this period".to_owned(),
        Some(count) => format!(
            "the log lacks {} of this period",
            counted(count, "prediction", "predictions")
        ),
        None => "it is unknown how many predictions of this period the log lacks".to_owned(),
    });
    lines.push(
        "later events are taken as they happened, although another decision might have changed them"
            .to_owned(),
    );
    lines
}

fn labels(report: &ReplayReport, transition: &Transition) -> String {
    let label = if report.label.is_empty() { "positive" } else { &report.label };
    let positives = format!("{} {label}", counted(transition.positives, "was", "were"));
    let unlabeled = transition.decisions - transition.labeled;
    let missing = format!("{} no label", counted(unlabeled, "has", "have"));
    match (report.binary, unlabeled) {
        _ if transition.labeled == 0 => ", of which none has a label".to_owned(),
        (true, 0) => format!(", of which {positives}"),
        (true, _) => format!(", of which {positives} and {missing}"),
        (false, 0) => String::new(),
        (false, _) => format!(", of which {missing}"),
    }
}

fn counted(count: u64, one: &str, many: &str) -> String {
    format!("{count} {}", if count == 1 { one } else { many })
}

fn cost(cost: &Cost) -> String {
    let change = cost.after - cost.before;
    let total = format!(
        "cost: {:.2} -> {:.2} ({change:+.2}) over {} decisions",
        cost.before, cost.after, cost.known
    );
    match (cost.unknown, cost.unlabeled_lower.zip(cost.unlabeled_upper)) {
        (0, _) => total,
        (unknown, None) => format!("{total}; that of {unknown} is unknown"),
        (unknown, Some((lower, upper))) => {
            format!("{total}; the other {unknown} could add {lower:+.2} to {upper:+.2}")
        }
    }
}

fn feature(feature: &Feature) -> String {
    let views = feature
        .views
        .iter()
        .map(|it| format!("view `{}`", local_name(it)));
    let sources = feature
        .sources
        .iter()
        .map(|it| format!("source `{}`", local_name(it)));
    let origin: Vec<String> = views.chain(sources).collect();
    let line = format!(
        "`{}` differs in {} decisions, of which {} change",
        feature.feature, feature.decisions, feature.changed
    );
    if origin.is_empty() { line } else { format!("{line} ({})", origin.join(", ")) }
}
