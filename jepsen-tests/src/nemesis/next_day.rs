//! Advances all nodes' clocks permanently by a day. The next write also advances each group's clock, which expires its
//! deduplication records. Writes must continue as usual.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::Instant;

use super::{Broken, Effect};
use crate::fleet::{DAY, DAYS_MAX, Fleet};
use crate::history::Recorder;
use crate::waiting::{pause, until};
use crate::workload::{dated, ladder};

/// Time limit until every node shows the new date. A node that is down or corrupt must recover first.
const SEEN_WITHIN: Duration = Duration::from_secs(60);
/// Every group must accept a write within this time after that, or the fault does not count. Nodes trust each other's new time
/// only after some seconds.
const SOON: Duration = Duration::from_secs(10);
/// Time limit for writes to resume. Other faults may stop them one after the other in the meantime.
const BACK_WITHIN: Duration = Duration::from_secs(60);
/// How long clients must run to establish a baseline write rate.
const KNOWN_AFTER: Duration = Duration::from_secs(10);
/// The fraction of the baseline rate that counts as recovered. With all other faults active, the rate rarely reaches its average.
const USUAL_SHARE: f64 = 0.25;

/// Begins the next day. The fault took effect if every node showed the new date and every group soon accepted a write with that
/// date. After that, for as long as the fault lasts, clients must write at the baseline rate measured since `began_us`.
pub(super) async fn begin(
    (fleet, recorder): (&Fleet, &Recorder),
    began_us: u64,
    lasts: Duration,
) -> Result<Effect> {
    let worked = Duration::from_micros(recorder.now_us() - began_us);
    pause(KNOWN_AFTER.saturating_sub(worked)).await;
    let usual = per_second(recorder, began_us);
    let clocks = fleet.clocks()?;
    if !clocks.next_day()? {
        return Ok(left_out());
    }
    for number in 1..=fleet.size() {
        let what = format!("node {number} is on the next day");
        until(&what, SEEN_WITHIN, async || {
            let ahead = ladder::clock_ahead(fleet, number).await.ok()? - clocks.ahead();
            (ahead.abs() <= ladder::PRECISION).then_some(())
        })
        .await?;
    }
    let agreed = Instant::now();
    until(
        "every group accepts a write dated the next day",
        BACK_WITHIN,
        async || written(fleet).await,
    )
    .await
    .context(Broken)?;
    let taken = agreed.elapsed();
    let now = as_usual(recorder, usual, lasts).await.context(Broken)?;
    Ok(Effect {
        nodes: (1..=fleet.size()).collect(),
        what: format!("all clocks advance by {DAY} s and are {} s ahead", clocks.ahead()),
        shown: format!(
            "every node showed the new time; {} ms later every group had accepted a write with that date; {usual:.0} client writes \
             were acknowledged per second before, and {now:.0} after",
            taken.as_millis(),
        ),
        took: taken <= SOON,
    })
}

/// Writes to every group through the first node that can do so.
async fn written(fleet: &Fleet) -> Option<()> {
    for number in 1..=fleet.size() {
        if dated::write(fleet, number).await.is_ok() {
            return Some(());
        }
    }
    None
}

/// Waits until clients have written at the `usual` rate for an interval of length `lasts`, which begins now at the earliest.
/// Returns the rate per second.
async fn as_usual(recorder: &Recorder, usual: f64, lasts: Duration) -> Result<f64> {
    let (from_us, stretch_us) = (recorder.now_us(), u64::try_from(lasts.as_micros())?);
    until("the client write rate recovers", BACK_WITHIN, async || {
        let since_us = recorder.now_us().checked_sub(stretch_us)?;
        let now = per_second(recorder, since_us);
        (since_us >= from_us && now >= usual * USUAL_SHARE).then_some(now)
    })
    .await
}

/// The result once the run has used up its days, because there are no further clock probe rows.
fn left_out() -> Effect {
    Effect {
        nodes: Vec::new(),
        what: "nothing".to_owned(),
        shown: format!("skipped: the clock probe rows cover only {DAYS_MAX} days"),
        took: false,
    }
}

/// The rate of acknowledged writes per second since a time.
#[allow(clippy::cast_precision_loss, reason = "both are far below 2^53")]
fn per_second(recorder: &Recorder, since_us: u64) -> f64 {
    let now_us = recorder.now_us();
    let acknowledged = recorder.acknowledgements(since_us..now_us).count;
    acknowledged as f64 * 1e6 / (now_us - since_us).max(1) as f64
}
