//! Measures the clock of a node through the API. An item has a row for every few seconds of the run, on each of its days. A read
//! without a time returns the last row that the node's own clock has reached.

use std::ops::RangeInclusive;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;

use super::catalog::{LADDER, LADDER_RUNG};
use crate::client::{column, integer, integer_of, text, timestamp};
use crate::fleet::{DAY, DAYS_MAX, Fleet};
use crate::waiting::retry_request;

/// Seconds between two rows.
const TICK_SECONDS: i64 = 5;
/// How many seconds the rows extend beyond the run on both sides: more than clocks jump.
pub(super) const MARGIN: i64 = 900;
/// Time limit for writing the rows of one day.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes the rows for a run of this length.
pub(crate) async fn create(fleet: &Fleet, length: Duration) -> Result<()> {
    let begin = now()? - MARGIN;
    let end = now()? + i64::try_from(length.as_secs())? + MARGIN;
    for day in (0..=DAYS_MAX).map(|day| day * DAY) {
        write(fleet, (begin + day) / TICK_SECONDS..=(end + day) / TICK_SECONDS).await?;
    }
    Ok(())
}

async fn write(fleet: &Fleet, ticks: RangeInclusive<i64>) -> Result<()> {
    let ticks: Vec<i64> = ticks.collect();
    let rows = v1::Table {
        columns: vec![
            column("item", ticks.iter().map(|_| text(LADDER)).collect()),
            column(
                "event_time",
                ticks
                    .iter()
                    .map(|tick| timestamp(tick * TICK_SECONDS * 1_000_000))
                    .collect(),
            ),
            column("rung", ticks.iter().map(|tick| integer(*tick)).collect()),
        ],
        ..v1::Table::default()
    };
    let request = v1::PushRequest {
        view: LADDER.to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let reply = retry_request("the clock probe rows are written", WRITE_TIMEOUT, async || {
        Ok(FeaturesClient::new(fleet.channel(1)?)
            .push(request.clone())
            .await?)
    })
    .await?;
    let rejected = reply.refused;
    anyhow::ensure!(
        rejected.is_empty(),
        "a clock probe row was rejected: {}",
        rejected[0].reason
    );
    Ok(())
}

/// The seconds by which a node's clock is ahead of this machine's, with the precision [`PRECISION`].
pub(crate) async fn clock_ahead(fleet: &Fleet, number: usize) -> Result<i64> {
    let request = v1::GetOnlineFeaturesRequest {
        service: LADDER.to_owned(),
        entities: Some(v1::Table {
            columns: vec![column("item", vec![text(LADDER)])],
            ..v1::Table::default()
        }),
        ..v1::GetOnlineFeaturesRequest::default()
    };
    let reply = FeaturesClient::new(fleet.channel(number)?)
        .get_online_features(request)
        .await?;
    let features = reply.into_inner().features.unwrap_or_default();
    let found = features.columns.iter().find(|column| column.name == LADDER_RUNG);
    let value = found
        .and_then(|column| column.values.first())
        .context("no clock probe row found")?;
    let tick = integer_of(value).context("no clock probe row found")?;
    Ok(tick * TICK_SECONDS - now()?)
}

/// The error of the measurement in seconds: the interval between two rows, plus the duration of the read.
pub(crate) const PRECISION: i64 = TICK_SECONDS + 2;

/// Seconds since 1970, by this machine's clock.
pub(super) fn now() -> Result<i64> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(i64::try_from(since.as_secs())?)
}
