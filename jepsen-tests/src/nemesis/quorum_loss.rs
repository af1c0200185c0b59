//! Kills all nodes but one. The survivor must keep serving, also after a restart, must report its staleness, and must not accept
//! anything that needs a quorum. No other fault is active, so any deviation fails the run.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures::future::try_join_all;
use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;
use tokio::time::Instant;

use super::{Effect, GuaranteeViolation, processes};
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::{retry_request, until};
use crate::workload::outage_probe::{OutageProbe, Served};

/// Time limit for the survivor to serve in degraded mode.
const DEGRADED_TIMEOUT: Duration = Duration::from_secs(30);
/// How long after the loss a confirmation may arrive or a leader's lease may last.
const STALENESS_SLACK: Duration = Duration::from_secs(1);

/// Takes the quorum away, checks the survivor, and restores the quorum.
pub(super) async fn inject(fleet: &Fleet, rng: &mut Xoshiro256PlusPlus) -> Result<Effect> {
    let survivor = rng.gen_range(1..=fleet.size());
    let others: Vec<usize> = (1..=fleet.size()).filter(|number| *number != survivor).collect();
    let probe = OutageProbe::new(fleet, survivor);
    let outage = run(fleet, &probe, survivor, &others).await;
    let evidence = outage.context(GuaranteeViolation)?;
    Ok(Effect {
        nodes: others,
        description: format!("SIGKILL to all nodes but {survivor}, which is then restarted alone"),
        evidence,
        took_effect: true,
    })
}

async fn run(fleet: &Fleet, probe: &OutageProbe<'_>, survivor: usize, others: &[usize]) -> Result<String> {
    let predicts = probe.prepare().await?;
    for number in others {
        fleet.node(*number).await.kill().await;
    }
    let lost = Instant::now();
    let before = check_survivor(probe, lost, predicts).await?;
    fleet.node(survivor).await.kill().await;
    processes::start(fleet, survivor).await?;
    let after = check_survivor(probe, lost, predicts).await;
    let after = after.context("after the survivor's restart")?;
    try_join_all(others.iter().map(|number| processes::start(fleet, *number))).await?;
    retry_request("the survivor accepts a write", SETTLE_TIMEOUT, async || {
        probe.write_other().await
    })
    .await?;
    until("the survivor is no longer degraded", SETTLE_TIMEOUT, async || {
        probe
            .read_local()
            .await
            .ok()
            .filter(|served| served.degraded.is_none())
    })
    .await?;
    Ok(format!(
        "it served features (and predictions: {predicts}) with a staleness of {before:?}, and of {after:?} after its restart"
    ))
}

/// Checks the node without a quorum. Returns the staleness that it reported for its features.
async fn check_survivor(probe: &OutageProbe<'_>, lost: Instant, predicts: bool) -> Result<Option<Duration>> {
    let features = until(
        "the survivor serves degraded reads",
        DEGRADED_TIMEOUT,
        async || {
            probe
                .read_local()
                .await
                .ok()
                .filter(|served| served.degraded.is_some())
        },
    )
    .await?;
    check_response(&features, lost).context("an online read")?;
    if predicts {
        let prediction = until("the survivor serves predictions", DEGRADED_TIMEOUT, async || {
            probe.predict().await.ok()
        })
        .await?;
        check_response(&prediction, lost).context("a prediction")?;
    }
    let (read, write) = tokio::join!(probe.read_linearizable(), probe.write_other());
    ensure!(read.is_err(), "a linearizable read succeeded without a quorum");
    ensure!(write.is_err(), "a write was acknowledged without a quorum");
    Ok(features.staleness)
}

/// Checks a response from after the quorum was `lost`.
fn check_response(served: &Served, lost: Instant) -> Result<()> {
    ensure!(served.is_correct, "it lacks the last acknowledged write");
    let mode = served.degraded.as_deref();
    let reported = served.staleness;
    ensure!(mode == Some("no_quorum"), "it reports the degraded mode {mode:?}");
    let age = served.sent.saturating_duration_since(lost + STALENESS_SLACK);
    ensure!(
        reported.is_some_and(|reported| reported >= age),
        "it reports a staleness of {reported:?}, but the data is at least {age:?} old"
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn degraded_response_must_be_correct_and_report_its_age() {
        let lost = Instant::now();
        let passes = |is_correct, degraded: Option<&str>, seconds: Option<u64>| {
            let served = Served {
                sent: lost + Duration::from_secs(10),
                is_correct,
                degraded: degraded.map(str::to_owned),
                staleness: seconds.map(Duration::from_secs),
            };
            check_response(&served, lost).is_ok()
        };
        assert!(passes(true, Some("no_quorum"), Some(10)));
        assert!(!passes(false, Some("no_quorum"), Some(10)));
        assert!(!passes(true, None, Some(10)));
        assert!(!passes(true, Some("no_quorum"), Some(3)));
        assert!(!passes(true, Some("no_quorum"), None));
    }
}
