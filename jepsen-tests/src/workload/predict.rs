//! Predictions that include the client's own writes. A client writes a feature and requests a prediction that must include the
//! write, from any node. The prediction must match the feature value that the response reports.

use std::time::Duration;

use anyhow::{Result, bail};
use covey_proto::v1;
use covey_proto::v1::consistency::{AtLeast, Kind};
use covey_proto::v1::serving_client::ServingClient;

use super::catalog::CELL_VALUE;
use super::monotonic::{MonotonicItems, RETRY_INTERVAL, TRIES_MAX};
use super::versions::MODELS;
use super::{Workload, WorkloadKind};
use crate::client::{CallError, Client, column, consistency, integer_of, text};
use crate::fleet::Fleet;
use crate::history::{Call, OpResponse, Outcome, ReadConsistency};
use crate::waiting::{pause, retry_request, until};

/// The name of the deployment.
pub(super) const DEPLOYMENT: &str = "line";
/// Time limit for the replicas to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Deploys the first version of a model to all nodes.
pub(super) async fn deploy(fleet: &Fleet) -> Result<()> {
    let replicas = u32::try_from(fleet.size())?;
    let spec = v1::DeploymentSpec {
        name: DEPLOYMENT.to_owned(),
        model: MODELS[0].to_owned(),
        target: Some(v1::deployment_spec::Target::Version(1)),
        replicas,
        ..v1::DeploymentSpec::default()
    };
    let request = v1::ApplyDeploymentRequest { spec: Some(spec) };
    retry_request("the model is deployed", READY_TIMEOUT, async || {
        let mut serving = ServingClient::new(fleet.channel(1)?);
        Ok(serving.apply_deployment(request.clone()).await?)
    })
    .await?;
    until("the replicas of the model are ready", READY_TIMEOUT, async || {
        let mut serving = ServingClient::new(fleet.channel(1).ok()?);
        let request = v1::ListDeploymentsRequest {
            name: DEPLOYMENT.to_owned(),
        };
        let response = serving.list_deployments(request).await.ok()?.into_inner();
        let replicas = &response.deployments.first()?.replicas;
        let ready = replicas.iter().filter(|replica| replica.state == "ready").count();
        (ready == fleet.size()).then_some(())
    })
    .await
}

/// The items of the workload.
pub(super) struct Predictions(MonotonicItems);

impl Predictions {
    /// Creates an item for each of `clients` clients.
    pub(super) fn new(clients: usize) -> Self {
        Self(MonotonicItems::new(WorkloadKind::Predict.name(), clients))
    }

    async fn predict(&self, client: &mut Client) -> bool {
        let item = self.0.item(client.number());
        let positions = self.0.writer(client.number()).positions.clone();
        let called_us = client.now_us();
        let outcome = match request_prediction(client, &item, positions).await {
            Ok(answer) => Outcome::Ok { answer },
            Err(error) => error.into_read_outcome(),
        };
        let succeeded = matches!(outcome, Outcome::Ok { .. });
        let call = Call::Read {
            fresh: ReadConsistency::OwnWrites,
        };
        client.record(WorkloadKind::Predict.name(), &item, call, called_us, outcome);
        succeeded
    }
}

#[tonic::async_trait]
impl Workload for Predictions {
    async fn step(&self, client: &mut Client) -> bool {
        client.switch_node();
        if !self.0.write(client).await {
            return false;
        }
        client.switch_node();
        self.predict(client).await
    }

    async fn finish(&self, client: &mut Client) -> Result<()> {
        self.0.resolve_pending(client).await;
        for _ in 0..TRIES_MAX {
            client.switch_node();
            if self.0.writer(client.number()).positions.is_empty() || self.predict(client).await {
                return Ok(());
            }
            pause(RETRY_INTERVAL).await;
        }
        bail!("no prediction succeeded after the cluster recovered")
    }
}

async fn request_prediction(
    client: &mut Client,
    item: &str,
    positions: Vec<v1::LogPosition>,
) -> Result<OpResponse, CallError> {
    let request = v1::PredictRequest {
        deployment: DEPLOYMENT.to_owned(),
        rows: Some(v1::Table {
            columns: vec![column("item", vec![text(item)])],
            ..v1::Table::default()
        }),
        // The request has no time, because rows of this column never expire: the newest one is read whatever the node's date is.
        consistency: Some(consistency(Kind::AtLeast(AtLeast { positions }))),
        return_features: true,
        ..v1::PredictRequest::default()
    };
    let reply = client
        .call(async |channel| {
            ServingClient::new(channel)
                .predict(Client::request(request))
                .await
        })
        .await?;
    let features = reply.features.unwrap_or_default().columns;
    let column = features.iter().find(|column| column.name == CELL_VALUE);
    let feature = column.and_then(|column| integer_of(column.values.first()?));
    let feature = feature.and_then(|feature| u64::try_from(feature).ok());
    match (feature, reply.predictions.first()) {
        (Some(feature), Some(prediction)) => Ok(OpResponse::Prediction {
            feature,
            prediction: *prediction,
        }),
        _ => Err(CallError::NotDone(
            "the response has no feature or no prediction".to_owned(),
        )),
    }
}
