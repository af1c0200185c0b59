//! The MLflow REST calls measured on every system.

use anyhow::{Context, Result};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::serving::http::Http;

/// Metrics per run, and points per batch.
pub(super) const METRICS: u64 = 10;
/// Runs per page.
const PAGE_RUNS: usize = 100;
/// The start time of a sweep's first run in milliseconds, matching `fill_mlflow.py`.
const START_TIME_MS: u64 = 1_700_000_000_000;
/// Attempts per call. MLflow clients also retry when the database is locked.
const ATTEMPTS: usize = 5;

/// A call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Call {
    /// Creates a run.
    Create,
    /// Logs ten metrics to a run.
    Log,
    /// Finds the newest runs with a metric above a threshold that one in ten reaches.
    Search,
}

/// A closed-loop client.
pub(super) struct Session {
    address: String,
    http: Http,
    call: Call,
    experiment: String,
    /// The run to log to, created on first use.
    run: Option<String>,
}

impl Session {
    /// A client of the server at this address, for this experiment.
    pub(super) async fn open(address: &str, call: Call, experiment: &str) -> Result<Self> {
        Ok(Self {
            http: Http::connect(address).await?,
            address: address.to_owned(),
            call,
            experiment: experiment.to_owned(),
            run: None,
        })
    }

    /// Makes the call with this number.
    pub(super) async fn send(&mut self, number: u64) -> Result<()> {
        match self.call {
            Call::Create => self.create(number).await.map(drop),
            Call::Log => {
                let run = match self.run.take() {
                    Some(run) => run,
                    None => self.create(number).await?,
                };
                self.log(&run, number).await?;
                self.run = Some(run);
                Ok(())
            }
            Call::Search => self.search(number).await.map(drop),
        }
    }

    /// Creates a run and its metrics, identically on every system.
    pub(super) async fn add(&mut self, number: u64) -> Result<()> {
        let run = self.create(number).await?;
        self.log(&run, number).await
    }

    async fn create(&mut self, number: u64) -> Result<String> {
        let request = json!({
            "experiment_id": self.experiment,
            "run_name": format!("r{number}"),
            "user_id": "bench",
            "start_time": START_TIME_MS + number,
        });
        let response: CreateRunResponse = self.post("runs/create", &request).await?;
        Ok(response.run.info.run_id)
    }

    async fn log(&mut self, run: &str, number: u64) -> Result<()> {
        let point = |metric| json!({"key": format!("m{metric}"), "value": value(number, metric), "timestamp": START_TIME_MS + number, "step": number});
        let points: Vec<Value> = (0..METRICS).map(point).collect();
        let request = json!({"run_id": run, "metrics": points});
        self.post::<Value>("runs/log-batch", &request).await.map(drop)
    }

    /// Returns the names of matching runs. The threshold varies with `number`, so that no result comes from a cache.
    pub(super) async fn search(&mut self, number: u64) -> Result<Vec<String>> {
        #[allow(clippy::cast_precision_loss, reason = "it is smaller than 1,000")]
        let threshold = 0.9 + (number % 1_000) as f64 * 1e-6;
        let request = json!({
            "experiment_ids": [self.experiment],
            "filter": format!("metrics.m0 > {threshold}"),
            "max_results": PAGE_RUNS,
        });
        let response: SearchRunsResponse = self.post("runs/search", &request).await?;
        Ok(response.runs.into_iter().map(|run| run.info.run_name).collect())
    }

    async fn post<T: for<'a> Deserialize<'a>>(&mut self, call: &str, request: &Value) -> Result<T> {
        let path = format!("/api/2.0/mlflow/{call}");
        let body = request.to_string();
        let mut result = self.http.post(&path, &body).await;
        for _ in 1..ATTEMPTS {
            if result.is_ok() {
                break;
            }
            // Reconnect, so that the rest of an abandoned response is not mistaken for the next one.
            self.http = Http::connect(&self.address).await?;
            result = self.http.post(&path, &body).await;
        }
        serde_json::from_slice(&result?).with_context(|| format!("invalid MLflow response to {call}"))
    }
}

/// Creates an experiment and returns its ID.
pub(super) async fn create_experiment(address: &str, name: &str) -> Result<String> {
    let mut http = Http::connect(address).await?;
    let request = json!({ "name": name }).to_string();
    let response = http.post("/api/2.0/mlflow/experiments/create", &request).await?;
    let response: Value = serde_json::from_slice(&response)?;
    let id = response["experiment_id"].as_str();
    Ok(id.context("the response has no experiment_id")?.to_owned())
}

/// A run's metric value, from 0 to 1. It is the same on every system.
#[allow(clippy::cast_precision_loss, reason = "both are smaller than 2^53")]
fn value(run: u64, metric: u64) -> f64 {
    ((run * 7_919 + metric * 104_729) % 100_003) as f64 / 100_003.0
}

#[derive(Debug, Deserialize)]
struct CreateRunResponse {
    run: Run,
}

#[derive(Debug, Deserialize)]
struct SearchRunsResponse {
    #[serde(default)]
    runs: Vec<Run>,
}

#[derive(Debug, Deserialize)]
struct Run {
    info: Info,
}

#[derive(Debug, Deserialize)]
struct Info {
    run_id: String,
    run_name: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tenth_of_runs_exceed_the_threshold_in_any_range() {
        for first in [0, 4_000, 99_000] {
            let above = (first..first + 1_000).filter(|run| value(*run, 0) > 0.9).count();
            assert!((90..=110).contains(&above), "{above} of 1,000 from {first} on");
        }
    }
}
