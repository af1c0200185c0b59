//! `covey source`: ingestion sources. They are declared with `covey apply`.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, timestamp_json, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::get_source_reply::Part;
use covey_proto::v1::list_sources_reply::Listed;
use covey_proto::v1::mass_deletion::Stage;
use covey_proto::v1::review_source_request::Decision;
use covey_state::time_span::SECOND;
use serde_json::Value as Json;

use crate::access::Access;

/// How often the end of a reread is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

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
    /// Approve a deletion that exceeds the source's limit, or acknowledge one that removed most of its view
    #[command(after_help = "Examples:\n  covey source approve payments")]
    Approve {
        /// Name of the source
        source: String,
    },
    /// Give past reads and new training sets the rows and values of a changed declaration, as if it had always applied
    #[command(
        after_help = "Examples:\n  covey source reread payments\n  covey source reread payments --keep-history"
    )]
    Reread {
        /// Name of the source
        source: String,
        /// Also extend all other changes into the past, so that the history equals that of a first load
        #[arg(long)]
        all: bool,
        /// Only remove the warning: the declaration applies from when it changed
        #[arg(long, conflicts_with = "all")]
        keep_history: bool,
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
            Self::Approve { source } => {
                let deletion = review(&client, &source, Decision::ApproveDeletion).await?;
                let verb = if deletion.stage() == Stage::Applied { "acknowledged" } else { "approved" };
                print_notice(&format!(
                    "{verb} the deletion of {} of {} rows",
                    deletion.rows, deletion.view_rows
                ));
            }
            Self::Reread {
                source,
                keep_history: true,
                ..
            } => {
                review(&client, &source, Decision::KeepHistory).await?;
                print_notice(&format!("source `{source}` keeps its history"));
            }
            Self::Reread { source, all, .. } => {
                review(
                    &client,
                    &source,
                    if all { Decision::RereadAll } else { Decision::Reread },
                )
                .await?;
                let events = wait_for_reread(&client, &source).await?;
                print_notice(&format!("changed the history of {events} events"));
                if events == 0 && !all {
                    print_notice("for a change that the source has no record of, add --all");
                }
            }
            Self::Remove { source } => {
                let request = v1::RemoveSourceRequest { name: source.clone() };
                let reply = client.sources().remove_source(request).await?;
                if let Some(warning) = covey_proto::metadata::warning(&reply) {
                    warn(&warning);
                }
                print_notice(&format!("source `{source}` is removed"));
            }
        }
        Ok(())
    }
}

/// Records a decision, and returns the source's mass deletion before it.
async fn review(client: &Client, source: &str, decision: Decision) -> Result<v1::MassDeletion, CliError> {
    let request = v1::ReviewSourceRequest {
        name: source.to_owned(),
        decision: decision.into(),
    };
    let reply = client.sources().review_source(request).await?.into_inner();
    Ok(reply.mass_deletion.unwrap_or_default())
}

/// Returns the number of changed events. Fails if the source stops, in which case the reread follows once it resumes.
async fn wait_for_reread(client: &Client, source: &str) -> Result<u64, CliError> {
    loop {
        let request = v1::GetSourceRequest {
            name: source.to_owned(),
        };
        let status = client
            .sources()
            .get_source(request)
            .await?
            .into_inner()
            .source
            .unwrap_or_default();
        if !status.rereading {
            return Ok(status.reread_events);
        }
        if status.state() == v1::SourceState::Stopped {
            let message = format!("source `{source}` is stopped: {}", status.trouble);
            return Err(CliError::unavailable(
                message,
                "fix that; the reread then continues automatically",
            ));
        }
        // sleep: the API has no stream of source states.
        tokio::time::sleep(POLL_INTERVAL).await;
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
        .with("mass deletion", entry.mass_deletion.map(deletion_json))
        .with("redeclared at", timestamp_json(entry.redeclared_at_micros))
        .with("rereading", entry.rereading)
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

fn deletion_json(deletion: v1::MassDeletion) -> Json {
    let stage = deletion
        .stage()
        .as_str_name()
        .trim_start_matches("STAGE_")
        .to_lowercase();
    serde_json::json!({"stage": stage, "rows": deletion.rows, "view_rows": deletion.view_rows, "at": timestamp_json(deletion.at_micros)})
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
