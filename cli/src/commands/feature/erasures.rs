//! `covey feature erasures`: lists the erasures that have not finished.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, timestamp_json};
use covey_client::Client;
use covey_proto::v1;

pub(super) async fn list(client: &Client, output: Output) -> Result<(), CliError> {
    let reply = client
        .features()
        .list_erasures(v1::ListErasuresRequest {})
        .await?;
    let mut listing = Listing::new(&[
        "id",
        "state",
        "step",
        "node",
        "entities",
        "requested by",
        "started at",
    ]);
    for erasure in reply.into_inner().erasures {
        let state = if erasure.interrupted { "interrupted" } else { "running" };
        listing.row([
            erasure.id.into(),
            state.into(),
            erasure.step.into(),
            erasure.node.into(),
            erasure.entities.into(),
            erasure.requested_by.into(),
            timestamp_json(erasure.started_at_micros),
        ]);
    }
    listing.print(output);
    Ok(())
}
