//! `covey status`: a summary of the cluster's state.

use std::time::Duration;

use covey_cli_core::clock::now;
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, print_line, print_notice, timestamp_json};
use covey_client::Client;
use covey_files::format_timestamp;
use covey_proto::metadata::{ALLOW_STALE, STALENESS};
use covey_proto::v1;
use covey_state::ClusterVersion;
use covey_state::time_span::DAY;
use covey_state::topology::skip::skip_command;
use serde_json::Value as Json;
use tonic::Request;
use tonic::metadata::MetadataValue;

use super::node::node_listing;
use crate::access::Access;

/// How long before a certificate expires to warn, in microseconds.
const EXPIRY_WARNING: i64 = 30 * DAY;
/// The timeout for reading a node's local state, after the wait for a quorum has failed.
const LOCAL_STATE_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of `covey status`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey status\n  covey status --endpoint http://10.0.0.3:7400 --output json"
)]
pub struct Status {}

impl Status {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let client = access.connect().await?;
        let (status, unavailable) = read(&client).await?;
        let nodes = node_listing(&status.nodes);
        let streams = stream_listing(&status.stream_recoveries);
        let incomplete = status.stream_recoveries.iter().map(|it| it.incomplete.len());
        let mut card = Card::default()
            .with("cluster", status.name.clone())
            .with("id", status.id.clone())
            .with("groups", status.groups)
            .with("replication factor", status.replication_factor)
            .with("version", status.version)
            .with("groups moving", status.groups_moving)
            .with("groups splitting", status.groups_splitting)
            .with("groups without leader", status.groups_without_leader)
            .with(
                "artifact copies missing",
                status.artifacts.map(|health| health.missing_copies),
            )
            .with("artifacts lost", status.artifacts.map(|health| health.lost_files))
            .with("groups recovering", status.groups_recovering.len())
            .with("views incomplete", incomplete.sum::<usize>())
            .with(
                "reclaimable bytes",
                status
                    .nodes
                    .iter()
                    .map(|node| node.reclaimable_bytes)
                    .sum::<u64>(),
            )
            .with("dropped features", status.dropped_features);
        match access.output {
            Output::Table => {
                card.print(access.output);
                print_line("");
                nodes.print(access.output);
                if !streams.is_empty() {
                    print_line("");
                    streams.print(access.output);
                }
            }
            Output::Json => {
                card = card.with("nodes", nodes.json());
                card = card.with("stream recoveries", streams.json());
                card.print(access.output);
            }
        }
        advise(&status);
        advise_on_data(&status);
        status.stream_recoveries.iter().for_each(advise_on_stream);
        if status
            .artifacts
            .is_some_and(|health| health.missing_copies + health.lost_files > 0)
        {
            print_notice("some artifacts are lost or under-replicated: `covey verify` repairs or lists them");
        }
        unavailable.map_or(Ok(()), Err)
    }
}

/// The status. Without a quorum, it is the node's local state, and comes with the error to exit with: scripts use this subcommand
/// to wait for a quorum and to check for one.
async fn read(client: &Client) -> Result<(v1::ClusterStatus, Option<CliError>), CliError> {
    let mut confirmed = Request::new(v1::GetStatusRequest {});
    let disallowed = MetadataValue::from_static("false");
    confirmed.metadata_mut().insert(ALLOW_STALE, disallowed);
    let error = match client.cluster().get_status(confirmed).await {
        Ok(reply) => return Ok((reply.into_inner(), None)),
        Err(status) => CliError::from(status),
    };
    if !error.is_unavailable() {
        return Err(error);
    }
    let mut local = Request::new(v1::GetStatusRequest {});
    local.set_timeout(LOCAL_STATE_TIMEOUT);
    let Ok(reply) = client.cluster().get_status(local).await else {
        return Err(error);
    };
    let is_stale = reply.metadata().contains_key(STALENESS);
    Ok((reply.into_inner(), is_stale.then_some(error)))
}

/// Prints advice for each problem in the status.
fn advise(status: &v1::ClusterStatus) {
    for node in status
        .nodes
        .iter()
        .filter(|node| !node.reachable && node.state() != v1::NodeState::Removed)
    {
        print_notice(&format!(
            "node {} is unreachable: restart it, or `covey node decommission {}`",
            node.id, node.id
        ));
    }
    let soon = now().plus_micros(EXPIRY_WARNING).micros();
    for node in status
        .nodes
        .iter()
        .filter(|node| (1..soon).contains(&node.certificate_ends_at_micros))
    {
        print_notice(&format!(
            "the certificate of node {} expires at {}: renew it with `covey cert create-node {} --host HOST`, and replace its files on the node",
            node.id,
            format_timestamp(node.certificate_ends_at_micros),
            node.certificate
        ));
    }
    for node in status.nodes.iter().filter(|node| node.clock_doubted) {
        print_notice(&format!(
            "node {} rejects writes: its clock differs from the others'; check its time synchronisation (NTP)",
            node.id
        ));
    }
    for node in status.nodes.iter().filter(|node| node.disk_full) {
        print_notice(&format!(
            "the disk of node {} is full: free up space on the volume of its data directory, or add a node with `covey node add`",
            node.id
        ));
    }
    let present = status
        .nodes
        .iter()
        .filter(|node| node.state() != v1::NodeState::Removed);
    let supported = present.map(|node| ClusterVersion::of_binary(&node.binary)).min();
    if supported.is_some_and(|supported| supported.get() > status.version) {
        print_notice(
            "every node runs a newer release than the cluster began with: `covey upgrade finalize` completes the upgrade",
        );
    }
    let active = status
        .nodes
        .iter()
        .filter(|node| node.state() == v1::NodeState::Active)
        .count();
    if active < usize::try_from(status.replication_factor).unwrap_or(usize::MAX) {
        let missing = format!(
            "{active} of {} nodes for full replication",
            status.replication_factor
        );
        print_notice(&format!("{missing}: see `covey node add`"));
    }
}

/// Prints advice about unavailable and unneeded data.
fn advise_on_data(status: &v1::ClusterStatus) {
    for entry in &status.stopped_entries {
        let group = covey_state::GroupId::new(entry.group);
        print_notice(&format!(
            "log entry {} has stopped group {group} on {}: `{}` shows the entry, and skips it with --accept-loss",
            entry.index,
            entry.nodes.join(", "),
            skip_command(group, entry.index)
        ));
    }
    if status.groups_without_leader > status.stopped_entries.len() as u64 {
        print_notice(
            "some groups have no leader: writes to them wait until a majority of their nodes is back; if those are lost, see `covey recover groups`",
        );
    }
    if status.dropped_features > 0 {
        print_notice("dropped features still take disk space: `covey reclaim --dry-run` lists them");
    }
}

/// The streams that a recovery or restore has affected.
fn stream_listing(recoveries: &[v1::StreamRecovery]) -> Listing {
    let mut listing = Listing::new(&[
        "stream",
        "state",
        "incomplete views",
        "reconciled at",
        "rebuilt events",
        "kept events",
        "missing columns",
    ]);
    for recovery in recoveries {
        let state = if recovery.in_progress { "reconciling" } else { "reconciled" };
        let incomplete: Vec<&str> = recovery.incomplete.iter().map(|it| it.view.as_str()).collect();
        listing.row([
            recovery.stream.clone().into(),
            state.into(),
            incomplete.into(),
            timestamp_json(recovery.reconciled_at_micros),
            recovery.rebuilt_events.into(),
            recovery.kept_events.into(),
            recovery.missing_columns.clone().into(),
        ]);
    }
    listing
}

fn advise_on_stream(recovery: &v1::StreamRecovery) {
    let stream = &recovery.stream;
    if !recovery.incomplete.is_empty() {
        let subject = if stream.is_empty() {
            "a stream".to_owned()
        } else {
            format!("stream `{stream}`")
        };
        print_notice(&format!(
            "{subject} is being reconciled with its views: linearizable reads of the incomplete ones wait until that ends"
        ));
    } else if !recovery.in_progress && recovery.kept_events > 0 {
        print_notice(&format!(
            "the last recovery of stream `{stream}` kept {} events only in views: push them again, unless you have",
            recovery.kept_events
        ));
    }
}

/// Formats a node's state.
pub(crate) fn state_text(state: i32) -> Json {
    let text = match v1::NodeState::try_from(state) {
        Ok(v1::NodeState::Active) => "active",
        Ok(v1::NodeState::Draining) => "draining",
        Ok(v1::NodeState::Decommissioning) => "decommissioning",
        Ok(v1::NodeState::Removed) => "removed",
        Ok(v1::NodeState::Unspecified) | Err(_) => "unknown",
    };
    text.into()
}
