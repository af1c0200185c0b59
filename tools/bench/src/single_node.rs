//! A single-node cluster that runs a given binary.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use covey_client::{Client, Transport};
use covey_demo::{DemoCluster, NodeProcess};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use tokio::process::Command;

use crate::process;

/// The default of `covey init`.
const GROUPS: u64 = 8;
/// Time limit for the node to serve.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(120);

/// A running node. Dropping it kills the process.
pub(crate) struct SingleNode {
    cluster: DemoCluster,
    endpoint: String,
}

impl SingleNode {
    /// Starts an empty cluster in `directory`, replacing its contents, and applies the definitions.
    pub(crate) async fn start(binary: &Path, directory: &Path, definitions: &str) -> Result<Self> {
        if directory.exists() {
            std::fs::remove_dir_all(directory)
                .with_context(|| format!("cannot remove {}", directory.display()))?;
        }
        let mut node = NodeProcess::new(directory, 1)?;
        node.set_binary(binary);
        let endpoint = node.endpoint();
        let cluster = DemoCluster::form_from_nodes(vec![node], GROUPS, STARTUP_TIMEOUT).await?;
        let file = directory.join("definitions.yaml");
        std::fs::write(&file, definitions)?;
        let mut apply = Command::new(binary);
        apply.args(["apply", "--endpoint", &endpoint, "-f"]).arg(&file);
        let output = apply.output().await?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "`covey apply` failed: {stderr}");
        Ok(Self { cluster, endpoint })
    }

    /// A client with its own connection.
    pub(crate) async fn connect(&self) -> Result<Client> {
        process::connect(&self.endpoint).await
    }

    /// The node's process ID, as a list.
    pub(crate) fn process_ids(&self) -> Vec<u32> {
        self.cluster.process_ids()
    }

    pub(crate) async fn stop(self) -> Result<()> {
        self.cluster.stop().await
    }
}

/// Pushes rows, and fails if any is rejected.
pub(crate) async fn push(client: &mut FeaturesClient<Transport>, view: &str, rows: v1::Table) -> Result<()> {
    let request = v1::PushRequest {
        view: view.to_owned(),
        rows: Some(rows),
        ..v1::PushRequest::default()
    };
    let rejected = client.push(request).await?.into_inner().refused;
    ensure!(rejected.is_empty(), "rows were rejected: {:?}", rejected.first());
    Ok(())
}

/// The current time in microseconds since the epoch.
pub(crate) fn now_micros() -> Result<i64> {
    let elapsed = SystemTime::now().duration_since(UNIX_EPOCH)?;
    Ok(i64::try_from(elapsed.as_micros())?)
}
