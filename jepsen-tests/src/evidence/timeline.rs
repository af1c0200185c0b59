//! The timeline of a run as a self-contained HTML page: faults alongside client outcomes.

use std::fmt::Write as _;

use super::Verdict;
use crate::fault::{FaultKind, InjectedFault, Lane};
use crate::history::{Event, Outcome};

const STYLE: &str = include_str!("timeline.css");
/// The width of the drawing and of its left margin, in pixels.
const WIDTH: f64 = 1_120.0;
const MARGIN: f64 = 90.0;
/// The height of a row for faults and of one for a workload, in pixels.
const FAULT_ROW: f64 = 20.0;
const WORKLOAD_ROW: f64 = 64.0;
/// The number of bars for each workload.
const BUCKETS: usize = 240;

/// Renders the page.
pub(crate) fn render_timeline(verdict: &Verdict, injected: &[InjectedFault], history: &[Event]) -> String {
    let last = history.iter().map(|event| event.ended_us);
    let end_us = last
        .chain(injected.iter().map(|fault| fault.ended_us))
        .max()
        .unwrap_or(1)
        .max(1);
    let (class, word) = if verdict.passed { ("passed", "passed") } else { ("failed-run", "failed") };
    let mut problems: Vec<String> = verdict.vacuous.iter().chain(&verdict.trouble).cloned().collect();
    problems.extend(
        verdict
            .findings
            .iter()
            .flat_map(|findings| findings.anomalies.clone()),
    );
    let problems = if problems.is_empty() {
        String::new()
    } else {
        format!(
            "<h2>Problems</h2><pre>{}</pre>",
            escape_html(&problems.join("\n"))
        )
    };
    format!(
        "<!doctype html><html lang=\"en\"><meta charset=\"utf-8\"><title>Covey under faults, seed {seed}</title>\
         <style>{STYLE}</style>\
         <h1>Covey under faults <span class=\"verdict {class}\">{word}</span></h1>\
         <p>seed {seed} · {seconds:.0} s · {network} · {faults} faults took effect · {operations} operations</p>\
         {problems}<h2>Faults and operations</h2>{key}{picture}\
         <h2>Workloads</h2>{workloads}<h2>Faults</h2>{table}</html>\n",
        seed = verdict.seed,
        seconds = verdict.seconds,
        network = verdict.network,
        faults = injected.iter().filter(|fault| fault.took_effect).count(),
        operations = history.len(),
        key = legend(),
        picture = chart(verdict, injected, history, end_us),
        workloads = workloads(verdict),
        table = fault_table(injected),
    )
}

fn legend() -> String {
    let colours = [
        ("ok", "answered"),
        ("failed", "failed"),
        ("unknown", "unknown"),
        ("processes", "processes"),
        ("network", "network"),
        ("clocks", "clocks"),
        ("members", "members"),
        ("disks", "disks"),
    ];
    let items = colours.map(|(name, label)| format!("<i style=\"background:var(--{name})\"></i>{label}"));
    format!("<p class=\"key\">{}</p>", items.concat())
}

fn chart(verdict: &Verdict, injected: &[InjectedFault], history: &[Event], end_us: u64) -> String {
    let kinds: Vec<FaultKind> = verdict.faults.keys().copied().collect();
    let height = 30.0 + to_f64(kinds.len()) * FAULT_ROW + to_f64(verdict.findings.len()) * WORKLOAD_ROW;
    let mut svg = format!("<svg viewBox=\"0 0 {WIDTH} {height}\">");
    grid(&mut svg, height, end_us);
    let mut top = 24.0;
    for kind in kinds {
        draw_label(&mut svg, top + 13.0, kind.name());
        for fault in injected.iter().filter(|fault| fault.step.kind == kind) {
            band(&mut svg, top, fault, end_us);
        }
        top += FAULT_ROW;
    }
    for findings in &verdict.findings {
        top += WORKLOAD_ROW;
        draw_label(&mut svg, top - 24.0, &findings.workload);
        let events = history.iter().filter(|event| event.workload == findings.workload);
        bars(&mut svg, top, events, end_us);
    }
    svg + "</svg>"
}

#[allow(clippy::cast_precision_loss, reason = "pixels")]
fn to_f64(count: usize) -> f64 {
    count as f64
}

#[allow(clippy::cast_precision_loss, reason = "pixels")]
fn x(at_us: u64, end_us: u64) -> f64 {
    MARGIN + (WIDTH - MARGIN - 10.0) * at_us as f64 / end_us as f64
}

/// Vertical grid lines, about ten, at whole seconds.
fn grid(svg: &mut String, height: f64, end_us: u64) {
    let seconds = usize::try_from(end_us / 1_000_000).unwrap_or(usize::MAX);
    let interval = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 1_800, 3_600]
        .into_iter()
        .find(|interval| seconds / interval <= 12)
        .unwrap_or(7_200);
    for second in (0..=seconds).step_by(interval) {
        let at = x(second as u64 * 1_000_000, end_us);
        let _ = write!(
            svg,
            "<line class=\"grid\" x1=\"{at:.1}\" y1=\"18\" x2=\"{at:.1}\" y2=\"{height}\"/>\
             <text x=\"{at:.1}\" y=\"12\" text-anchor=\"middle\">{second} s</text>"
        );
    }
}

fn draw_label(svg: &mut String, y: f64, label: &str) {
    let _ = write!(svg, "<text class=\"name\" x=\"0\" y=\"{y:.1}\">{label}</text>");
}

fn band(svg: &mut String, top: f64, fault: &InjectedFault, end_us: u64) {
    let from = x(fault.began_us, end_us);
    let until = x(fault.ended_us, end_us);
    let lane = match fault.step.kind.lane() {
        Lane::Processes => "processes",
        Lane::Network => "network",
        Lane::Clocks => "clocks",
        Lane::Members | Lane::Splits => "members",
        Lane::Disks => "disks",
    };
    let modifier = if fault.took_effect { "" } else { " without" };
    let title = escape_html(&format!(
        "nodes {:?}: {}; {}",
        fault.nodes, fault.what, fault.effect
    ));
    let y = top + 2.0;
    let width = (until - from).max(2.0);
    let _ = write!(
        svg,
        "<rect class=\"{lane}{modifier}\" x=\"{from:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"15\" rx=\"3\">\
         <title>{title}</title></rect>"
    );
}

/// Stacked bars with the successful, failed and unknown operations of each interval, by the time at which they ended.
fn bars<'a>(svg: &mut String, bottom: f64, events: impl Iterator<Item = &'a Event>, end_us: u64) {
    let mut buckets = vec![[0_usize; 3]; BUCKETS];
    for event in events {
        let part = u128::from(event.ended_us) * BUCKETS as u128 / (u128::from(end_us) + 1);
        let index = usize::try_from(part).unwrap_or(0).min(BUCKETS - 1);
        let kind = match event.outcome {
            Outcome::Ok { .. } => 0,
            Outcome::Failed { .. } => 1,
            Outcome::Unknown { .. } => 2,
        };
        buckets[index][kind] += 1;
    }
    let max = buckets
        .iter()
        .map(|bucket| bucket.iter().sum::<usize>())
        .max()
        .unwrap_or(1)
        .max(1);
    let width = (WIDTH - MARGIN - 10.0) / to_f64(BUCKETS);
    for (index, bucket) in buckets.iter().enumerate() {
        let left = MARGIN + to_f64(index) * width;
        let mut y = bottom;
        for (count, class) in bucket.iter().zip(["ok", "failed", "unknown"]) {
            let height = (WORKLOAD_ROW - 14.0) * to_f64(*count) / to_f64(max);
            y -= height;
            if *count > 0 {
                let _ = write!(
                    svg,
                    "<rect class=\"{class}\" x=\"{left:.1}\" y=\"{y:.1}\" width=\"{:.1}\" height=\"{height:.1}\"/>",
                    width - 0.6
                );
            }
        }
    }
}

fn workloads(verdict: &Verdict) -> String {
    let mut table = String::from(
        "<table><tr><th>workload<th>answered<th>failed<th>unknown<th>objects checked<th>lost<th>duplicated<th>stale\
         <th>undecided</tr>",
    );
    for findings in &verdict.findings {
        let _ = write!(table, "<tr><td>{}", findings.workload);
        for number in [
            findings.ok,
            findings.failed,
            findings.unknown,
            findings.checked,
            findings.lost,
            findings.duplicated,
            findings.stale,
            findings.undecided,
        ] {
            let _ = write!(table, "<td class=\"number\">{number}");
        }
        table.push_str("</tr>");
    }
    table + "</table>"
}

fn fault_table(injected: &[InjectedFault]) -> String {
    let mut table = String::from("<table><tr><th>from<th>until<th>fault<th>nodes<th>what<th>effect</tr>");
    for fault in injected {
        let seconds = |us: u64| format!("{}.{:01} s", us / 1_000_000, us % 1_000_000 / 100_000);
        let _ = write!(
            table,
            "<tr><td class=\"number\">{}<td class=\"number\">{}<td>{}<td>{:?}<td>{}<td>{}{}</tr>",
            seconds(fault.began_us),
            seconds(fault.ended_us),
            fault.step.kind.name(),
            fault.nodes,
            escape_html(&fault.what),
            if fault.took_effect { "" } else { "no effect: " },
            escape_html(&fault.effect)
        );
    }
    table + "</table>"
}

/// Escapes text for HTML.
fn escape_html(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn html_is_escaped() {
        assert_eq!(
            escape_html("<b a=\"1\"> & c"),
            "&lt;b a=&quot;1&quot;&gt; &amp; c"
        );
    }
}
