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
use writers::{Limit, WriteStats};

/// The ages at which the node is measured, in days.
const AGES: [u32; 4] = [0, 2, 30, 400];
/// Measurements of the aged node, and of a fresh one, at each age.
const ROUNDS: usize = 3;
/// The length of a measurement: the warm-up, then the measured part.
const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(5);
/// Requests on the first day, and on each day between two measurements.
const FIRST_DAY_REQUESTS: usize = 100_000;
const DAILY_REQUESTS: usize = 1_000;
/// Time limits for filling the first day and any other day. A slow node gets fewer requests.
const FIRST_DAY_TIMEOUT: Duration = Duration::from_secs(60);
const DAILY_TIMEOUT: Duration = Duration::from_secs(1);

/// The measurements at one age.
#[derive(Debug, Default)]
struct AgeComparison {
    aged: Vec<WriteStats>,
    fresh: Vec<WriteStats>,
}

/// Measures nodes that run `binary`, or the current executable, and returns the results by name.
pub(super) async fn measure(binary: Option<PathBuf>) -> Result<Vec<(String, f64)>> {
    let binary = binary.map_or_else(std::env::current_exe, Ok)?;
    let directory = tempfile::tempdir()?;
    let mut node = AgingNode::create(&binary, &directory.path().join("aged")).await?;
    let mut results = Vec::new();
    let mut requests = 0;
    let mut day = 0;
    for age in AGES {
        let before = requests + simulate_days(&mut node, day, age).await?;
        let measured = compare(&mut node, &binary, directory.path(), age).await;
        let measured = measured.with_context(|| format!("on day {age}"))?;
        // A request is more than a day old only on the next day.
        let expired = if age == 0 { 0 } else { before };
        let age_results = measured.results(age, expired);
        for (name, value) in &age_results {
            println!("{name} {value:.1}");
        }
        results.extend(age_results);
        requests = before + measured.aged.iter().map(WriteStats::requests).sum::<usize>();
        day = age + 1;
    }
    Ok(results)
}

/// Runs the node from day `from` to the day before `until`, with requests on each day. Returns the number of completed requests.
async fn simulate_days(node: &mut AgingNode, from: u32, until: u32) -> Result<usize> {
    let first = (from == 0).then_some((0, FIRST_DAY_REQUESTS, FIRST_DAY_TIMEOUT));
    let others = (from.max(1)..until).map(|day| (day, DAILY_REQUESTS, DAILY_TIMEOUT));
    let days: Vec<_> = first.into_iter().chain(others).collect();
    let bar = ProgressBar::new(days.len() as u64);
    node.start(from, Clock::Adjustable).await?;
    let mut requests = 0;
    for (day, count, timeout) in days {
        node.set_day(day)?;
        let stats = writers::run(&node.endpoint(), Limit::count(count, timeout)).await;
        requests += stats.with_context(|| format!("filling day {day}"))?.requests();
        bar.inc(1);
    }
    bar.finish_and_clear();
    node.stop().await?;
    Ok(requests)
}

/// Measures the aged node and fresh nodes alternately.
async fn compare(node: &mut AgingNode, binary: &Path, root: &Path, age: u32) -> Result<AgeComparison> {
    let mut measured = AgeComparison::default();
    let limit = || Limit::span(WARM_UP, MEASURED);
    for round in 0..ROUNDS {
        node.start(age, Clock::Fixed).await?;
        measured.aged.push(writers::run(&node.endpoint(), limit()).await?);
        node.stop().await?;
        let directory = root.join(format!("fresh-{age}-{round}"));
        let mut fresh = AgingNode::create(binary, &directory).await?;
        fresh.start(age, Clock::Fixed).await?;
        measured
            .fresh
            .push(writers::run(&fresh.endpoint(), limit()).await?);
        fresh.stop().await?;
        std::fs::remove_dir_all(directory)?;
    }
    Ok(measured)
}

impl AgeComparison {
    fn results(&self, age: u32, expired: usize) -> Vec<(String, f64)> {
        let rate = |stats: &WriteStats| stats.per_second(MEASURED);
        let tail_latency = |stats: &WriteStats| stats.percentile(0.99);
        let writes = median(&self.aged, rate);
        let fresh_writes = median(&self.fresh, rate);
        let p99 = median(&self.aged, tail_latency);
        let fresh_p99 = median(&self.fresh, tail_latency);
        #[allow(clippy::cast_precision_loss)] // The count is exact in an f64.
        let expired = expired as f64;
        let results = [
            ("writes_per_second", writes),
            ("p99_ms", p99),
            ("fresh_writes_per_second", fresh_writes),
            ("fresh_p99_ms", fresh_p99),
            ("writes_ratio", writes / fresh_writes),
            ("p99_ratio", p99 / fresh_p99),
            ("requests_past", expired),
        ];
        results
            .map(|(name, value)| (format!("{name}_day_{age}"), value))
            .into()
    }
}

fn median(runs: &[WriteStats], metric: impl Fn(&WriteStats) -> f64) -> f64 {
    let mut values: Vec<f64> = runs.iter().map(metric).collect();
    values.sort_by(f64::total_cmp);
    percentile(&values, 0.5)
}
