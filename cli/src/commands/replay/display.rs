//! Prints the result of a replay.

use covey_cli_core::error::CliError;
use covey_cli_core::escape;
use covey_cli_core::output::{Listing, Output, metric_json, print_json, print_line, timestamp_json, warn};
use covey_proto::v1;
use covey_proto::v1::replay_report::{Outcome, Transition};
use serde_json::{Value as Json, json};

use crate::cell;

/// The most segments in the table. JSON has all.
const SEGMENTS_MAX: usize = 10;

/// Prints the pages of [`super::result`].
pub(crate) fn print(id: &str, pages: &[v1::GetReplayReply], output: Output) -> Result<(), CliError> {
    let report = pages[0].report.clone().unwrap_or_default();
    report.warnings.iter().for_each(|it| warn(it));
    if output == Output::Json {
        print_json(&json(id, pages)?);
        return Ok(());
    }
    print_line(&format!("Replay of {} (job {id})", report.deployment));
    for line in &report.summary {
        print_line(&format!("  {}", escape::inline(line)));
    }
    let tables = [
        (
            "Transitions",
            transitions(
                &report.outcome.clone().unwrap_or_default().transitions,
                report.binary,
            ),
        ),
        ("Thresholds", sweep(&report, output)),
        ("Quality, with 90% bounds of the change", quality(&report, output)),
        ("Segments that change most", segments(&report, SEGMENTS_MAX)),
        ("Features that differ", features(&report)),
        ("Examples", rows(pages)?),
    ];
    for (title, listing) in tables.iter().filter(|(_, it)| !it.is_empty()) {
        print_line(&format!("\n{title}"));
        listing.print(output);
    }
    Ok(())
}

/// The result as one object.
pub(crate) fn json(id: &str, pages: &[v1::GetReplayReply]) -> Result<Json, CliError> {
    let report = pages[0].report.clone().unwrap_or_default();
    let outcome = |outcome: &Outcome| {
        let cost = outcome.cost.map(|it| {
            json!({
                "before": it.before, "after": it.after, "known": it.known, "unknown": it.unknown,
                "unlabeled_lower": it.unlabeled_lower, "unlabeled_upper": it.unlabeled_upper,
            })
        });
        let transitions = transitions(&outcome.transitions, report.binary).json();
        json!({"threshold": outcome.threshold, "changed": outcome.changed, "transitions": transitions, "cost": cost})
    };
    let main = outcome(&report.outcome.clone().unwrap_or_default());
    Ok(json!({
        "job": id,
        "deployment": report.deployment,
        "summary": report.summary,
        "decision": report.decision,
        "decisions": report.decisions,
        "changed": main["changed"],
        "changed_reasons": report.changed_reasons,
        "unlabeled": report.decisions - report.labeled,
        "skipped": report.skipped,
        "unlogged": report.unlogged,
        "transitions": main["transitions"],
        "cost": main["cost"],
        "sweep": report.sweep.iter().map(outcome).collect::<Vec<_>>(),
        "quality": quality(&report, Output::Json).json(),
        "segments": segments(&report, usize::MAX).json(),
        "features": features(&report).json(),
        "rows": rows(pages)?.json(),
        "warnings": report.warnings,
    }))
}

fn transitions(transitions: &[Transition], is_binary: bool) -> Listing {
    let mut listing = Listing::new(&["before", "after", "decisions", "positives", "unlabeled"]);
    for it in transitions {
        let positives = is_binary.then_some(it.positives);
        listing.row([
            json!(it.before),
            json!(it.after),
            json!(it.decisions),
            json!(positives),
            json!(it.decisions - it.labeled),
        ]);
    }
    listing
}

fn sweep(report: &v1::ReplayReport, output: Output) -> Listing {
    let mut listing = Listing::new(&["threshold", "changed", "cost", "decisions"]);
    for outcome in &report.sweep {
        let mut counts = std::collections::BTreeMap::<&str, u64>::new();
        for it in &outcome.transitions {
            *counts.entry(&it.after).or_default() += it.decisions;
        }
        let counts: Vec<String> = counts
            .iter()
            .map(|(decision, count)| format!("{decision}: {count}"))
            .collect();
        let cost = outcome.cost.map(|it| metric_json(it.after, output));
        listing.row([
            json!(outcome.threshold),
            json!(outcome.changed),
            json!(cost),
            json!(counts.join("; ")),
        ]);
    }
    listing
}

fn quality(report: &v1::ReplayReport, output: Output) -> Listing {
    let mut listing = Listing::new(&["metric", "before", "after", "lower", "upper", "labels"]);
    for it in &report.quality {
        let numbers = [it.before, it.after, it.lower, it.upper].map(|number| metric_json(number, output));
        listing.row(
            [json!(it.metric)]
                .into_iter()
                .chain(numbers)
                .chain([json!(it.labels)]),
        );
    }
    listing
}

fn segments(report: &v1::ReplayReport, limit: usize) -> Listing {
    let mut listing = Listing::new(&["column", "value", "decisions", "changed"]);
    for it in report.segments.iter().take(limit) {
        listing.row([
            json!(it.column),
            json!(it.value),
            json!(it.decisions),
            json!(it.changed),
        ]);
    }
    listing
}

fn features(report: &v1::ReplayReport) -> Listing {
    let mut listing = Listing::new(&[
        "feature",
        "decisions",
        "changed",
        "views",
        "sources",
        "first",
        "last",
    ]);
    for it in &report.features {
        let counts = [
            json!(it.feature),
            json!(it.decisions),
            json!(it.changed),
            json!(it.views),
            json!(it.sources),
        ];
        listing.row(
            counts
                .into_iter()
                .chain([it.first_micros, it.last_micros].map(timestamp_json)),
        );
    }
    listing
}

fn rows(pages: &[v1::GetReplayReply]) -> Result<Listing, CliError> {
    let mut listing = None;
    for page in pages {
        let (names, columns): (Vec<_>, Vec<_>) = cell::columns_of(page.rows.clone().unwrap_or_default())?
            .into_iter()
            .unzip();
        let listing = listing.get_or_insert_with(|| Listing::with_headers(names));
        for row in 0..columns.first().map_or(0, Vec::len) {
            listing.row(columns.iter().map(|it| covey_files::to_json(&it[row])));
        }
    }
    Ok(listing.unwrap_or_else(|| Listing::new(&[])))
}
