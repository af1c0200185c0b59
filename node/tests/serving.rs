//! Serving, drift and pipelines from a client's point of view, with several real nodes of the built binary.

mod alerts;
mod batch;
mod builds;
mod catalog_visibility;
pub(crate) mod cluster;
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

use cluster::Cluster;
use covey_proto::v1;
use world::trips;

/// A request to the deployment `live`.
fn request(rows: v1::Table, raw: bool) -> v1::PredictRequest {
    let (deployment, rows) = ("live".to_owned(), Some(rows));
    v1::PredictRequest {
        deployment,
        rows,
        raw,
        ..v1::PredictRequest::default()
    }
}

/// A cluster with a model that was trained on four days and is served as `live`.
async fn start_with_model(nodes: usize, replicas: u32) -> Cluster {
    let cluster = Cluster::start(nodes).await;
    train_and_deploy(&cluster, replicas).await;
    cluster
}

async fn train_and_deploy(cluster: &Cluster, replicas: u32) {
    world::declare(cluster).await;
    world::push(cluster, &trips(0..4, 0.0)).await;
    world::build(cluster, 4).await;
    let version = world::train(cluster, "first", 1.0, "champion").await;
    world::deploy(cluster, "live", replicas, version).await;
}
