//! The systems that are compared: a Covey node, and MLflow's server with its runs in SQLite or in PostgreSQL.

use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context, Result, ensure};
use covey_demo::{DemoCluster, free_port};
use futures::future::try_join_all;
use tokio::process::Command;

use super::calls::{Call, Session, create_experiment};
use super::postgres::Postgres;
use crate::serving::baselines::BaselineServer;
use crate::serving::http::Http;

/// Inserts runs into an MLflow database.
const FILL_SCRIPT: &str = include_str!("fill_mlflow.py");
/// Concurrent clients that populate Covey.
const FILL_CLIENTS: u64 = 64;
/// Data groups, matching the default of `covey start --init`.
const GROUPS: u64 = 8;

/// A running system.
pub(super) struct System {
    pub(super) name: &'static str,
    /// The address of the MLflow REST API.
    pub(super) address: String,
    /// The experiment used for write measurements.
    pub(super) writes: String,
    /// The experiment whose runs are searched.
    pub(super) sweep: String,
    server: Server,
}

enum Server {
    Covey(DemoCluster),
    Mlflow {
        server: BaselineServer,
        python: std::path::PathBuf,
        database: String,
        postgres: Option<Box<Postgres>>,
    },
}

impl System {
    /// A Covey node.
    pub(super) async fn covey(root: &Path) -> Result<Self> {
        let cluster = DemoCluster::single_node(root, GROUPS).await?;
        let endpoint = cluster.endpoints().into_iter().next();
        let endpoint = endpoint.context("no nodes")?;
        let address = endpoint.trim_start_matches("http://").to_owned();
        Self::new("covey", address, Server::Covey(cluster)).await
    }

    /// Starts an MLflow server from `bin_dir`, backed by PostgreSQL if given and SQLite otherwise.
    pub(super) async fn mlflow(bin_dir: &Path, root: &Path, postgres: Option<Postgres>) -> Result<Self> {
        let name = match &postgres {
            Some(_) => "mlflow_postgresql",
            None => "mlflow_sqlite",
        };
        let directory = root.join(name);
        std::fs::create_dir_all(&directory)?;
        let database = match &postgres {
            Some(postgres) => postgres.database(),
            None => format!("sqlite:///{}", directory.join("runs.db").display()),
        };
        let port = free_port()?;
        let mut command = Command::new(bin_dir.join("mlflow"));
        command
            .args(["server", "--host", "127.0.0.1", "--port", &port.to_string()])
            .args(["--backend-store-uri", &database, "--artifacts-destination"])
            .arg(directory.join("artifacts"))
            .current_dir(&directory)
            .env("HOME", &directory)
            .env("MLFLOW_DISABLE_TELEMETRY", "true")
            // Idle job workers would only take CPU time from the server.
            .env("MLFLOW_SERVER_ENABLE_JOB_EXECUTION", "false");
        let mut server = BaselineServer::spawn(command, &directory, port)?;
        let address = server.address.clone();
        server
            .wait_until_ready(async || {
                let mut http = Http::connect(&address).await?;
                let request = r#"{"max_results": 1}"#;
                let response = http.post("/api/2.0/mlflow/experiments/search", request).await;
                response.map(drop)
            })
            .await?;
        let server = Server::Mlflow {
            server,
            python: bin_dir.join("python"),
            database,
            postgres: postgres.map(Box::new),
        };
        Self::new(name, address, server).await
    }

    async fn new(name: &'static str, address: String, server: Server) -> Result<Self> {
        Ok(Self {
            name,
            writes: create_experiment(&address, "writes").await?,
            sweep: create_experiment(&address, "sweep").await?,
            address,
            server,
        })
    }

    /// Creates the sweep's runs `first..end`.
    ///
    /// MLflow runs go directly into its database, because its server needs an hour for what Covey ingests in a minute.
    pub(super) async fn fill(&self, first: u64, end: u64) -> Result<()> {
        match &self.server {
            Server::Covey(_) => self.add(first, end).await,
            Server::Mlflow { python, database, .. } => {
                let output = Command::new(python)
                    .args(["-c", FILL_SCRIPT, database, &self.sweep])
                    .args([first.to_string(), end.to_string()])
                    .stdin(Stdio::null())
                    .output()
                    .await?;
                let stderr = String::from_utf8_lossy(&output.stderr);
                ensure!(output.status.success(), "cannot populate {}: {stderr}", self.name);
                Ok(())
            }
        }
    }

    async fn add(&self, first: u64, end: u64) -> Result<()> {
        let next = Arc::new(AtomicU64::new(first));
        let clients = (0..FILL_CLIENTS).map(|_| {
            let next = Arc::clone(&next);
            let address = self.address.clone();
            let sweep = self.sweep.clone();
            tokio::spawn(async move {
                let mut session = Session::open(&address, Call::Create, &sweep).await?;
                loop {
                    let number = next.fetch_add(1, Ordering::Relaxed);
                    if number >= end {
                        return Ok::<_, anyhow::Error>(());
                    }
                    session.add(number).await?;
                }
            })
        });
        for result in try_join_all(clients.collect::<Vec<_>>()).await? {
            result?;
        }
        Ok(())
    }

    /// Stops its processes.
    pub(super) async fn stop(self) -> Result<()> {
        match self.server {
            Server::Covey(cluster) => cluster.stop().await,
            Server::Mlflow { server, postgres, .. } => {
                server.stop().await?;
                match postgres {
                    Some(postgres) => postgres.stop().await,
                    None => Ok(()),
                }
            }
        }
    }
}
