//! Loads the benchmark's features into Feast, and reads them over HTTP.

use std::path::Path;

use anyhow::Result;
use serde::Deserialize;

use super::values::{COLUMNS, ENTITIES, entity_values, name};
use crate::serving::feast::{FeastServer, feature_list};
use crate::serving::http::Http;
use crate::serving::target::ONLINE_FEATURES;

/// Starts Feast with all entities. Returns `None` if it is not installed.
pub(super) async fn start(root: &Path) -> Result<Option<FeastServer>> {
    FeastServer::start(root, &csv(), &request_body(&[0])).await
}

fn csv() -> String {
    let names: Vec<String> = (0..COLUMNS).map(name).collect();
    let mut text = format!("id,{}\n", names.join(","));
    for entity in 0..ENTITIES {
        let values = entity_values(entity).map(|number| number.to_string());
        text.push_str(&format!("{entity},{}\n", values.join(",")));
    }
    text
}

/// The request body for these entities' features.
fn request_body(entities: &[u64]) -> String {
    let features = feature_list((0..COLUMNS).map(name));
    format!(r#"{{"features":{features},"entities":{{"id":{entities:?}}}}}"#)
}

/// A connection.
pub(super) struct FeastClient(Http);

/// The response fields that the benchmark reads.
#[derive(Deserialize)]
struct OnlineResponse {
    metadata: Metadata,
    results: Vec<Column>,
}

#[derive(Deserialize)]
struct Metadata {
    feature_names: Vec<String>,
}

#[derive(Deserialize)]
struct Column {
    values: Vec<f64>,
}

impl FeastClient {
    /// Opens a connection.
    pub(super) async fn connect(server: &FeastServer) -> Result<Self> {
        Ok(Self(Http::connect(server.address()).await?))
    }

    /// Reads the entities' features in row-major order.
    pub(super) async fn read_features(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        let response = self.0.post(ONLINE_FEATURES, &request_body(entities)).await?;
        let response: OnlineResponse = serde_json::from_slice(&response)?;
        let mut values = vec![f64::NAN; entities.len() * COLUMNS];
        for (name, column) in response.metadata.feature_names.iter().zip(response.results) {
            let position = name.strip_prefix('f').and_then(|number| number.parse().ok());
            let Some(position) = position.filter(|position: &usize| *position < COLUMNS) else {
                continue;
            };
            let slots = values.iter_mut().skip(position).step_by(COLUMNS);
            slots.zip(column.values).for_each(|(slot, number)| *slot = number);
        }
        Ok(values)
    }
}
