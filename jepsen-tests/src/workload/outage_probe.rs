//! Reads a known row and its prediction from one node, together with the headers of degraded mode.

use std::time::Duration;

use anyhow::Result;
use covey_proto::metadata::{DEGRADED, STALENESS};
use covey_proto::v1;
use covey_proto::v1::consistency::{AtLeast, Kind, Linearizable, Local};
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::serving_client::ServingClient;
use tokio::time::Instant;
use tonic::Response;

use super::catalog::{CELL_VALUE, CELLS};
use super::predict::DEPLOYMENT;
use crate::client::{column, consistency, integer_of, rows, text};
use crate::fleet::{Fleet, SETTLE_TIMEOUT};
use crate::waiting::retry_request;

/// The item that is read.
const ITEM: &str = "outage";
const VALUE: i64 = 20;
/// The linear model's exact prediction for it.
const PREDICTION: f64 = 41.0;

/// Sends requests to one node.
pub(crate) struct OutageProbe<'a> {
    fleet: &'a Fleet,
    number: usize,
}

/// A successful response.
#[derive(Debug)]
pub(crate) struct Served {
    /// When the request was sent.
    pub(crate) sent: Instant,
    /// Whether the result matches the item's value.
    pub(crate) is_correct: bool,
    /// The degraded mode that it reports.
    pub(crate) degraded: Option<String>,
    /// The staleness that it reports; [`Duration::MAX`] if the node does not know it.
    pub(crate) staleness: Option<Duration>,
}

impl<'a> OutageProbe<'a> {
    pub(crate) fn new(fleet: &'a Fleet, number: usize) -> Self {
        Self { fleet, number }
    }

    /// Writes the item and waits until the node has it. Returns whether a model is deployed.
    pub(crate) async fn prepare(&self) -> Result<bool> {
        let write = async || self.write(ITEM).await;
        let positions = retry_request("the item is written", SETTLE_TIMEOUT, write)
            .await?
            .positions;
        retry_request("the node has the item", SETTLE_TIMEOUT, async || {
            let positions = positions.clone();
            self.read(Kind::AtLeast(AtLeast { positions })).await
        })
        .await?;
        let listed = retry_request("the deployments are listed", SETTLE_TIMEOUT, async || {
            let mut serving = ServingClient::new(self.fleet.channel(self.number)?);
            Ok(serving
                .list_deployments(v1::ListDeploymentsRequest::default())
                .await?)
        })
        .await?;
        Ok(!listed.deployments.is_empty())
    }

    /// Writes an item that is never read.
    pub(crate) async fn write_other(&self) -> Result<Response<v1::PushReply>> {
        self.write("outage-other").await
    }

    /// Reads the item from the node's own replica.
    pub(crate) async fn read_local(&self) -> Result<Served> {
        let sent = Instant::now();
        let response = self.read(Kind::Local(Local {})).await?;
        let mut columns = response
            .get_ref()
            .features
            .iter()
            .flat_map(|table| &table.columns);
        let column = columns.find(|column| column.name == CELL_VALUE);
        let value = column.and_then(|column| integer_of(column.values.first()?));
        Ok(Served::new(&response, sent, value == Some(VALUE)))
    }

    /// Reads the item linearizably.
    pub(crate) async fn read_linearizable(&self) -> Result<()> {
        self.read(Kind::Linearizable(Linearizable {})).await.map(drop)
    }

    /// Requests the item's prediction.
    pub(crate) async fn predict(&self) -> Result<Served> {
        let request = v1::PredictRequest {
            deployment: DEPLOYMENT.to_owned(),
            rows: Some(entities()),
            consistency: Some(consistency(Kind::Local(Local {}))),
            ..v1::PredictRequest::default()
        };
        let sent = Instant::now();
        let mut serving = ServingClient::new(self.fleet.channel(self.number)?);
        let response = serving.predict(request).await?;
        let is_correct = response.get_ref().predictions == [PREDICTION];
        Ok(Served::new(&response, sent, is_correct))
    }

    async fn write(&self, item: &str) -> Result<Response<v1::PushReply>> {
        let request = v1::PushRequest {
            view: CELLS.to_owned(),
            rows: Some(rows(&[item.to_owned()], &[("value", vec![VALUE])])),
            ..v1::PushRequest::default()
        };
        let mut features = FeaturesClient::new(self.fleet.channel(self.number)?);
        Ok(features.push(request).await?)
    }

    async fn read(&self, kind: Kind) -> Result<Response<v1::GetOnlineFeaturesReply>> {
        let request = v1::GetOnlineFeaturesRequest {
            service: CELLS.to_owned(),
            entities: Some(entities()),
            consistency: Some(consistency(kind)),
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let mut features = FeaturesClient::new(self.fleet.channel(self.number)?);
        Ok(features.get_online_features(request).await?)
    }
}

impl Served {
    fn new<T>(response: &Response<T>, sent: Instant, is_correct: bool) -> Self {
        let header = |name: &str| {
            response
                .metadata()
                .get(name)
                .and_then(|value| value.to_str().ok())
        };
        let staleness = match header(STALENESS) {
            Some("unknown") => Some(Duration::MAX),
            millis => millis
                .and_then(|millis| millis.parse().ok())
                .map(Duration::from_millis),
        };
        Self {
            sent,
            is_correct,
            degraded: header(DEGRADED).map(str::to_owned),
            staleness,
        }
    }
}

fn entities() -> v1::Table {
    v1::Table {
        columns: vec![column("item", vec![text(ITEM)])],
        ..v1::Table::default()
    }
}
