//! `covey feature index`: shows the state of a view's vector indexes, and waits for them.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output};
use covey_client::Client;
use covey_proto::v1::{self, VectorIndexState};
use serde_json::Value as Json;

use super::{catalog, find_view};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Options of `covey feature index`.
#[derive(Debug, clap::Args)]
pub struct Index {
    /// Name of the feature view
    view: String,
    /// Wait until every index of the view is ready. Fails if one does not fit in memory
    #[arg(long)]
    wait: bool,
}

impl Index {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let view = &self.view;
        loop {
            let definitions = catalog(client).await?;
            let statuses = &find_view(&definitions, view)?.0.indexes;
            if statuses.is_empty() {
                let hint = "declare one under `indexes` in the view's definition";
                return Err(CliError::rejected(
                    format!("view `{view}` has no vector index"),
                    hint,
                ));
            }
            if !self.wait
                || statuses
                    .iter()
                    .all(|status| status.state() == VectorIndexState::Ready)
            {
                listing(statuses).print(output);
                return Ok(());
            }
            if let Some(status) = statuses
                .iter()
                .find(|status| status.state() == VectorIndexState::OutOfMemory)
            {
                return Err(CliError::rejected(
                    format!(
                        "the index on `{}` of view `{view}` does not fit in memory",
                        status.column
                    ),
                    "raise the node's --memory, or list fewer `filter_columns`",
                ));
            }
            // sleep: the API has no stream of index states.
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// The name of a state in output.
pub(super) const fn state_name(state: VectorIndexState) -> &'static str {
    match state {
        VectorIndexState::Unspecified => "none",
        VectorIndexState::Ready => "ready",
        VectorIndexState::CatchingUp => "catching up",
        VectorIndexState::Building => "building",
        VectorIndexState::OutOfMemory => "out of memory",
    }
}

fn listing(statuses: &[v1::VectorIndexStatus]) -> Listing {
    let mut listing = Listing::new(&["column", "state", "rows", "pending rows", "memory bytes"]);
    for status in statuses {
        listing.row([
            Json::from(status.column.as_str()),
            state_name(status.state()).into(),
            status.rows.into(),
            status.pending_rows.into(),
            status.memory_bytes.into(),
        ]);
    }
    listing
}
