//! `covey source`: ingestion sources. They are declared with `covey apply`.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, timestamp_json, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::get_source_reply::Part;
use covey_proto::v1::list_sources_reply::Listed;
use covey_state::time_span::SECOND;
use serde_json::Value as Json;

use crate::access::Access;

/// Subcommands of `covey source`.
#[derive(Debug, clap::Subcommand)]
pub enum Source {
    /// List sources with their state, row counts, lag and errors
    #[command(after_help = "Examples:\n  covey source list\n  covey source list --output json")]
    List,
    /// Show a source's counters, its partitions, and its failed and skipped files
    #[command(after_help = "Examples:\n  covey source show payments")]
    Show {
        /// Name of the source
        source: String,
    },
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
            Self::Show { source } => {
                let request = v1::GetSourceRequest { name: source };
                let reply = client.sources().get_source(request).await?.into_inner();
                show(reply, access.output);
            }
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
        "state",
        "rows",
        "refused",
        "pending",
        "lag seconds",
        "read at",
        "trouble",
        "last unreadable",
        "owner",
        "last warning",
    ]);
    for mut entry in sources {
        let state = state_name(&entry);
        let source = entry.source.unwrap_or_default();
        listing.row([
            source.name.into(),
            source.view.into(),
            source.from.into(),
            state.into(),
            entry.rows.into(),
            entry.refused.into(),
            entry.pending.into(),
            (entry.lag_micros / SECOND).into(),
            timestamp_json(entry.read_at_micros),
            entry.trouble.into(),
            entry.unreadable.into(),
            entry.owner.into(),
            entry.warnings.pop().unwrap_or_default().into(),
        ]);
    }
    listing
}

fn show(reply: v1::GetSourceReply, output: Output) {
    let entry = reply.source.unwrap_or_default();
    let state = state_name(&entry);
    let source = entry.source.unwrap_or_default();
    let skipped: Json = entry.skipped.into_iter().collect();
    let card = Card::default()
        .with("source", source.name)
        .with("view", source.view)
        .with("from", source.from)
        .with("state", state)
        .with("trouble", entry.trouble)
        .with("polled at", timestamp_json(entry.polled_at_micros))
        .with("read at", timestamp_json(entry.read_at_micros))
        .with("pending", entry.pending)
        .with("pending unit", entry.lag_unit)
        .with("lag seconds", entry.lag_micros / SECOND)
        .with("rows", entry.rows)
        .with("deleted", entry.deleted)
        .with("corrected", entry.corrected)
        .with("refused", entry.refused)
        .with("skipped", skipped)
        .with("unapplied changes", entry.unapplied)
        .with("failed parts", entry.failed_parts)
        .with("skipped files", entry.skipped_files)
        .with("owner", entry.owner);
    let parts = part_listing(reply.parts);
    match output {
        Output::Json => card
            .with("warnings", Json::from(entry.warnings))
            .with("parts", parts.json())
            .print(output),
        Output::Table => {
            card.print(output);
            if !parts.is_empty() {
                print_line("");
                parts.print(output);
            }
            entry.warnings.iter().for_each(|warning| warn(warning));
        }
    }
}

fn part_listing(parts: Vec<Part>) -> Listing {
    let mut listing = Listing::new(&["name", "offset", "end offset", "error", "skipped"]);
    for part in parts {
        listing.row([
            part.name.into(),
            part.offset.into(),
            part.end_offset.into(),
            part.error.into(),
            part.skipped.into(),
        ]);
    }
    listing
}

/// A node of an earlier release reports no state.
fn state_name(entry: &Listed) -> Option<&'static str> {
    match entry.state() {
        v1::SourceState::Unspecified => None,
        v1::SourceState::Running => Some("running"),
        v1::SourceState::Lagging => Some("lagging"),
        v1::SourceState::Degraded => Some("degraded"),
        v1::SourceState::Stopped if !entry.paused_reason.is_empty() => Some("paused"),
        v1::SourceState::Stopped => Some("stopped"),
    }
}
