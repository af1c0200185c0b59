//! Advances all nodes' clocks permanently by a day. The next write also advances each group's clock, which expires its
//! deduplication records. Writes must continue as usual.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use super::{Effect, GuaranteeViolation};
use crate::fleet::{DAY, DAYS_MAX, Fleet};
use crate::history::Recorder;
use crate::waiting::{pause, until};
use crate::workload::{clock_probe, date_probe};

/// Time limit until every node shows the new date. A node that is down or corrupt must recover first.
const OBSERVE_TIMEOUT: Duration = Duration::from_secs(60);
/// Every group must accept a write within this time after that, or the fault does not count. Nodes trust each other's new time
/// only after some seconds.
const FIRST_WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time limit for writes to resume. Other faults may stop them one after the other in the meantime.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long clients must run to establish a baseline write rate.
const BASELINE_DURATION: Duration = Duration::from_secs(10);
/// The fraction of the baseline rate that counts as recovered. With all other faults active, the rate rarely reaches its average.
const RECOVERED_FRACTION: f64 = 0.25;

/// Begins the next day. The fault took effect if every node showed the new date and every group soon accepted a write with that
/// date. After that, for as long as the fault lasts, clients must write at the baseline rate measured since `began_us`.
pub(super) async fn begin(
    fleet: &Fleet,
    recorder: &Recorder,
    began_us: u64,
    duration: Duration,
) -> Result<Effect> {
    let elapsed = Duration::from_micros(recorder.now_us() - began_us);
    pause(BASELINE_DURATION.saturating_sub(elapsed)).await;
    let baseline = write_rate(recorder, began_us);
    let clocks = fleet.clocks()?;
    if !clocks.next_day()? {
        return Ok(skipped());
    }
    for number in 1..=fleet.size() {
        let condition = format!("node {number} is on the next day");
        until(&condition, OBSERVE_TIMEOUT, async || {
            let ahead = clock_probe::clock_ahead(fleet, number).await.ok()? - clocks.ahead();
            (ahead.abs() <= clock_probe::PRECISION).then_some(())
        })
        .await?;
    }
    let agreed = Instant::now();
    until(
        "every group accepts a write dated the next day",
        RECOVERY_TIMEOUT,
        async || write_to_all_groups(fleet).await,
    )
    .await
    .context(GuaranteeViolation)?;
    let write_delay = agreed.elapsed();
    let now = wait_for_write_rate(recorder, baseline, duration)
        .await
        .context(GuaranteeViolation)?;
    Ok(Effect {
        nodes: (1..=fleet.size()).collect(),
        description: format!("all clocks advance by {DAY} s and are {} s ahead", clocks.ahead()),
        evidence: format!(
            "every node showed the new time; {} ms later every group had accepted a write with that date; {baseline:.0} client writes \
             were acknowledged per second before, and {now:.0} after",
            write_delay.as_millis(),
        ),
        took_effect: write_delay <= FIRST_WRITE_TIMEOUT,
    })
}

/// Writes to every group through the first node that can do so.
async fn write_to_all_groups(fleet: &Fleet) -> Option<()> {
    for number in 1..=fleet.size() {
        if date_probe::write(fleet, number).await.is_ok() {
            return Some(());
        }
    }
    None
}

/// Waits until clients have written at the `baseline` rate for an interval of length `duration`, which begins now at the earliest.
/// Returns the rate per second.
async fn wait_for_write_rate(recorder: &Recorder, baseline: f64, duration: Duration) -> Result<f64> {
    let from_us = recorder.now_us();
    let window_us = u64::try_from(duration.as_micros())?;
    until("the client write rate recovers", RECOVERY_TIMEOUT, async || {
        let since_us = recorder.now_us().checked_sub(window_us)?;
        let now = write_rate(recorder, since_us);
        (since_us >= from_us && now >= baseline * RECOVERED_FRACTION).then_some(now)
    })
    .await
}

/// The result once the run has used up its days, because there are no further clock probe rows.
fn skipped() -> Effect {
    Effect {
        nodes: Vec::new(),
        description: "nothing".to_owned(),
        evidence: format!("skipped: the clock probe rows cover only {DAYS_MAX} days"),
        took_effect: false,
    }
}

/// The rate of acknowledged writes per second since a time.
#[allow(clippy::cast_precision_loss, reason = "both are far below 2^53")]
fn write_rate(recorder: &Recorder, since_us: u64) -> f64 {
    let now_us = recorder.now_us();
    let acknowledged = recorder.write_latencies(since_us..now_us).count;
    acknowledged as f64 * 1e6 / (now_us - since_us).max(1) as f64
}
