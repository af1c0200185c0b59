//! `covey feature erase`: erases entities, and reports what was erased, what was not searched, and which nodes have not finished.

use std::path::PathBuf;

use covey_backup::encryption::KeyFile;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, Output, print_json, print_notice};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_proto::v1;
use serde_json::json;

use super::entities::read_entities;
use crate::cell;
use crate::commands::backup::Replacement;
use crate::commands::input::FormatFlags;

/// Options of `covey feature erase`.
#[derive(Debug, clap::Args)]
#[allow(clippy::struct_excessive_bools, reason = "each is a flag")]
pub struct Erase {
    /// Entity to erase, identified by all of its join keys. Write ENTITY.NAME if a stored stream's ID has the same name as
    /// another column
    #[arg(long, value_name = "NAME=VALUE", num_args = 1.., value_parser = cell::parse_pair, required_unless_present = "file")]
    entity: Vec<(String, String)>,
    /// File listing up to 1,000 entities to erase, one per row, with the join keys as columns
    #[arg(long, conflicts_with = "entity", value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    format: FormatFlags,
    /// After erasing, create a new backup in this directory and delete this cluster's older backups there, which still contain
    /// the entities
    #[arg(long, value_name = "FOLDER")]
    replace_backups: Option<PathBuf>,
    /// Also drop pushed rows of the entities whose event time is not after the erasure, as sources always do
    #[arg(long)]
    suppress_pushes: bool,
    /// List what would be erased and what would remain, and change nothing
    #[arg(long, conflicts_with = "replace_backups")]
    dry_run: bool,
    /// Replace each affected training set with a new version without the entities' rows, instead of only erasing it
    #[arg(long)]
    rewrite_datasets: bool,
    /// Return once the data is unreadable. Each node removes it from its files within its --purge-every, for many erasures at once
    #[arg(long, conflicts_with = "dry_run")]
    defer_purge: bool,
    #[command(flatten)]
    key: KeyFile,
}

/// What a report describes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Erased,
    /// The purge was deferred.
    Deferred,
    DryRun,
}

impl Erase {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let backups = self
            .replace_backups
            .map(|directory| Replacement::new(directory, &self.key));
        let backups = backups.transpose()?;
        let entities = Some(read_entities(client, self.entity, self.file, self.format).await?);
        if self.dry_run {
            let request = with_long_timeout(v1::PlanErasureRequest {
                entities,
                rewrite_datasets: self.rewrite_datasets,
            });
            let reply = client.features().plan_erasure(request).await?.into_inner();
            print(&reply, Mode::DryRun, output);
            print_notice(
                "dry run: nothing was changed; the erasure would also add the entities to the suppression list",
            );
            return Ok(());
        }
        if self.suppress_pushes {
            let request = v1::SuppressPushesRequest {
                entities: entities.clone(),
            };
            client
                .features()
                .suppress_pushes(with_long_timeout(request))
                .await?;
        }
        let request = with_long_timeout(v1::EraseEntitiesRequest {
            entities,
            defer_purge: self.defer_purge,
        });
        let reply = if self.rewrite_datasets {
            client.features().erase_and_rewrite(request).await
        } else {
            client.features().erase_entities(request).await
        };
        let reply = reply.map_err(|status| {
            // An erasure that lacks a group fails after it has changed the others.
            let may_be_partial = status.code() == tonic::Code::FailedPrecondition;
            let error = CliError::from(status);
            if may_be_partial {
                error.after_partial_change("an erasure is safe to repeat")
            } else {
                error
            }
        })?;
        let mode = if self.defer_purge { Mode::Deferred } else { Mode::Erased };
        print(reply.get_ref(), mode, output);
        // A new backup would hold the entities too.
        check_rewrites(reply.get_ref())?;
        match backups {
            Some(backups) => backups.run(client).await.map_err(|error| {
                error.after_partial_change(
                    "the entities were erased, but earlier backups may still contain their data",
                )
            }),
            None => {
                print_notice(
                    "backups still contain the data: rerun with --replace-backups FOLDER to remove it from them",
                );
                Ok(())
            }
        }
    }
}

fn check_rewrites(reply: &v1::EraseEntitiesReply) -> Result<(), CliError> {
    match reply.failed_rewrites {
        0 => Ok(()),
        count => Err(CliError::rejected(
            format!("training set versions that could not be rewritten still hold the entities ({count})"),
            "backups are unchanged; repeat the erasure, or omit --rewrite-datasets to erase these versions whole",
        )),
    }
}

fn print(reply: &v1::EraseEntitiesReply, mode: Mode, output: Output) {
    let mut erased = match (mode, output == Output::Json) {
        (Mode::DryRun, false) => Listing::new(&["would erase", "of", "count"]),
        (Mode::DryRun, true) | (Mode::Erased | Mode::Deferred, _) => Listing::new(&["erased", "of", "count"]),
    };
    for item in &reply.erased {
        erased.row([
            item.kind.clone().into(),
            item.name.clone().into(),
            item.count.into(),
        ]);
    }
    if output == Output::Json {
        let node = |node: &v1::CleanedNode| json!({"node": node.node, "obstacle": node.obstacle});
        let nodes: Vec<_> = reply.nodes.iter().map(node).collect();
        let rewrite = |it: &v1::RewrittenDataset| {
            let version = (it.version > 0).then_some(it.version);
            json!({"dataset": it.dataset, "from_version": it.from_version, "version": version, "removed_rows": it.removed_rows})
        };
        let rewritten: Vec<_> = reply.rewritten.iter().map(rewrite).collect();
        return print_json(&json!({
            "dry_run": mode == Mode::DryRun,
            "erased": erased.json(),
            "rewritten": rewritten,
            "left": reply.left,
            "unsearched": reply.unsearched,
            "nodes": nodes,
        }));
    }
    erased.print(output);
    for rewrite in &reply.rewritten {
        print_notice(&describe_rewrite(rewrite, mode));
    }
    for remaining in &reply.left {
        print_notice(&format!("not erased: {remaining}"));
    }
    for place in &reply.unsearched {
        print_notice(&format!("not searched: {place}"));
    }
    print_nodes(reply, mode);
}

fn describe_rewrite(rewrite: &v1::RewrittenDataset, mode: Mode) -> String {
    let name = &rewrite.dataset;
    let from = rewrite.from_version;
    let rows = rewrite.removed_rows;
    let new = match mode {
        Mode::Erased | Mode::Deferred => format!("`{name}@{}` continues", rewrite.version),
        Mode::DryRun => "a new version would continue".to_owned(),
    };
    match rows {
        0 => format!("{new} `{name}@{from}` with the same examples"),
        rows => format!("{new} `{name}@{from}` without {rows} of its examples"),
    }
}

fn print_nodes(reply: &v1::EraseEntitiesReply, mode: Mode) {
    let (done, pending): (Vec<_>, Vec<_>) = reply.nodes.iter().partition(|node| node.obstacle.is_empty());
    if !done.is_empty() {
        let done: Vec<&str> = done.iter().map(|node| node.node.as_str()).collect();
        let exception = if reply.left.is_empty() && reply.unsearched.is_empty() {
            ""
        } else {
            "except for the items listed above, "
        };
        print_notice(&format!(
            "{exception}the erased values are no longer in any file on {}; a join key or an ID can remain in a file list until the node restarts",
            done.join(", ")
        ));
    }
    for node in pending {
        let when = if mode == Mode::Deferred { "" } else { " ten minutes after the node is back" };
        print_notice(&format!(
            "files on {} may still contain the data; they are purged automatically{when}: {}",
            node.node, node.obstacle
        ));
    }
}

#[cfg(test)]
mod tests {
    use std::process::ExitCode;

    use super::*;

    #[test]
    fn failed_rewrite_fails_the_command() {
        let mut reply = v1::EraseEntitiesReply {
            left: vec!["a model".to_owned()],
            ..v1::EraseEntitiesReply::default()
        };
        assert_eq!(check_rewrites(&reply), Ok(()));
        reply.failed_rewrites = 1;
        assert_eq!(check_rewrites(&reply).unwrap_err().exit_code(), ExitCode::from(1));
    }
}
