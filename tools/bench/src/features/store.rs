//! The Covey cluster under test: three nodes with the flights example's model and a view of the benchmark features.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use covey_client::{FeatureStream, TableBuilder, Transport};
use covey_demo::{FlightsFixture, Vectors, command};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::serving_client::ServingClient;
use covey_proto::v1::value::Kind;

use super::values::{COLUMNS, ENTITIES, entity_values, name};
use crate::single_node;

/// The name of the view and of its service.
const READ_VIEW: &str = "numbers";
/// The name of a view with the same columns and a window over one of them.
pub(super) const WRITE_VIEW: &str = "written";
/// Rows per push.
const PUSH_ROWS: u64 = 2_000;
/// The event time of all rows: the beginning of 2024, in microseconds.
const EVENT_TIME: i64 = 1_704_067_200_000_000;
/// The number of distinct flights, which exceeds a node's prediction cache.
const FLIGHTS: usize = 100_000;

/// The cluster.
pub(super) struct Store {
    nodes: FlightsFixture,
    /// Prediction inputs and their as-of timestamps.
    flights: Arc<(v1::Table, Vec<i64>)>,
}

impl Store {
    /// Starts the nodes and stores all entities' features.
    pub(super) async fn start(root: &Path) -> Result<Self> {
        let nodes = FlightsFixture::three_nodes(root).await?;
        let flights = Arc::new(nodes.request_rows(0, FLIGHTS, Vectors::Distinct));
        let store = Self { nodes, flights };
        let definitions = root.join("numbers.yaml");
        std::fs::write(&definitions, definition())?;
        command::apply(&store.endpoint()?, &definitions).await?;
        fill(&mut store.features()?).await?;
        Ok(store)
    }

    /// The address of a node.
    pub(super) fn endpoint(&self) -> Result<String> {
        let endpoints = self.nodes.cluster().endpoints();
        endpoints.into_iter().next().context("no nodes")
    }

    /// Pushes batch `number` to a view.
    pub(super) async fn push(&self, view: &str, rows: v1::Table, number: u64) -> Result<()> {
        let push = v1::PushRequest {
            view: view.to_owned(),
            rows: Some(rows),
            producer: format!("bench-{view}"),
            sequence: number + 1,
            ..v1::PushRequest::default()
        };
        let pushed = self.features()?.push(push).await?.into_inner();
        ensure!(
            pushed.refused.is_empty(),
            "rows were rejected: {:?}",
            pushed.refused.first()
        );
        Ok(())
    }

    pub(super) fn features(&self) -> Result<FeaturesClient<Transport>> {
        Ok(self.nodes.connection()?.features())
    }

    /// A client that reads the benchmark features.
    pub(super) fn reader(&self) -> Result<Reader> {
        self.features().map(Reader::Unary)
    }

    /// A client that requests flight predictions.
    pub(super) fn predictor(&self) -> Result<Predictor> {
        Ok(Predictor {
            serving: self.nodes.connection()?.serving(),
            deployment: self.nodes.deployment(),
            flights: Arc::clone(&self.flights),
        })
    }

    /// The nodes' process IDs.
    pub(super) fn process_ids(&self) -> Vec<u32> {
        self.nodes.cluster().process_ids()
    }

    /// Stops the nodes.
    pub(super) async fn stop(self) -> Result<()> {
        self.nodes.stop().await
    }
}

/// Stores all entities' features.
pub(super) async fn fill(client: &mut FeaturesClient<Transport>) -> Result<()> {
    for first in (0..ENTITIES).step_by(usize::try_from(PUSH_ROWS)?) {
        let entities = first..(first + PUSH_ROWS).min(ENTITIES);
        single_node::push(client, READ_VIEW, table(entities)).await?;
    }
    Ok(())
}

/// Builds the rows for these entities.
fn table(entities: std::ops::Range<u64>) -> v1::Table {
    let rows: Vec<[f64; COLUMNS]> = entities.clone().map(entity_values).collect();
    let ids = entities.map(|entity| i64::try_from(entity).ok());
    let mut table = TableBuilder::default().integers("id", ids);
    for column in 0..COLUMNS {
        table = table.numbers(&name(column), rows.iter().map(|row| Some(row[column])));
    }
    table.times("event_time", rows.iter().map(|_| EVENT_TIME)).build()
}

/// The definitions of the entity, both views and the service.
pub(super) fn definition() -> String {
    let columns: String = (0..COLUMNS)
        .map(|column| format!("  - {{name: {}, type: float64}}\n", name(column)))
        .collect();
    format!(
        "kind: Entity\nname: measured\njoin_keys: [{{name: id, type: int64}}]\n---\n\
         kind: FeatureView\nname: {READ_VIEW}\nentity: measured\ncolumns:\n{columns}---\n\
         kind: FeatureView\nname: {WRITE_VIEW}\nentity: measured\ncolumns:\n{columns}\
         aggregates:\n  - {{column: f0, function: mean, window: 1h}}\n---\n\
         kind: FeatureService\nname: {READ_VIEW}\nviews: [{{view: {READ_VIEW}}}]\n"
    )
}

/// A client that reads the benchmark features.
pub(super) enum Reader {
    Unary(FeaturesClient<Transport>),
    Stream(FeatureStream),
}

impl Reader {
    /// Reads the entities' features in row-major order.
    pub(super) async fn read_features(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        let ids = entities.iter().map(|entity| i64::try_from(*entity).ok());
        let request = v1::GetOnlineFeaturesRequest {
            service: READ_VIEW.to_owned(),
            entities: Some(TableBuilder::default().integers("id", ids).build()),
            packed: true,
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let reply = match self {
            Self::Unary(client) => client.get_online_features(request).await?.into_inner(),
            Self::Stream(stream) => stream.get(request).await?,
        };
        let mut numbers = vec![f64::NAN; entities.len() * COLUMNS];
        for (column, feature) in reply.packed.into_iter().enumerate() {
            let Some(Kind::Float64List(list)) = feature.list.and_then(|list| list.kind) else {
                anyhow::bail!("{} is not a float64 list", feature.name);
            };
            ensure!(feature.statuses.is_empty(), "{} has missing values", feature.name);
            let slots = numbers.iter_mut().skip(column).step_by(COLUMNS);
            slots.zip(list.values).for_each(|(slot, number)| *slot = number);
        }
        Ok(numbers)
    }
}

/// A client that requests flight predictions.
pub(super) struct Predictor {
    serving: ServingClient<Transport>,
    deployment: &'static str,
    flights: Arc<(v1::Table, Vec<i64>)>,
}

impl Predictor {
    /// Requests predictions for `count` flights.
    pub(super) async fn predict(&mut self, request: u64, count: usize) -> Result<()> {
        let (flights, times) = &*self.flights;
        let first = usize::try_from(request)? * count % (times.len() - count + 1);
        let column = |column: &v1::TableColumn| v1::TableColumn {
            name: column.name.clone(),
            values: column.values[first..first + count].to_vec(),
        };
        let request = v1::PredictRequest {
            deployment: self.deployment.to_owned(),
            rows: Some(v1::Table {
                columns: flights.columns.iter().map(column).collect(),
                ..v1::Table::default()
            }),
            as_of_micros: times[first..first + count].to_vec(),
            ..v1::PredictRequest::default()
        };
        let reply = self.serving.predict(request).await?.into_inner();
        ensure!(
            reply.predictions.len() == count,
            "got {} predictions for {count} flights",
            reply.predictions.len()
        );
        Ok(())
    }
}
