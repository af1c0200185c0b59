//! `covey feature suppression`: exports and imports the suppression list, and removes entries.

use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_client::{Client, with_long_timeout};
use covey_proto::v1;
use covey_state::rows::suppression::ListFile;
use covey_state::rows::suppression::events::is_tombstone;

use super::entities::read_entities;
use crate::commands::input::FormatFlags;
use crate::{cell, suppression_list};

/// Subcommands of `covey feature suppression`.
#[derive(Debug, clap::Subcommand)]
pub enum Suppression {
    /// Write the suppression list to a file that only you can read
    #[command(after_help = "Examples:\n  covey feature suppression export erased.list\n\n\
        The file holds keyed hashes and their key, so a reader can test guessed join keys. Keep it secret.")]
    Export {
        /// Path of the file, which is replaced if it exists
        file: PathBuf,
    },
    /// Add the entries of an exported list, and erase the matching data that is older than each erasure
    #[command(after_help = "Examples:\n  covey feature suppression import erased.list\n\n\
        The list may come from another cluster. This cannot be undone. It is safe to repeat.")]
    Import {
        /// Path of the file
        file: PathBuf,
    },
    /// Accept the old rows of erased entities again
    #[command(after_help = "Examples:\n  covey feature suppression remove --entity card_id=4711")]
    Remove(Box<Remove>),
}

/// Options of `covey feature suppression remove`.
#[derive(Debug, clap::Args)]
pub struct Remove {
    /// Entity to remove from the list, identified by all of its join keys
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::parse_pair, required_unless_present = "file")]
    entity: Vec<(String, String)>,
    /// File listing up to 1,000 entities, one per row, with the join keys as columns
    #[arg(long, conflicts_with = "entity", value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
}

impl Suppression {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        match self {
            Self::Export { file } => export(client, &file, output).await,
            Self::Import { file } => {
                let mut replies = Vec::new();
                let list = suppression_list::read(&file)?;
                let events = list.entries.keys().filter(|hash| is_tombstone(hash)).count();
                for content in list.encode_requests() {
                    let request = with_long_timeout(v1::ImportSuppressionListRequest { content });
                    let reply = client.features().import_suppression_list(request).await?;
                    replies.push(reply.into_inner());
                }
                let card = Card::default().with("erased events in file", events);
                suppression_list::print(card, replies.first(), output);
                Ok(())
            }
            Self::Remove(remove) => remove.run(client, output).await,
        }
    }
}

impl Remove {
    async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let entities = Some(read_entities(client, self.entity, self.file, self.format).await?);
        let request = with_long_timeout(v1::RemoveSuppressionsRequest { entities });
        let reply = client.features().remove_suppressions(request).await?.into_inner();
        Card::default().with("removed", reply.removed).print(output);
        if reply.removed > 0 {
            print_notice(
                "erased data is not restored; rows return when they are pushed or a source reads them again",
            );
            print_notice(
                "restores and imports that apply the list still erase the data from before the erasure",
            );
        }
        Ok(())
    }
}

async fn export(client: &Client, path: &Path, output: Output) -> Result<(), CliError> {
    let request = with_long_timeout(v1::ExportSuppressionListRequest {});
    let mut chunks = client
        .features()
        .export_suppression_list(request)
        .await?
        .into_inner();
    let mut content = String::new();
    while let Some(chunk) = chunks.message().await? {
        content.push_str(&chunk.content);
    }
    let list = ListFile::parse(content.as_bytes()).map_err(|error| {
        CliError::rejected(
            format!("the exported list cannot be used: {error}"),
            "repeat the command",
        )
    })?;
    write_private(path, &content).map_err(|error| CliError::file(path, &error))?;
    let (events, entities): (Vec<_>, Vec<_>) =
        list.entries.into_iter().partition(|(hash, _)| is_tombstone(hash));
    let entries = entities.iter().filter(|(_, entry)| entry.is_active()).count();
    Card::default()
        .with("file", path.display().to_string())
        .with("entries", entries)
        .with("removed entries", entities.len() - entries)
        .with("erased events", events.len())
        .print(output);
    Ok(())
}

/// Replaces a file atomically. Temporary files are created with owner-only permissions.
fn write_private(path: &Path, content: &str) -> io::Result<()> {
    let directory = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut file = tempfile::NamedTempFile::new_in(directory.unwrap_or(Path::new(".")))?;
    file.write_all(content.as_bytes())?;
    file.as_file().sync_all()?;
    file.persist(path)?;
    Ok(())
}
