//! Cost attribution for models, views and training sets. Collects usage and storage from every node, and file sizes from the
//! groups.
//!
//! Each node counts usage from its startup, and adds it to the stored totals periodically and for each report.

mod bill;
mod flush;

use std::collections::BTreeMap;
use std::time::Duration;

use covey_auth::Visibility;
use covey_cluster::Consistency;
use covey_datasets::dataset;
use covey_membership::activity;
use covey_proto::node::v1 as node_v1;
use covey_proto::v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_runtime::group_client::same_kind;
use covey_state::access::ObjectKind;
use covey_state::access::usage::Usage;
use covey_state::registry::Artifact;
use covey_state::topology::NodeState;
use covey_state::{ClusterFeature, Digest, GroupId, Key, NodeId, Record};
use covey_storage::StateUsage;
use futures::future::{BoxFuture, join, join_all};
use tokio::time::{Instant, timeout_at};

use self::bill::{Bill, Files, is_reported};

pub use self::flush::{flush_before_stop, run_flusher};

/// The timeout for a node's report, and the part of it for measuring storage.
const REPORT_TIMEOUT: Duration = Duration::from_secs(20);
const MEASURE_TIMEOUT: Duration = Duration::from_secs(15);
/// The approximate number of keys sampled per table to estimate its size.
const SAMPLE_KEYS: usize = 500_000;

/// The costs of the objects that a request may see, on all nodes.
pub fn cluster_costs<'a>(
    context: &'a Context,
    caller: &'a Caller,
    visibility: &'a Visibility,
) -> BoxFuture<'a, Result<v1::GetCostsReply, Failure>> {
    Box::pin(async move {
        let catalog = context.control.current();
        let caller = &caller.clone().for_listing();
        let nodes = catalog.nodes.values();
        let nodes = nodes.filter(|node| node.state != NodeState::Removed);
        let queries = nodes.map(|node| query_node(context, caller, node.id));
        let (reports, files) = join(join_all(queries), files(context, caller, visibility)).await;
        let files = files?;
        let now = context.clock.now();
        let stored = stored_usage(context, caller).await?;
        let bill = Bill {
            catalog: &catalog,
            nodes: &reports,
            stored: &stored,
            now,
            visibility,
        };
        Ok(bill.reply(&files))
    })
}

/// The stored usage of all views, and of the models in the groups that the request lists.
async fn stored_usage(context: &Context, caller: &Caller) -> Result<BTreeMap<Key, Usage>, Failure> {
    let groups = &context.groups;
    let from = Key::Usage(String::new());
    let fresh = Consistency::Linearizable;
    // Nodes of earlier releases cannot decode the key.
    if context
        .control
        .current()
        .version()
        .lacks(ClusterFeature::Projects)
    {
        return Ok(BTreeMap::new());
    }
    let homes = groups.listed_groups(caller);
    let mut records = groups
        .scan_groups(caller, &homes, &from, same_kind, fresh)
        .await?;
    records.extend(
        groups
            .scan_all(caller, GroupId::CONTROL, from, same_kind, fresh)
            .await?,
    );
    let usage = records.into_iter().filter_map(|(key, record)| match record {
        Record::Usage(usage) => Some((key, usage)),
        _ => None,
    });
    Ok(usage.collect())
}

/// This node's usage and storage.
pub async fn local_costs(context: &Context) -> node_v1::NodeCosts {
    let is_flushed = flush::flush(context).await.unwrap_or(false);
    let sizes = measure_storage(context).await;
    let weighing = match &sizes {
        None => v1::Weighing::Unspecified,
        Some(sizes) if sizes.is_sampled => v1::Weighing::Sampled,
        Some(_) => v1::Weighing::Whole,
    };
    let sizes = sizes.unwrap_or_default();
    let node_activity = activity::collect_local(context);
    let spending = &context.metrics.usage;
    let active = node_activity
        .deployments
        .into_iter()
        .filter(|each| each.requests > 0);
    let views = sizes.views.iter();
    node_v1::NodeCosts {
        counted_seconds: spending.since.elapsed().as_secs_f64(),
        processor_seconds: node_activity.processor_seconds,
        models: spending.models.totals(),
        reads: spending.reads.totals(),
        pushes: spending.pushes.totals(),
        asked_deployments: active.map(|each| each.deployment).collect(),
        weighing: weighing.into(),
        view_bytes: views.map(|(view, bytes)| (view.get(), *bytes)).collect(),
        deployment_bytes: sizes.deployments,
        other_bytes: sizes.other,
        is_flushed,
    }
}

async fn query_node(
    context: &Context,
    caller: &Caller,
    node: NodeId,
) -> (NodeId, Option<node_v1::NodeCosts>) {
    if node == context.groups.node() {
        return (node, Some(local_costs(context).await));
    }
    let caller = caller.clone().with_deadline(Instant::now() + REPORT_TIMEOUT);
    let query = async {
        let mut peer = context.peers.node_peer(node).ok()?;
        let response = peer.tell_costs(caller.request(node_v1::TellCostsRequest {}));
        Some(response.await.ok()?.into_inner())
    };
    (node, timeout_at(caller.deadline, query).await.ok().flatten())
}

/// Measures storage in a low-priority job.
async fn measure_storage(context: &Context) -> Option<StateUsage> {
    let state = context.groups.statedb().clone();
    let until = Instant::now() + MEASURE_TIMEOUT;
    let work = move || state.estimate_usage(SAMPLE_KEYS, &|| Instant::now() < until);
    let measured = timeout_at(until, context.compute.run(work)).await.ok()?;
    measured
        .inspect_err(|error| tracing::warn!(reason = chain(error), "failed to measure storage usage"))
        .ok()?
}

/// The files of the reported models and training sets.
async fn files(context: &Context, caller: &Caller, visibility: &Visibility) -> Result<Vec<Files>, Failure> {
    let stored = |name: &str, files: Vec<&Artifact>| {
        let distinct: BTreeMap<Digest, u64> = files.iter().map(|file| (file.digest, file.bytes)).collect();
        let copies = context.groups.members(context.groups.group_of_name(name)).len();
        distinct.values().sum::<u64>() * copies as u64
    };
    let mut found = Vec::new();
    for (model, _) in registry::models(context, caller).await? {
        if !is_reported(visibility, ObjectKind::Model, &model.name) {
            continue;
        }
        let versions = registry::versions(context, caller, &model.name).await?;
        let files = versions.iter().flat_map(|version| &version.spec.artifacts);
        found.push(Files {
            kind: bill::MODEL,
            bytes: stored(&model.name, files.collect()),
            service: versions.last().and_then(|newest| newest.spec.service.clone()),
            name: model.name,
        });
    }
    let mut sets = dataset::list(context, caller, "").await?;
    sets.retain(|set| is_reported(visibility, ObjectKind::Dataset, &set.spec.name));
    sets.sort_by_key(|set| (set.spec.name.clone(), set.version));
    for versions in sets.chunk_by(|one, other| one.spec.name == other.spec.name) {
        let newest = &versions.last().expect("a chunk is not empty").spec;
        let retained = versions.iter().filter(|version| version.erased_at.is_none());
        found.push(Files {
            kind: bill::DATASET,
            name: newest.name.clone(),
            service: Some(newest.service.clone()),
            bytes: stored(&newest.name, retained.map(|version| &version.artifact).collect()),
        });
    }
    Ok(found)
}
