//! A cluster of three nodes with a month of flights, a trained model and a deployment, on which benchmarks run.

use std::path::Path;

use anyhow::Result;
use covey_client::Client;
use covey_proto::v1;

use super::cluster::DemoCluster;
use super::flights::{DAY, Flight, Year};
use super::period::Period;
use super::replay::{self, Replay};
use super::security::Security;
use super::tally::Model;
use super::timeline::{Timeline, month_start};
use super::{command, example, rows, training};

/// The days of data that are loaded.
const DAYS: i64 = 31;

/// Whether requests may repeat feature vectors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Vectors {
    /// Unmodified flights, wrapping around after the last one.
    Repeating,
    /// Each flight is a little longer than any before it, so that no two feature vectors are equal.
    Distinct,
}

/// The cluster, and the flights to predict.
pub struct FlightsFixture {
    cluster: DemoCluster,
    flights: Vec<Flight>,
}

impl FlightsFixture {
    /// Forms the cluster, loads January, trains a model on it, and deploys the model to all three nodes.
    pub async fn three_nodes(root: &Path) -> Result<Self> {
        Self::three_nodes_with(root, None).await
    }

    /// Like `three_nodes`, with TLS certificates if `security` is given.
    pub async fn three_nodes_with(root: &Path, security: Option<&Security>) -> Result<Self> {
        let definitions = example::locate_or_extract(root)?;
        let year = Year::load(&definitions.join("data"))?;
        let cluster = match security {
            None => DemoCluster::form(root).await?,
            Some(security) => DemoCluster::form_secured(root, security).await?,
        };
        let endpoint = cluster.endpoints().first().cloned().unwrap_or_default();
        let ca = security.map(|security| security.ca().display().to_string());
        let args = match &ca {
            None => vec!["apply", "-f"],
            Some(ca) => vec!["--ca", ca.as_str(), "apply", "-f"],
        };
        for file in ["entities.yaml", "views.yaml", "services.yaml"] {
            command::run_with(&endpoint, &args, &definitions.join(file)).await?;
        }
        let planes = v1::PushRequest {
            view: "planes".to_owned(),
            rows: Some(rows::planes(&year.planes, month_start(1) - DAY)),
            producer: "bench-planes".to_owned(),
            sequence: 1,
            ..v1::PushRequest::default()
        };
        replay::push(&cluster.fleet, &planes).await?;
        load_january(&cluster, &year).await?;
        for file in ["training.yaml", "serving.yaml"] {
            command::run_with(&endpoint, &args, &definitions.join(file)).await?;
        }
        training::wait_for_deployments(&cluster.fleet, Model::NATIVE.len()).await?;
        let flights = year
            .flights
            .into_iter()
            .filter(|flight| flight.month == 1 && flight.tail.is_some())
            .collect();
        Ok(Self { cluster, flights })
    }

    /// The cluster itself.
    pub fn cluster(&self) -> &DemoCluster {
        &self.cluster
    }

    /// A client for the next node in turn.
    pub fn connection(&self) -> Result<Client> {
        self.cluster.fleet.connection()
    }

    /// The name of the deployment.
    pub fn deployment(&self) -> &'static str {
        Model::Frozen.deployment()
    }

    /// Rows for `count` flights, beginning with the one at index `from` and starting over at the end, and the times of their
    /// scheduled departures.
    pub fn request_rows(&self, from: usize, count: usize, vectors: Vectors) -> (v1::Table, Vec<i64>) {
        let position = |number: usize| (from + number) % self.flights.len();
        let mut flights: Vec<Flight> = (0..count)
            .map(|number| self.flights[position(number)].clone())
            .collect();
        if vectors == Vectors::Distinct {
            for (number, flight) in flights.iter_mut().enumerate() {
                #[allow(clippy::cast_precision_loss)]
                let offset = (from + number) as f64 * 1e-6;
                flight.distance += offset;
            }
        }
        let flights: Vec<&Flight> = flights.iter().collect();
        let at = flights.iter().map(|flight| flight.scheduled).collect();
        (rows::request_rows(&flights), at)
    }

    /// Stops the nodes.
    pub async fn stop(self) -> Result<()> {
        self.cluster.stop().await
    }
}

async fn load_january(cluster: &DemoCluster, year: &Year) -> Result<()> {
    let mut timeline = Timeline::without_corrections(year);
    let mut replay = Replay::new(cluster.fleet.clone(), Period::Full);
    for day in 1..=DAYS {
        let interval = timeline.next(month_start(1) + day * DAY);
        let mut batches = replay.features(&interval);
        batches.extend(replay.all_outcomes());
        replay.push(&batches).await?;
    }
    Ok(())
}
