//! The report as a self-contained HTML page: the guarantees, the events, charts and a table of the months. It follows the reader's
//! light or dark colour scheme.

use std::collections::BTreeMap;
use std::fmt::Write;

use super::chaos::DemoEventKind;
use super::chart::{Chart, Line};
use super::frame::{Frame, days, escape};
use super::heatmap;
use super::period::Period;
use super::report::{Latency, Report, mean};
use super::summary::notes;
use super::timeline::{day, mid_month, month_name};

const STYLE: &str = include_str!("page.css");

/// Renders the page.
pub(super) fn render(report: &Report) -> String {
    let frame = Frame::new(&report.events, report.period);
    let live_months = report.period.live_months();
    let flight = match report.period {
        Period::Sample => "sampled flight",
        Period::Short | Period::Full => "flight",
    };
    let mut page = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width,initial-scale=1\"><meta name=\"color-scheme\" content=\"light dark\">\
         <title>Covey: flight delay demo</title><style>{STYLE}</style></head><body><header><h1>Flight delay prediction with \
         Covey</h1><p>Every {flight} that left New York from {live_months} 2013, predicted at its scheduled departure and \
         before it landed, by a model trained on January to March, on a cluster that lost its busiest leader, got it \
         back, added a fourth node and removed its first.</p>"
    );
    for note in notes(report.period) {
        let _ = write!(page, "<p>{}</p>", escape(note));
    }
    page.push_str("</header><main>");
    page.push_str(&tiles(report));
    for chart in [
        quality(report, &frame),
        losses(report, &frame),
        live(report, &frame),
    ] {
        page.push_str(&chart.figure());
    }
    page.push_str(&heatmap::figure(&report.drift, report.period));
    page.push_str(&latency(report, &frame).figure());
    page.push_str(&events(report));
    page.push_str(&months(report));
    let _ = writeln!(
        page,
        "</main><footer>Model {}<br>Data: nycflights13 (CC0). The figures are in <code>report.json</code>.</footer>\
         </body></html>",
        escape(&report.model_sha256)
    );
    page
}

/// A tile of the page: a value, its name, and what it refers to.
type Tile = (String, &'static str, String);

/// The tiles with the guarantees and the measurements.
fn tiles(report: &Report) -> String {
    let mut html = "<section class=\"tiles\">".to_owned();
    for (figure, name, note) in guarantee_tiles(report)
        .into_iter()
        .chain(measurement_tiles(report))
    {
        let _ = write!(
            html,
            "<div><b>{}</b><span>{}</span><small>{}</small></div>",
            escape(&figure),
            escape(name),
            escape(&note)
        );
    }
    html.push_str("</section>");
    html
}

/// The counts that must be zero, and the mean quality of the models.
fn guarantee_tiles(report: &Report) -> [Tile; 4] {
    let rows = format_count(report.rows_accepted);
    let values = format_count(report.recounted_values);
    let served = report.served_values_compared;
    let vectors = report.served_vectors_compared;
    [
        (
            format!("{} / {}", report.lost_writes, report.duplicated_writes),
            "writes lost / duplicated",
            format!("{rows} rows, {values} values recounted"),
        ),
        (
            format_count(report.prediction_errors),
            "prediction errors",
            format!("of {} predictions", format_count(report.predictions)),
        ),
        (
            format_count(report.served_values_different),
            "values with training-serving skew",
            format!("of {} in {} vectors", format_count(served), format_count(vectors)),
        ),
        (
            format!("{:.3}", mean(&report.auc_by_month)),
            "mean AUC",
            format!(
                "{:.3} never retrained, {:.3} without windows",
                mean(&report.auc_by_month_no_retrain),
                mean(&report.auc_by_month_no_windows)
            ),
        ),
    ]
}

/// The measured durations.
fn measurement_tiles(report: &Report) -> [Tile; 4] {
    let Latency { p50, p99 } = report.latency_ms;
    [
        (
            format!("{:.0} ms", report.failover_ms),
            "until all groups accepted writes",
            "after killing the busiest leader".to_owned(),
        ),
        (
            format!("{:.0} ms", report.join_catchup_ms),
            "until the fourth node was up to date",
            "from starting its process".to_owned(),
        ),
        (
            report.retrains.to_string(),
            "retrainings promoted",
            format!(
                "of {} runs, {} drift alerts",
                report.pipeline_runs, report.drift_alerts
            ),
        ),
        (
            format!("{p99:.1} ms"),
            "p99 request latency",
            format!("median {p50:.1} ms, on a loaded machine"),
        ),
    ]
}

/// Formats a count with thousands separators.
fn format_count(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (position, digit) in digits.chars().enumerate() {
        if position > 0 && (digits.len() - position).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

fn quality<'a>(report: &Report, frame: &'a Frame) -> Chart<'a> {
    let lines = [
        ("retrained on drift", &report.auc_by_month),
        ("never retrained", &report.auc_by_month_no_retrain),
        ("without windows", &report.auc_by_month_no_windows),
        ("boosted trees", &report.auc_by_month_boosted),
        ("XGBoost", &report.auc_by_month_xgboost),
        ("LightGBM", &report.auc_by_month_lightgbm),
    ];
    Chart {
        title: "Area under the ROC curve by month",
        note: "higher is better; triangles mark retrainings that were promoted",
        lines: by_month(lines),
        floor: None,
        digits: 2,
        frame,
    }
}

fn losses<'a>(report: &Report, frame: &'a Frame) -> Chart<'a> {
    let lines = [
        ("retrained on drift", &report.logloss_by_month),
        ("never retrained", &report.logloss_by_month_no_retrain),
        ("without windows", &report.logloss_by_month_no_windows),
    ];
    Chart {
        title: "Log loss by month",
        note: "lower is better",
        lines: by_month(lines),
        floor: None,
        digits: 2,
        frame,
    }
}

/// The live quality of the retrained deployment, as the cluster reports it: one point for each window, from the version with the
/// most labels.
fn live<'a>(report: &Report, frame: &'a Frame) -> Chart<'a> {
    let mut windows = BTreeMap::new();
    for point in &report.live_performance {
        let best = windows.entry(point.window_start_micros).or_insert(point);
        if best.labels < point.labels {
            *best = point;
        }
    }
    let middle = |at: i64| days(at) + 3.5;
    let metric = |value: fn(&super::report::LivePoint) -> f64| {
        windows
            .iter()
            .map(|(at, point)| (middle(*at), value(point)))
            .collect()
    };
    let line = |name: &str, points| Line {
        name: name.to_owned(),
        points,
    };
    Chart {
        title: "Live performance by week, as the cluster measured it",
        note: "from labels that arrived after landing, joined with the logged predictions",
        lines: vec![
            line("AUC", metric(|point| point.auc)),
            line("log loss", metric(|point| point.log_loss)),
        ],
        floor: None,
        digits: 1,
        frame,
    }
}

fn latency<'a>(report: &Report, frame: &'a Frame) -> Chart<'a> {
    let percentile = |metric: fn(&Latency) -> f64| -> BTreeMap<u32, f64> {
        let months = report.latency_ms_by_month.iter();
        months.map(|(month, latency)| (*month, metric(latency))).collect()
    };
    Chart {
        title: "Latency of a prediction request",
        note: "milliseconds, for all flights due in an interval of about 90 minutes",
        lines: by_month([
            ("median", &percentile(|latency| latency.p50)),
            ("99th percentile", &percentile(|latency| latency.p99)),
        ]),
        floor: Some(0.0),
        digits: 0,
        frame,
    }
}

fn by_month<const N: usize>(lines: [(&str, &BTreeMap<u32, f64>); N]) -> Vec<Line> {
    let line = |(name, values): (&str, &BTreeMap<u32, f64>)| Line {
        name: name.to_owned(),
        points: values
            .iter()
            .map(|(month, value)| (days(mid_month(*month)), *value))
            .collect(),
    };
    lines.into_iter().map(line).collect()
}

/// The events in chronological order.
fn events(report: &Report) -> String {
    let mut html = "<section><h2>Events</h2><ol class=\"events\">".to_owned();
    for event in &report.events {
        let class = if event.what == DemoEventKind::Retrained { " class=\"learned\"" } else { "" };
        let _ = write!(
            html,
            "<li{class}><time>{}</time>{}</li>",
            escape(&day(event.at_micros)),
            escape(&event.text)
        );
    }
    html.push_str("</ol></section>");
    html
}

/// The table of the months.
fn months(report: &Report) -> String {
    let mut html = "<section><h2>Monthly results</h2><div class=\"wide\"><table><thead><tr><th rowspan=\"2\">2013</th>\
        <th colspan=\"6\">AUC</th><th colspan=\"3\">log loss</th><th rowspan=\"2\">p99 ms</th></tr><tr><th>retrained</th>\
        <th>never</th><th>no windows</th><th>boosted trees</th><th>XGBoost</th><th>LightGBM</th><th>retrained</th><th>never</th>\
        <th>no windows</th></tr></thead><tbody>"
        .to_owned();
    for month in report.auc_by_month.keys() {
        let _ = write!(html, "<tr><th>{}</th>", month_name(*month));
        for column in [
            &report.auc_by_month,
            &report.auc_by_month_no_retrain,
            &report.auc_by_month_no_windows,
            &report.auc_by_month_boosted,
            &report.auc_by_month_xgboost,
            &report.auc_by_month_lightgbm,
            &report.logloss_by_month,
            &report.logloss_by_month_no_retrain,
            &report.logloss_by_month_no_windows,
        ] {
            let _ = write!(
                html,
                "<td>{:.4}</td>",
                column.get(month).copied().unwrap_or(f64::NAN)
            );
        }
        let p99 = report
            .latency_ms_by_month
            .get(month)
            .map_or(f64::NAN, |latency| latency.p99);
        let _ = write!(html, "<td>{p99:.1}</td></tr>");
    }
    html.push_str("</tbody></table></div></section>");
    html
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::Event;
    use crate::report::tests::report;

    #[test]
    fn counts_have_thousands_separators() {
        assert_eq!(
            [0, 999, 1_000, 1_234_567].map(format_count),
            ["0", "999", "1,000", "1,234,567"]
        );
    }

    #[test]
    fn page_is_self_contained_and_lists_events() {
        let mut report = report();
        report.events = [
            DemoEventKind::Killed,
            DemoEventKind::Joined,
            DemoEventKind::Removed,
        ]
        .into_iter()
        .zip([5, 7, 8])
        .map(|(what, month)| Event {
            at_micros: mid_month(month),
            what,
            text: format!("<{what:?}>"),
        })
        .collect();
        let page = render(&report);
        for part in [
            "XGBoost",
            "LightGBM",
            "kill",
            "join",
            "removal",
            "&lt;Killed&gt;",
            "15 May",
            "prefers-color-scheme",
        ] {
            assert!(page.contains(part), "no {part}");
        }
        for external in ["http://", "https://", "src=", "<link", "@import", "url("] {
            assert!(!page.contains(external), "{external}");
        }
        assert_eq!(page.matches("<svg").count(), page.matches("</svg>").count());
    }
}
