//! Serving, drift and pipelines from a client's point of view, with several real nodes of the built binary.

mod alerts;
mod batch;
mod builds;
mod catalog_visibility;
mod connect;
mod cost;
mod drift;
mod ensembles;
mod explanations;
mod fallback;
mod models;
mod predictions;
mod repository;
mod rollouts;
mod scaling;
mod traces;
pub(crate) mod world;

use covey_proto::v1;
use covey_testkit::nodes::Nodes;
use world::trips;

/// The number of data groups in these tests.
pub(crate) const GROUPS: u64 = 4;

/// Starts `count` nodes with these options. Position 0 is `n1`, and so on.
async fn start_with_options(count: usize, options: &[&str]) -> Nodes {
    Nodes::start_in_order(count, GROUPS, |_, node| node.set_options(options)).await
}

/// Starts one node for each entry, which has its injected faults, for instance `serving::score=1*panic`.
async fn start_with_faults(faults: &[&str]) -> Nodes {
    Nodes::start_in_order(faults.len(), GROUPS, |position, node| {
        node.set_fail_points(faults[position])
    })
    .await
}

/// A request to the deployment `live`.
fn request(rows: v1::Table, raw: bool) -> v1::PredictRequest {
    let deployment = "live".to_owned();
    let rows = Some(rows);
    v1::PredictRequest {
        deployment,
        rows,
        raw,
        ..v1::PredictRequest::default()
    }
}

/// A cluster with a model that was trained on four days and is served as `live`.
async fn start_with_model(nodes: usize, replicas: u32) -> Nodes {
    let cluster = start_with_options(nodes, &[]).await;
    train_and_deploy(&cluster, replicas).await;
    cluster
}

async fn train_and_deploy(cluster: &Nodes, replicas: u32) {
    world::declare(cluster).await;
    world::push(cluster, &trips(0..4, 0.0)).await;
    world::build(cluster, 4).await;
    let version = world::train(cluster, "first", 1.0, "champion").await;
    world::deploy(cluster, "live", replicas, version).await;
}
