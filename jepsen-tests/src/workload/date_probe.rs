//! Writes rows with the current date of the nodes to every group. A group rejects rows that are ahead of its own clock, so
//! accepting them shows that its clock has reached that date.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;

use super::catalog::{CELLS, item};
use super::clock_probe;
use crate::client::{column, integer, text, timestamp};
use crate::fleet::Fleet;

/// Rows per group; enough that every group gets some.
const ROWS_PER_GROUP: u64 = 16;
/// How many seconds before the current time the rows are dated: less than a day, and more than the clocks differ.
const BACKDATE_SECONDS: i64 = 3_600;

/// Writes through a node. Fails if any group did not accept its rows.
pub(crate) async fn write(fleet: &Fleet, number: usize) -> Result<()> {
    let groups = fleet.groups();
    let at = timestamp((clock_probe::now()? + fleet.clocks()?.ahead() - BACKDATE_SECONDS) * 1_000_000);
    let items = (0..fleet.config().groups_max * ROWS_PER_GROUP).map(|item| format!("dated-{item}"));
    let items: Vec<v1::Value> = items.map(|item| text(&item)).collect();
    let rows = v1::Table {
        columns: vec![
            column("event_time", vec![at; items.len()]),
            column("value", vec![integer(fleet.clocks()?.ahead()); items.len()]),
            column("item", items),
        ],
        ..v1::Table::default()
    };
    let request = v1::PushRequest {
        view: CELLS.to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let mut features = FeaturesClient::new(fleet.channel(number)?);
    let reply = features.push(request).await?.into_inner();
    if let Some(rejected) = reply.refused.first() {
        bail!("a row with the current date was rejected: {}", rejected.reason);
    }
    let accepted: BTreeSet<u64> = reply.positions.iter().map(|position| position.group).collect();
    ensure!(
        accepted.len() as u64 >= groups,
        "only groups {accepted:?} have rows"
    );
    // The control group has no rows. Declaring an entity that exists changes only the group's clock.
    let declared = v1::ApplyCatalogRequest {
        entities: vec![item()],
        ..v1::ApplyCatalogRequest::default()
    };
    features.apply_catalog(declared).await?;
    Ok(())
}
