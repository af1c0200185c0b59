//! Latency and throughput of single-row writes as a node ages: on its first day, and after 2, 30 and 400 days of use.
//!
//! The node's clock is advanced, with requests on each intervening day. At each age, runs alternate with a fresh node that uses
//! the same date and clock library. A node retains responses for a day, so requests from earlier days have expired;
//! `requests_past_day_…` counts them.

mod node;
mod writers;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result};
use indicatif::ProgressBar;

use super::percentile;
use node::{AgingNode, Clock};
use writers::{Limit, Seen};

/// The ages at which the node is measured, in days.
const AGES: [u32; 4] = [0, 2, 30, 400];
/// Measurements of the aged node, and of a fresh one, at each age.
const TURNS: usize = 3;
/// The length of a measurement: the warm-up, then the measured part.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
/// Requests on the first day, and on each day between two measurements.
const FIRST_DAY: usize = 100_000;
const OTHER_DAY: usize = 1_000;
/// Time limits for filling the first day and any other day. A slow node gets fewer requests.
const FIRST_DAY_WITHIN: Duration = Duration::from_secs(60);
const OTHER_DAY_WITHIN: Duration = Duration::from_secs(1);

/// The measurements at one age.
#[derive(Debug, Default)]
struct AtAge {
    aged: Vec<Seen>,
    fresh: Vec<Seen>,
}

/// Measures nodes that run `binary`, or the current executable, and returns the results by name.
pub(super) async fn measure(binary: Option<PathBuf>) -> Result<Vec<(String, f64)>> {
    let binary = binary.map_or_else(std::env::current_exe, Ok)?;
    let folder = tempfile::tempdir()?;
    let mut node = AgingNode::make(&binary, &folder.path().join("aged")).await?;
    let (mut figures, mut requests, mut day) = (Vec::new(), 0, 0);
    for age in AGES {
        let before = requests + live(&mut node, day, age).await?;
        let measured = compare(&mut node, &binary, folder.path(), age).await;
        let measured = measured.with_context(|| format!("on day {age}"))?;
        // A request is more than a day old only on the next day.
        let past = if age == 0 { 0 } else { before };
        let of_age = measured.figures(age, past);
        for (name, value) in &of_age {
            println!("{name} {value:.1}");
        }
        figures.extend(of_age);
        requests = before + measured.aged.iter().map(Seen::requests).sum::<usize>();
        day = age + 1;
    }
    Ok(figures)
}

/// Runs the node from day `from` to the day before `until`, with requests on each day. Returns the number of completed requests.
async fn live(node: &mut AgingNode, from: u32, until: u32) -> Result<usize> {
    let first = (from == 0).then_some((0, FIRST_DAY, FIRST_DAY_WITHIN));
    let others = (from.max(1)..until).map(|day| (day, OTHER_DAY, OTHER_DAY_WITHIN));
    let days: Vec<_> = first.into_iter().chain(others).collect();
    let bar = ProgressBar::new(days.len() as u64);
    node.start(from, Clock::Moves).await?;
    let mut requests = 0;
    for (day, count, within) in days {
        node.set_day(day)?;
        let seen = writers::run(&node.endpoint(), Limit::count(count, within)).await;
        requests += seen.with_context(|| format!("filling day {day}"))?.requests();
        bar.inc(1);
    }
    bar.finish_and_clear();
    node.stop().await?;
    Ok(requests)
}

/// Measures the aged node and fresh nodes alternately.
async fn compare(node: &mut AgingNode, binary: &Path, root: &Path, age: u32) -> Result<AtAge> {
    let mut measured = AtAge::default();
    let limit = || Limit::span(WARM_UP, MEASURED);
    for turn in 0..TURNS {
        node.start(age, Clock::Stays).await?;
        measured.aged.push(writers::run(&node.endpoint(), limit()).await?);
        node.stop().await?;
        let folder = root.join(format!("fresh-{age}-{turn}"));
        let mut fresh = AgingNode::make(binary, &folder).await?;
        fresh.start(age, Clock::Stays).await?;
        measured
            .fresh
            .push(writers::run(&fresh.endpoint(), limit()).await?);
        fresh.stop().await?;
        std::fs::remove_dir_all(folder)?;
    }
    Ok(measured)
}

impl AtAge {
    fn figures(&self, age: u32, past: usize) -> Vec<(String, f64)> {
        let rate = |seen: &Seen| seen.per_second(MEASURED);
        let slowest = |seen: &Seen| seen.percentile(0.99);
        let (writes, fresh_writes) = (median(&self.aged, rate), median(&self.fresh, rate));
        let (p99, fresh_p99) = (median(&self.aged, slowest), median(&self.fresh, slowest));
        #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
        let past = past as f64;
        let figures = [
            ("writes_per_second", writes),
            ("p99_ms", p99),
            ("fresh_writes_per_second", fresh_writes),
            ("fresh_p99_ms", fresh_p99),
            ("writes_ratio", writes / fresh_writes),
            ("p99_ratio", p99 / fresh_p99),
            ("requests_past", past),
        ];
        figures
            .map(|(name, value)| (format!("{name}_day_{age}"), value))
            .into()
    }
}

fn median(runs: &[Seen], of: impl Fn(&Seen) -> f64) -> f64 {
    let mut values: Vec<f64> = runs.iter().map(of).collect();
    values.sort_by(f64::total_cmp);
    percentile(&values, 0.5)
}
