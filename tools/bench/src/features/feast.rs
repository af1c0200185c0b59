//! Loads the benchmark's features into Feast, and reads them over HTTP.

use std::path::Path;

use anyhow::Result;
use serde::Deserialize;

use super::numbers::{COLUMNS, ENTITIES, name, of};
use crate::serving::feast::FeastServer;
use crate::serving::http::Http;
use crate::serving::target::ONLINE_FEATURES;

/// Starts Feast with all entities. Returns `None` if it is not installed.
pub(super) async fn start(root: &Path) -> Result<Option<FeastServer>> {
    FeastServer::start(root, &csv(), &question(&[0])).await
}

fn csv() -> String {
    let names: Vec<String> = (0..COLUMNS).map(name).collect();
    let mut text = format!("id,{}\n", names.join(","));
    for entity in 0..ENTITIES {
        let numbers = of(entity).map(|number| number.to_string());
        text.push_str(&format!("{entity},{}\n", numbers.join(",")));
    }
    text
}

/// The request body for these entities' features.
fn question(entities: &[u64]) -> String {
    format!(r#"{{"feature_service":"numbers","entities":{{"id":{entities:?}}}}}"#)
}

/// A connection.
pub(super) struct FeastClient(Http);

/// The response fields that the benchmark reads.
#[derive(Deserialize)]
struct Online {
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
    pub(super) async fn ask(&mut self, entities: &[u64]) -> Result<Vec<f64>> {
        let online = self.0.post(ONLINE_FEATURES, &question(entities)).await?;
        let online: Online = serde_json::from_slice(&online)?;
        let mut numbers = vec![f64::NAN; entities.len() * COLUMNS];
        for (name, column) in online.metadata.feature_names.iter().zip(online.results) {
            let position = name.strip_prefix('f').and_then(|number| number.parse().ok());
            let Some(position) = position.filter(|position: &usize| *position < COLUMNS) else {
                continue;
            };
            let places = numbers.iter_mut().skip(position).step_by(COLUMNS);
            places
                .zip(column.values)
                .for_each(|(place, number)| *place = number);
        }
        Ok(numbers)
    }
}
