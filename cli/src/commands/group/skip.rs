//! `covey group skip-entry` and `covey group skipped`: skips a log entry that has stopped its group, and manages such entries.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, timestamp_json};
use covey_client::Client;
use covey_proto::v1;
use covey_state::topology::skip::{entry_name, skip_command};
use covey_state::{GroupId, Request};

use super::group_number;

/// Names a log entry.
#[derive(Debug, Clone, Copy, clap::Args)]
pub struct EntryId {
    /// Raft group ID, such as g3. The control group is g0
    #[arg(value_parser = group_number)]
    group: u64,
    /// Index of the entry in the group's log
    index: u64,
}

/// Options of `covey group skip-entry`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey group skip-entry g3 1742                  show what would be skipped\n  \
    covey group skip-entry g3 1742 --accept-loss    skip it\n\n\
    `covey status` names the entry. The command can be repeated, and needs no restart.")]
pub struct SkipEntry {
    #[command(flatten)]
    entry: EntryId,
    /// Skip the entry, accepting that its request has no effect in this group
    #[arg(long)]
    accept_loss: bool,
}

/// Subcommands of `covey group skipped`.
#[derive(Debug, clap::Subcommand)]
pub enum Skipped {
    /// List the skipped log entries of all groups
    #[command(after_help = "Examples:\n  covey group skipped list")]
    List,
    /// Show a skipped log entry with its contents, which may include PII
    #[command(after_help = "Examples:\n  covey group skipped show g3 1742\n  \
        covey group skipped show g3 1742 --output json    also prints the entry's bytes")]
    Show(EntryId),
    /// Delete the contents of a skipped log entry. It remains listed
    #[command(after_help = "Examples:\n  covey group skipped delete g3 1742")]
    Delete(EntryId),
}

impl SkipEntry {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        let EntryId { group, index } = self.entry;
        let request = v1::SkipEntryRequest {
            group,
            index,
            dry_run: !self.accept_loss,
        };
        let reply = client.cluster().skip_entry(request).await?.into_inner();
        let states = reply
            .replicas
            .iter()
            .map(|it| format!("{} {}", it.node, it.state));
        Card::default()
            .with("group", group)
            .with("index", index)
            .with("entry", reply.summary)
            .with("replicas", states.collect::<Vec<_>>())
            .print(output);
        let group = GroupId::new(group);
        if self.accept_loss {
            print_notice(&format!(
                "skipped entry {}: `covey group skipped show {group} {index}` shows it",
                entry_name(group, index)
            ));
            return Ok(());
        }
        if reply.replicas.iter().any(|it| it.state == "skipped") {
            print_notice(&format!("entry {} is already skipped", entry_name(group, index)));
            return Ok(());
        }
        print_notice(
            "nothing has changed. A skip rejects this entry's request, and applies all other entries",
        );
        print_notice(
            "the same data under a new request ID stops the group again, so first stop its sender. Covey repeats an internal step \
             itself: if that derives a view from a stored stream, delete the view right after the skip",
        );
        if reply.replicas.iter().any(|it| it.state == "unreachable") {
            print_notice(
                "an unreachable replica skips the entry when it returns. If it has applied the entry, it is rebuilt, and that write is lost",
            );
        }
        print_notice(&format!("next: `{} --accept-loss`", skip_command(group, index)));
        Ok(())
    }
}

impl Skipped {
    pub(super) async fn run(self, client: &Client, output: Output) -> Result<(), CliError> {
        match self {
            Self::List => {
                let request = v1::ListSkippedEntriesRequest {};
                let reply = client.cluster().list_skipped_entries(request).await?;
                listing(reply.into_inner().entries).print(output);
            }
            Self::Show(EntryId { group, index }) => {
                let request = v1::SkippedEntryRequest { group, index };
                let reply = client.cluster().get_skipped_entry(request).await?;
                print(reply.into_inner(), output);
            }
            Self::Delete(EntryId { group, index }) => {
                let request = v1::SkippedEntryRequest { group, index };
                client.cluster().delete_skipped_entry(request).await?;
                let name = entry_name(GroupId::new(group), index);
                print_notice(&format!("deleted the contents of entry {name}"));
            }
        }
        Ok(())
    }
}

fn listing(entries: Vec<v1::SkippedEntry>) -> Listing {
    let mut listing = Listing::new(&["group", "index", "proposed at", "skipped by", "entry", "deleted"]);
    for entry in entries {
        listing.row([
            entry.group.into(),
            entry.index.into(),
            timestamp_json(entry.proposed_at_micros),
            entry.skipped_by.into(),
            entry.summary.into(),
            entry.deleted.into(),
        ]);
    }
    listing
}

fn print(reply: v1::GetSkippedEntryReply, output: Output) {
    let entry = reply.entry.unwrap_or_default();
    let card = Card::default()
        .with("group", entry.group)
        .with("index", entry.index)
        .with("proposed at", timestamp_json(entry.proposed_at_micros))
        .with("skipped by", entry.skipped_by)
        .with("entry", entry.summary)
        .with("deleted", entry.deleted);
    if entry.deleted {
        return card.print(output);
    }
    let decoded = std::panic::catch_unwind(|| Request::decode(&reply.contents).ok());
    let request = decoded.ok().flatten().map(|request| format!("{request:#?}"));
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            print_line(
                request
                    .as_deref()
                    .unwrap_or("this binary cannot decode the entry"),
            );
        }
        Output::Json => {
            let hex: String = reply.contents.iter().map(|byte| format!("{byte:02x}")).collect();
            card.with("request", request).with("hex", hex).print(output);
        }
    }
}
