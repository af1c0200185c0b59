//! `covey source`: ingestion sources. They are declared with `covey apply`.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::list_sources_reply::Listed;

use crate::access::Access;

/// Subcommands of `covey source`.
#[derive(Debug, clap::Subcommand)]
pub enum Source {
    /// List sources with their ingested row counts and any blocking errors
    #[command(after_help = "Examples:\n  covey source list\n  covey source list --output json")]
    List,
    /// Remove a source and its read position, keeping the ingested rows
    #[command(after_help = "Examples:\n  covey source remove payments")]
    Remove {
        /// Name of the source
        source: String,
    },
}

impl Source {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => listing(list(&client).await?).print(access.output),
            Self::Remove { source } => {
                let request = v1::RemoveSourceRequest { name: source.clone() };
                client.sources().remove_source(request).await?;
                print_notice(&format!("source `{source}` is removed"));
            }
        }
        Ok(())
    }
}

/// The sources and their ingestion progress.
pub(crate) async fn list(client: &Client) -> Result<Vec<Listed>, CliError> {
    let reply = client.sources().list_sources(v1::ListSourcesRequest {}).await?;
    Ok(reply.into_inner().sources)
}

fn listing(sources: Vec<Listed>) -> Listing {
    let mut listing = Listing::new(&[
        "source",
        "view",
        "from",
        "rows",
        "refused",
        "read at",
        "trouble",
        "last unreadable",
    ]);
    for entry in sources {
        let source = entry.source.unwrap_or_default();
        listing.row([
            source.name.into(),
            source.view.into(),
            source.from.into(),
            entry.rows.into(),
            entry.refused.into(),
            timestamp_json(entry.read_at_micros),
            entry.trouble.into(),
            entry.unreadable.into(),
        ]);
    }
    listing
}
