//! Checks at the end of a run that all replicas hold the same data: reads the items from every node's own replicas, and then lets
//! the cluster compare all groups.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::consistency::{Kind, Local};
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::verify_group_reply::Reply;
use tokio::time::{Instant, timeout};

use crate::client::{EVENT_TIME, column, consistency, text};
use crate::fleet::Fleet;
use crate::history::Event;
use crate::waiting::{pause, until};
use crate::workload::{CELLS, COUNTED, WorkloadKind};

/// Time limit for all replicas to reach the same log index.
const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
/// Time limit for one comparison of a group's replicas.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(20);
/// The pause before groups are compared again, if they differed or could not be compared.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// Items in one read request.
const READ_BATCH_SIZE: usize = 1_000;

/// Describes everything that differs between nodes: items, or else whole groups.
pub(crate) async fn find(fleet: &Fleet, history: &[Event]) -> Result<Vec<String>> {
    wait_for_convergence(fleet).await?;
    let mut differences = Vec::new();
    for (service, items) in [
        (
            CELLS,
            items(history, &[WorkloadKind::Rows, WorkloadKind::Follower]),
        ),
        (
            COUNTED,
            items(history, &[WorkloadKind::Set, WorkloadKind::Window]),
        ),
    ] {
        for batch in items.chunks(READ_BATCH_SIZE) {
            let first = read_local(fleet, 1, service, batch).await?;
            for number in 2..=fleet.size() {
                let other = read_local(fleet, number, service, batch).await?;
                let pairs = batch.iter().zip(first.iter().zip(&other));
                differences.extend(
                    pairs.filter(|(_, (a, b))| a != b).map(|(item, (a, b))| {
                        format!("{item}: node 1 holds {a:?}, node {number} holds {b:?}")
                    }),
                );
            }
        }
    }
    let deadline = Instant::now() + CONVERGENCE_TIMEOUT;
    while let Err(error) = compare_groups(fleet).await {
        if Instant::now() >= deadline {
            differences.push(format!("{error:#}"));
            break;
        }
        pause(RETRY_INTERVAL).await;
    }
    Ok(differences)
}

/// Waits until all replicas have applied the same entries.
pub(crate) async fn wait_for_convergence(fleet: &Fleet) -> Result<()> {
    until(
        "all replicas have applied the same entries",
        CONVERGENCE_TIMEOUT,
        async || applied_indexes_match(fleet).await,
    )
    .await
}

/// The keys of these workloads, which are items of the feature store, without duplicates.
fn items(history: &[Event], kinds: &[WorkloadKind]) -> Vec<String> {
    let named = |event: &&Event| kinds.iter().any(|kind| kind.name() == event.workload);
    let keys = history.iter().filter(named).map(|event| event.key.clone());
    let mut keys: Vec<String> = keys.filter(|key| !key.contains(' ')).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}

/// Reads all features of `items` from a node's local replicas.
async fn read_local(
    fleet: &Fleet,
    number: usize,
    service: &str,
    items: &[String],
) -> Result<Vec<Vec<v1::Value>>> {
    let request = v1::GetOnlineFeaturesRequest {
        service: service.to_owned(),
        entities: Some(v1::Table {
            columns: vec![column("item", items.iter().map(|item| text(item)).collect())],
            ..v1::Table::default()
        }),
        as_of_micros: vec![EVENT_TIME + 1],
        consistency: Some(consistency(Kind::Local(Local {}))),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let condition = format!("node {number} serves a local read");
    let reply = until(&condition, CONVERGENCE_TIMEOUT, async || {
        let mut features = FeaturesClient::new(fleet.channel(number).ok()?);
        features.get_online_features(request.clone()).await.ok()
    })
    .await?;
    let columns = reply.into_inner().features.unwrap_or_default().columns;
    let row = |index: usize| {
        columns
            .iter()
            .filter_map(|column| column.values.get(index).cloned())
            .collect()
    };
    Ok((0..items.len()).map(row).collect())
}

/// Whether all replicas of each group have applied the same index; `Some` if so.
async fn applied_indexes_match(fleet: &Fleet) -> Option<()> {
    let mut client = ClusterClient::new(fleet.channel(1).ok()?);
    let request = v1::ListGroupsRequest { all_nodes: true };
    let replicas = client.list_groups(request).await.ok()?.into_inner().replicas;
    let mut applied: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    for replica in &replicas {
        applied
            .entry(replica.group)
            .or_default()
            .push(replica.applied_index);
    }
    let converged = |indexes: &Vec<u64>| {
        indexes.len() == fleet.size() && indexes.iter().all(|index| *index == indexes[0])
    };
    (!applied.is_empty() && applied.values().all(converged)).then_some(())
}

/// Has the cluster compare all data of all groups' replicas. The error describes the differences.
pub(crate) async fn compare_groups(fleet: &Fleet) -> Result<()> {
    for group in 0..=fleet.groups() {
        let verdict = timeout(COMPARE_TIMEOUT, verify_group(fleet, group)).await;
        let verdict = verdict.with_context(|| format!("comparing group {group} timed out"))??;
        let results: Vec<String> = verdict
            .replicas
            .iter()
            .map(|replica| format!("{} {}: {}", replica.node, replica.verdict, replica.detail))
            .collect();
        ensure!(
            verdict.equal && results.len() >= 3,
            "group {group}: {}",
            results.join(", ")
        );
    }
    Ok(())
}

async fn verify_group(fleet: &Fleet, group: u64) -> Result<v1::GroupVerdict> {
    let mut last = None;
    for number in 1..=fleet.size() {
        let request = v1::VerifyGroupRequest { group, repair: false };
        let response = ClusterClient::new(fleet.channel(number)?)
            .verify_group(request)
            .await;
        match response {
            Ok(replies) => {
                let mut replies = replies.into_inner();
                while let Some(reply) = replies.message().await? {
                    if let Some(Reply::Verdict(verdict)) = reply.reply {
                        return Ok(verdict);
                    }
                }
            }
            Err(status) => last = Some(status),
        }
    }
    match last {
        Some(status) => Err(status).with_context(|| format!("cannot compare group {group}")),
        None => bail!("the comparison of group {group} ended without a verdict"),
    }
}
