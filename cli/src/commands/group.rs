//! `covey group`: shows the placement and the log positions of the groups, splits groups, and moves replicas and leaders.

mod skip;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_client::with_long_timeout;
use covey_proto::v1;
use covey_proto::v1::list_groups_reply::Replica;
use covey_state::TimeSpan;

use crate::access::Access;

/// Subcommands of `covey group`.
#[derive(Debug, clap::Subcommand)]
pub enum Group {
    /// List Raft group replicas on the connected node, or on every node with --all-nodes
    #[command(after_help = "Examples:\n  covey group list\n  covey group list --all-nodes --output json")]
    List {
        /// List the replicas on every node
        #[arg(long)]
        all_nodes: bool,
    },
    /// Show a group's desired placement, current placement and load
    #[command(after_help = "Examples:\n  covey group show 3\n  covey group show g3 --output json")]
    Show {
        /// Raft group ID, such as g3. The control group is g0
        #[arg(value_parser = group_number)]
        group: u64,
    },
    /// Move a replica to another node, and pin it there until `covey rebalance` runs or the node leaves
    #[command(after_help = "Examples:\n  covey group move g3 --from n1 --to n4\n\n\
        A move is rejected if it would reduce compliance with the namespace's placement policy.")]
    Move {
        /// Raft group ID, such as g3. The control group is g0
        #[arg(value_parser = group_number)]
        group: u64,
        /// Node to move the replica from
        #[arg(long, value_name = "NODE")]
        from: String,
        /// Node to move the replica to
        #[arg(long, value_name = "NODE")]
        to: String,
        /// How long to wait for the move. Use 0s to return immediately
        #[arg(long, default_value = "10m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Transfer leadership to a voter, and pin it there until `covey rebalance` runs or the voter can no longer lead
    #[command(after_help = "Examples:\n  covey group transfer-leader g3 --to n2")]
    TransferLeader {
        /// Raft group ID, such as g3. The control group is g0
        #[arg(value_parser = group_number)]
        group: u64,
        /// Node to transfer leadership to. Must be a voter in the group
        #[arg(long, value_name = "NODE")]
        to: String,
        /// How long to wait for the transfer. Use 0s to return immediately
        #[arg(long, default_value = "1m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Move half of a data group's entities to a new group, while reads and writes continue
    #[command(after_help = "Examples:\n  covey group split g3\n\n\
        A split cannot be undone. To split all groups of a namespace, use `covey namespace split`.")]
    Split {
        /// Raft group ID, such as g3
        #[arg(value_parser = group_number)]
        group: u64,
        /// How long to wait for the split. Use 0s to return immediately
        #[arg(long, default_value = "10m", value_name = "LENGTH")]
        wait: TimeSpan,
    },
    /// Create a snapshot of a group on the connected node
    #[command(after_help = "Examples:\n  covey group snapshot 3 --endpoint http://127.0.0.1:7410")]
    Snapshot {
        /// Raft group ID, such as g3. The control group is g0
        #[arg(value_parser = group_number)]
        group: u64,
    },
    /// Skip a log entry that has stopped a group, on all replicas, and keep it for inspection
    SkipEntry(skip::SkipEntry),
    /// List, show or delete skipped log entries
    #[command(subcommand)]
    Skipped(skip::Skipped),
}

impl Group {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List { all_nodes } => {
                let request = v1::ListGroupsRequest { all_nodes };
                let reply = client.cluster().list_groups(request).await?.into_inner();
                listing(&reply.replicas).print(access.output);
            }
            Self::Show { group } => print(&show(&client, group).await?, access.output),
            Self::Move {
                group,
                from,
                to,
                wait,
            } => {
                let request = v1::MoveReplicaRequest { group, from, to };
                client.cluster().move_replica(request).await?;
                wait_settled(&client, group, wait).await?;
                print(&show(&client, group).await?, access.output);
            }
            Self::TransferLeader { group, to, wait } => {
                let request = v1::TransferLeaderRequest {
                    group,
                    to: to.clone(),
                };
                client.cluster().transfer_leader(request).await?;
                wait_for_leader(&client, group, &to, wait).await?;
                print(&show(&client, group).await?, access.output);
            }
            Self::Split { group, wait } => print(&split(&client, group, wait).await?, access.output),
            Self::SkipEntry(command) => command.run(&client, access.output).await?,
            Self::Skipped(command) => command.run(&client, access.output).await?,
            Self::Snapshot { group } => {
                let request = with_long_timeout(v1::TakeSnapshotRequest { group });
                let reply = client.admin().take_snapshot(request).await?.into_inner();
                let mut listing = Listing::new(&["group", "index"]);
                listing.row([group.into(), reply.index.into()]);
                listing.print(access.output);
            }
        }
        Ok(())
    }
}

/// Parses a group's number, with or without the prefix `g`.
pub(crate) fn group_number(text: &str) -> Result<u64, String> {
    let number = text.strip_prefix('g').unwrap_or(text);
    number
        .parse()
        .map_err(|_| format!("`{text}` is not a group ID such as g3"))
}

async fn show(client: &Client, group: u64) -> Result<v1::GroupDetail, CliError> {
    let request = v1::GetGroupRequest { group };
    Ok(client.cluster().get_group(request).await?.into_inner())
}

/// Splits a group, and returns its state afterwards.
async fn split(client: &Client, group: u64, wait: TimeSpan) -> Result<v1::GroupDetail, CliError> {
    let request = v1::SplitGroupRequest { group };
    let child = client.cluster().split_group(request).await?.into_inner().child;
    if wait.micros() == 0 {
        return show(client, group).await;
    }
    let detail = wait_for(
        &format!("splitting group g{group}"),
        wait.duration(),
        async || {
            let detail = show(client, group).await?;
            Ok(if detail.splitting_into == child {
                PollOutcome::Pending(format!("copying data to g{child}"))
            } else {
                PollOutcome::Reached(detail)
            })
        },
    )
    .await?;
    print_notice(&format!("group g{child} now has half of the slots of g{group}"));
    Ok(detail)
}

async fn wait_settled(client: &Client, group: u64, wait: TimeSpan) -> Result<(), CliError> {
    if wait.micros() == 0 {
        return Ok(());
    }
    wait_for(&format!("moving group g{group}"), wait.duration(), async || {
        let detail = show(client, group).await?;
        let leader = detail.replicas.iter().find(|replica| replica.role == "leader");
        let members = detail
            .placement
            .iter()
            .flat_map(|placement| placement.voters.iter().chain(&placement.learners));
        let members: Vec<&String> = members.collect();
        let ready = |node: &&&String| leader.is_some_and(|leader| leader.caught_up.contains(node));
        let total = members.len() as u64;
        let text = "members in place".to_owned();
        Ok(if detail.settled {
            PollOutcome::Reached(())
        } else {
            PollOutcome::Partial {
                done: members.iter().filter(ready).count() as u64,
                total,
                text,
            }
        })
    })
    .await?;
    print_notice(&format!("group g{group} has reached its desired placement"));
    Ok(())
}

async fn wait_for_leader(client: &Client, group: u64, to: &str, wait: TimeSpan) -> Result<(), CliError> {
    if wait.micros() == 0 {
        return Ok(());
    }
    wait_for(
        &format!("transferring leadership of group g{group} to node {to}"),
        wait.duration(),
        async || {
            let detail = show(client, group).await?;
            let leader = detail.replicas.iter().find(|replica| replica.role == "leader");
            Ok(match leader {
                Some(leader) if leader.node == to => PollOutcome::Reached(()),
                Some(leader) => PollOutcome::Pending(format!("{} is the leader", leader.node)),
                None => PollOutcome::Pending("no leader".to_owned()),
            })
        },
    )
    .await
}

fn print(detail: &v1::GroupDetail, output: Output) {
    let placement = detail.placement.clone().unwrap_or_default();
    let card = Card::default()
        .with("group", detail.group)
        .with("namespace", detail.namespace.clone())
        .with("policy", detail.policy.clone())
        .with("slots", detail.slots.clone())
        .with("split from", Some(detail.parent).filter(|group| *group > 0))
        .with(
            "splitting into",
            Some(detail.splitting_into).filter(|group| *group > 0),
        )
        .with("settled", detail.settled)
        .with("voters", placement.voters)
        .with("learners", placement.learners)
        .with("preferred leader", placement.preferred_leader)
        .with("revision", placement.revision)
        .with("bytes", placement.bytes)
        .with("load per second", placement.load)
        .with("replicas pinned", placement.replicas_pinned)
        .with("leader pinned", placement.leader_pinned)
        .with("made", placement.made);
    let replicas = listing(&detail.replicas);
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            replicas.print(output);
        }
        Output::Json => card.with("replicas", replicas.json()).print(output),
    }
}

fn listing(replicas: &[Replica]) -> Listing {
    let mut listing = Listing::new(&[
        "group", "node", "role", "term", "leader", "voters", "learners", "log", "applied", "snapshot",
        "bytes", "reads", "fault", "damaged",
    ]);
    for replica in replicas {
        listing.row([
            replica.group.into(),
            replica.node.clone().into(),
            replica.role.clone().into(),
            replica.term.into(),
            replica.leader.clone().into(),
            replica.voters.clone().into(),
            replica.learners.clone().into(),
            replica.last_log_index.into(),
            replica.applied_index.into(),
            replica.snapshot_index.into(),
            replica.bytes.into(),
            replica.reads.into(),
            replica.fault.clone().into(),
            replica.damaged.clone().into(),
        ]);
    }
    listing
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_is_named_with_or_without_its_prefix() {
        assert_eq!((group_number("g3"), group_number("3")), (Ok(3), Ok(3)));
        assert!(group_number("n3").is_err_and(|reason| reason.contains("n3")));
    }
}
