//! `covey node`: lists, adds, drains and removes the nodes of the cluster.

mod evacuation;
mod join;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Listing, print_line, print_notice, timestamp_json};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_state::TimeSpan;

use super::cert::CertDirectory;
use super::status::state_text;
use crate::access::Access;
use crate::clear_text;
use evacuation::{Evacuation, wait_until_evacuated};

/// How a subcommand that moves replicas waits for the end of it.
#[derive(Debug, clap::Args)]
pub struct WaitOptions {
    /// How long to wait for the operation to finish. Use 0s to return immediately
    #[arg(long, default_value = "10m", value_name = "LENGTH")]
    wait: TimeSpan,
}

/// Subcommands of `covey node`.
#[derive(Debug, clap::Subcommand)]
pub enum Node {
    /// List nodes
    #[command(after_help = "Examples:\n  covey node list\n  covey node list --output json")]
    List,
    /// Print the command that joins a new node to the cluster
    #[command(
        after_help = "Examples:\n  covey node add\n  covey node add --data-dir n4 --host 10.0.0.4 --wait 5m\n\n\
        If the cluster uses TLS, run this command on the machine that has ca.key. The new node then\n\
        receives its certificate from the cluster."
    )]
    Add {
        /// Data directory of the new node
        #[arg(long, default_value = "covey-data", value_name = "DIR")]
        data_dir: String,
        /// IP address of the new node
        #[arg(long, default_value = "127.0.0.1", value_name = "HOST")]
        host: String,
        /// API port of the new node. The peer port is one higher [default: the first port unused by other nodes on the host]
        #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(..65535))]
        port: Option<u16>,
        /// How long to wait for the new node to join and receive its replicas
        #[arg(long, value_name = "LENGTH")]
        wait: Option<TimeSpan>,
        #[command(flatten)]
        authority: CertDirectory,
    },
    /// Wait until a node is active and no Raft groups are moving
    #[command(after_help = "Examples:\n  covey node wait n4\n  covey node wait n4 --wait 2m")]
    Wait {
        /// Node ID, such as n2
        node: String,
        #[command(flatten)]
        wait_options: WaitOptions,
    },
    /// Move leadership and model replicas off a node, leaving its data in place
    #[command(
        after_help = "Examples:\n  covey node drain n2      before a restart or upgrade\n  covey node undrain n2"
    )]
    Drain {
        /// Node ID, such as n2
        node: String,
        #[command(flatten)]
        wait_options: WaitOptions,
    },
    /// Return a drained or decommissioning node to service
    #[command(after_help = "Examples:\n  covey node undrain n2")]
    Undrain {
        /// Node ID, such as n2
        node: String,
    },
    /// Move all data and workloads off a node
    #[command(
        after_help = "Examples:\n  covey node decommission n2      before removing the node\n  covey node remove n2"
    )]
    Decommission {
        /// Node ID, such as n2
        node: String,
        #[command(flatten)]
        wait_options: WaitOptions,
    },
    /// Permanently remove a decommissioned node
    #[command(
        after_help = "Examples:\n  covey node remove n2\n\nNode IDs are never reused. A removed node must rejoin as a new node."
    )]
    Remove {
        /// Node ID, such as n2
        node: String,
        /// Remove an unreachable node even if it may hold the only copy of a model, dataset or other artifact
        #[arg(long)]
        allow_artifact_loss: bool,
    },
}

impl Node {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        match self {
            Self::List => {
                node_listing(&status(&client).await?.nodes).print(access.output);
                Ok(())
            }
            Self::Add {
                data_dir,
                host,
                port,
                wait,
                authority,
            } => {
                let existing = status(&client).await?;
                let command = start_command(&existing, &data_dir, &host, port)?;
                let credential = join::prepare(&client, &existing, &host, &authority).await?;
                if existing.encrypted_at_rest {
                    let remedy = "add --key-file or --key-command to this command";
                    clear_text::warn_about("the cluster is encrypted at rest", "the new node's data", remedy);
                }
                print_line(&credential.add_to_command(&command, &host));
                match wait {
                    Some(wait) => wait_for_new_node(&client, &existing, wait).await,
                    None => Ok(()),
                }
            }
            Self::Wait { node, wait_options } => wait_settled(&client, &node, wait_options.wait).await,
            Self::Drain { node, wait_options } => {
                set_state(&client, &node, v1::NodeState::Draining).await?;
                crate::residency::warn_about_drain(&client, &node).await;
                wait_until_evacuated(&client, &node, wait_options.wait, Evacuation::Leadership).await
            }
            Self::Undrain { node } => set_state(&client, &node, v1::NodeState::Active).await,
            Self::Decommission { node, wait_options } => {
                set_state(&client, &node, v1::NodeState::Decommissioning).await?;
                wait_until_evacuated(&client, &node, wait_options.wait, Evacuation::Replicas).await
            }
            Self::Remove {
                node,
                allow_artifact_loss,
            } => {
                let request = v1::SetNodeStateRequest {
                    node,
                    state: v1::NodeState::Removed.into(),
                    allow_artifact_loss,
                };
                send_state(&client, request).await
            }
        }
    }
}

/// The nodes as rows.
pub(crate) fn node_listing(nodes: &[v1::Node]) -> Listing {
    let mut listing = Listing::new(&[
        "node",
        "state",
        "health",
        "reachable",
        "clock",
        "disk",
        "api",
        "peer",
        "region",
        "zone",
        "replicas",
        "leaders",
        "version",
        "joined",
        "certificate ends",
    ]);
    for node in nodes {
        listing.row([
            node.id.clone().into(),
            state_text(node.state),
            health(node).into(),
            node.reachable.into(),
            clock(node).into(),
            disk(node).into(),
            node.api_addr.clone().into(),
            node.peer_addr.clone().into(),
            node.region.clone().into(),
            node.zone.clone().into(),
            node.replicas.into(),
            node.leaders.into(),
            node.binary.clone().into(),
            timestamp_json(node.joined_at_micros),
            timestamp_json(node.certificate_ends_at_micros),
        ]);
    }
    listing
}

/// Formats a node's reachability.
fn health(node: &v1::Node) -> String {
    let silent_seconds = node.unheard_ms / 1_000;
    match (node.state(), node.dead, silent_seconds) {
        (v1::NodeState::Removed, ..) => String::new(),
        (_, true, _) => format!("dead, {silent_seconds}s"),
        (_, false, 0) if node.serves_only => "live, serves only".to_owned(),
        (_, false, 0) => "live".to_owned(),
        (_, false, _) => format!("silent, {silent_seconds}s"),
    }
}

/// Formats a node's clock offset from the other nodes.
fn clock(node: &v1::Node) -> String {
    if !node.reachable {
        return String::new();
    }
    let seconds = node.clock_ahead_ms as f64 / 1_000.0;
    let doubted = if node.clock_doubted { ", doubted" } else { "" };
    format!("{seconds:+.3}s{doubted}")
}

/// Formats a node's disk usage.
fn disk(node: &v1::Node) -> String {
    if node.disk_bytes == 0 {
        return String::new();
    }
    let used = 100.0 * node.disk_bytes.saturating_sub(node.disk_free_bytes) as f64 / node.disk_bytes as f64;
    let full = if node.disk_full { ", full" } else { "" };
    format!("{used:.0}%{full}")
}

pub(crate) async fn status(client: &Client) -> Result<v1::ClusterStatus, CliError> {
    Ok(client
        .cluster()
        .get_status(v1::GetStatusRequest {})
        .await?
        .into_inner())
}

async fn set_state(client: &Client, node: &str, state: v1::NodeState) -> Result<(), CliError> {
    let request = v1::SetNodeStateRequest {
        node: node.to_owned(),
        state: state.into(),
        allow_artifact_loss: false,
    };
    send_state(client, request).await
}

async fn send_state(client: &Client, request: v1::SetNodeStateRequest) -> Result<(), CliError> {
    let node = request.node.clone();
    let state = state_text(request.state);
    client.cluster().set_node_state(request).await?;
    print_notice(&format!("node {node} is {}", state.as_str().unwrap_or_default()));
    Ok(())
}

fn find<'a>(status: &'a v1::ClusterStatus, node: &str) -> Result<&'a v1::Node, CliError> {
    let existing = status.nodes.iter().find(|each| each.id == node);
    existing
        .ok_or_else(|| CliError::rejected(format!("node `{node}` does not exist"), "see `covey node list`"))
}

/// The command that starts one more node. It joins through every reachable node and uses ports that no node on that host has.
fn start_command(
    status: &v1::ClusterStatus,
    data_dir: &str,
    host: &str,
    port: Option<u16>,
) -> Result<String, CliError> {
    let present = status
        .nodes
        .iter()
        .filter(|node| node.state() != v1::NodeState::Removed);
    let used_ports: Vec<u16> = present
        .clone()
        .flat_map(|node| [&node.api_addr, &node.peer_addr])
        .filter_map(|address| address.rsplit_once(':'))
        .filter(|(node_host, _)| *node_host == host)
        .filter_map(|(_, port)| port.parse().ok())
        .collect();
    let first = covey_proto::API_PORT;
    let free = |port: &u16| !used_ports.contains(port) && !used_ports.contains(&(port + 1));
    let found = (first..u16::MAX - 10).step_by(10).find(free);
    let port = port
        .or(found)
        .ok_or_else(|| CliError::usage(format!("no free port on `{host}`"), "specify one with --port"))?;
    let seeds: Vec<&str> = present
        .filter(|node| node.reachable)
        .map(|node| node.api_addr.as_str())
        .collect();
    let seeds = seeds.join(",");
    let peers = port + 1;
    let listen = format!("--api-listen {host}:{port} --peer-listen {host}:{peers}");
    Ok(format!(
        "covey start --data-dir {data_dir} {listen} --join {seeds}"
    ))
}

async fn wait_for_new_node(
    client: &Client,
    before: &v1::ClusterStatus,
    wait: TimeSpan,
) -> Result<(), CliError> {
    let joined = wait_for("waiting for a node to join", wait.duration(), async || {
        let current = status(client).await?;
        let new = current
            .nodes
            .into_iter()
            .find(|node| before.nodes.iter().all(|existing| existing.id != node.id));
        Ok(new.map_or_else(
            || PollOutcome::Pending("no new node yet".to_owned()),
            PollOutcome::Reached,
        ))
    })
    .await?;
    print_notice(&format!("node {} has joined", joined.id));
    wait_settled(client, &joined.id, wait).await
}

async fn wait_settled(client: &Client, node: &str, wait: TimeSpan) -> Result<(), CliError> {
    wait_for(&format!("waiting for node {node}"), wait.duration(), async || {
        let current = status(client).await?;
        let ready = find(&current, node)?;
        if !ready.reachable && ready.state() == v1::NodeState::Removed {
            return Err(CliError::rejected(
                format!("node `{node}` was removed"),
                "see `covey node list`",
            ));
        }
        Ok(match (ready.reachable, current.groups_moving) {
            (true, 0) => PollOutcome::Reached(()),
            (true, _) => move_progress(&current),
            (false, _) => PollOutcome::Pending("it is not reachable yet".to_owned()),
        })
    })
    .await?;
    print_notice(&format!("node {node} is ready"));
    Ok(())
}

/// The progress of the groups whose replicas are moving.
fn move_progress<T>(status: &v1::ClusterStatus) -> PollOutcome<T> {
    let mut text = format!("members in place, {} groups are moving", status.groups_moving);
    if let copies @ 1.. = status.artifacts.unwrap_or_default().missing_copies {
        text += &format!(", {copies} artifact copies are missing");
    }
    PollOutcome::Partial {
        done: status.members_in_place,
        total: status.members_wanted,
        text,
    }
}

/// Waits until no group is moving.
pub(crate) async fn wait_for_moves(client: &Client, label: &str, wait: TimeSpan) -> Result<(), CliError> {
    if wait.micros() == 0 {
        return Ok(());
    }
    wait_for(label, wait.duration(), async || {
        let current = status(client).await?;
        Ok(if current.groups_moving == 0 {
            PollOutcome::Reached(())
        } else {
            move_progress(&current)
        })
    })
    .await?;
    print_notice("every group has reached its desired placement");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_command_avoids_the_ports_that_are_taken() {
        let node = v1::Node {
            id: "n1".to_owned(),
            api_addr: "127.0.0.1:7400".to_owned(),
            peer_addr: "127.0.0.1:7401".to_owned(),
            state: v1::NodeState::Active.into(),
            reachable: true,
            ..v1::Node::default()
        };
        let status = v1::ClusterStatus {
            nodes: vec![node],
            ..v1::ClusterStatus::default()
        };
        let command = start_command(&status, "n2", "127.0.0.1", None).unwrap();
        let expected = "covey start --data-dir n2 --api-listen 127.0.0.1:7410 --peer-listen 127.0.0.1:7411 \
                        --join 127.0.0.1:7400";
        assert_eq!(command, expected);
    }
}
