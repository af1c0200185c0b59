//! Reads suppression list files and prints the result of applying one, for imports, restores and mirror promotions.

use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_proto::v1;
use covey_state::rows::suppression::ListFile;
use serde_json::{Value as Json, json};

/// The `--suppression-list` option.
#[derive(Debug, clap::Args)]
pub struct ListFiles {
    /// Erase the entities in this file from `covey feature suppression export` before the node can start. Repeatable
    #[arg(long, value_name = "FILE")]
    suppression_list: Vec<PathBuf>,
}

impl ListFiles {
    /// Reads and merges the files.
    pub fn read(&self) -> Result<ListFile, CliError> {
        let mut list = ListFile::default();
        for path in &self.suppression_list {
            list.merge(read(path)?);
        }
        Ok(list)
    }
}

/// Reads and validates a file.
pub(crate) fn read(path: &Path) -> Result<ListFile, CliError> {
    let content = std::fs::read(path).map_err(|error| CliError::file(path, &error))?;
    ListFile::parse(&content).map_err(|error| {
        let message = format!("`{}` cannot be used: {error}", path.display());
        CliError::rejected(message, "pass an unmodified export of the suppression list")
    })
}

/// Prints a card, with the result of an import if there was one.
pub fn print(card: Card, imported: Option<&v1::ImportSuppressionListReply>, output: Output) {
    let Some(reply) = imported else {
        return card.print(output);
    };
    let card = card
        .with("new entries", reply.added)
        .with("matched", reply.matched)
        .with("unmatched", reply.unmatched);
    if output == Output::Json {
        let item = |item: &v1::Erased| json!({"erased": item.kind, "of": item.name, "count": item.count});
        let erased: Vec<Json> = reply.erased.iter().map(item).collect();
        return card
            .with("erased", erased)
            .with("left", reply.left.clone())
            .with("unsearched", reply.unsearched.clone())
            .print(output);
    }
    card.print(output);
    for item in &reply.erased {
        print_notice(&format!(
            "erased: {} of `{}` ({})",
            item.kind, item.name, item.count
        ));
    }
    for remaining in &reply.left {
        print_notice(&format!("not erased: {remaining}"));
    }
    for place in &reply.unsearched {
        print_notice(&format!("not searched: {place}"));
    }
}
