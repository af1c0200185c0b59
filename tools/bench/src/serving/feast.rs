//! Feast's Python feature server on a dedicated Redis, configured according to Feast's performance tuning guide.

use std::path::Path;
use std::process::Stdio;

use anyhow::{Result, ensure};
use covey_demo::free_port;
use futures::future::try_join_all;
use tokio::process::Command;

use super::baselines::{BaselineServer, find_bin_dir};
use super::http::Http;
use super::target::ONLINE_FEATURES;

/// Creates the repository and fills the online store.
const FEAST_STORE: &str = include_str!("feast_store.py");
/// `--workers -1` starts 2 × cores + 1 workers. Worker recycling and registry refreshes are kept out of the measurement.
const SERVE: &str = "serve --host 127.0.0.1 --workers -1 --worker-connections 1000 --no-access-log --gc-freeze \
                     --max-requests 0 --registry_ttl_sec 3600";
/// Concurrent connections during warm-up, enough to reach every worker.
const WARM_UP_CONNECTIONS: usize = 64;
const WARM_UP_ROUNDS: usize = 5;

/// A running feature server and its online store.
pub(crate) struct FeastServer {
    server: BaselineServer,
    redis: BaselineServer,
}

impl FeastServer {
    /// Stores `rows` (CSV, key first) and warms the server up with `request`. Returns `None` if Feast or Redis is not installed.
    pub(crate) async fn start(root: &Path, rows: &str, request: &str) -> Result<Option<Self>> {
        let Some(bin_dir) = find_bin_dir("feast") else {
            return Ok(None);
        };
        let Some(redis) = BaselineServer::redis(&root.join("feast-redis"), &[]).await? else {
            return Ok(None);
        };
        let directory = root.join("feast");
        std::fs::create_dir_all(&directory)?;
        std::fs::write(directory.join("rows.csv"), rows)?;
        let mut fill = Command::new(bin_dir.join("python"));
        fill.args(["-c", FEAST_STORE, &redis.address]);
        let output = fill.current_dir(&directory).stdin(Stdio::null()).output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(
            output.status.success(),
            "cannot fill Feast's online store: {errors}"
        );

        let port = free_port()?;
        let mut serve = Command::new(bin_dir.join("feast"));
        serve.args(SERVE.split(' ')).args(["--port", &port.to_string()]);
        // Feast and gunicorn write to the home directory.
        serve.current_dir(&directory).env("HOME", &directory);
        let mut server = BaselineServer::spawn(serve, &directory, port)?;
        let address = server.address.clone();
        server
            .wait_until_ready(async || send(&address, request).await)
            .await?;
        for _ in 0..WARM_UP_ROUNDS {
            try_join_all((0..WARM_UP_CONNECTIONS).map(|_| send(&address, request))).await?;
        }
        Ok(Some(Self { server, redis }))
    }

    /// The HTTP address of the feature server.
    pub(crate) fn address(&self) -> &str {
        &self.server.address
    }

    /// The processes whose CPU time counts, together with that of their children.
    pub(crate) fn process_ids(&self) -> Result<Vec<u32>> {
        Ok(vec![self.server.id()?, self.redis.id()?])
    }

    /// Stops the server and Redis.
    pub(crate) async fn stop(self) -> Result<()> {
        self.server.stop().await?;
        self.redis.stop().await
    }
}

/// The JSON list that requests these features. Feast serves one entity faster from a list than from a feature service.
pub(crate) fn feature_list(names: impl Iterator<Item = String>) -> String {
    let references: Vec<String> = names.map(|name| format!("numbers:{name}")).collect();
    serde_json::Value::from(references).to_string()
}

async fn send(address: &str, request: &str) -> Result<()> {
    let mut connection = Http::connect(address).await?;
    connection.post(ONLINE_FEATURES, request).await.map(drop)
}
