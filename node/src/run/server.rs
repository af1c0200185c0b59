//! A node that runs in the current process.

use std::time::Duration;

use anyhow::{Context as _, bail};
use covey_http::Ports;
use covey_runtime::config::Config;
use covey_runtime::identity::{DataDir, Identity};

use super::node::RunningNode;
use super::{StartMode, driver, encryption, load_or_create_identity};

/// The time allowed for a graceful shutdown.
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// A running node. It installs no signal handler and no log subscriber, so tests can embed it.
///
/// Actors are registered process-wide by node ID, so a process can host nodes of only one cluster at a time. External models, custom
/// jobs and external trainers start the current executable, and therefore need the `covey` binary.
pub struct Server {
    node: RunningNode,
    _driver: driver::DriverGuard,
}

impl Server {
    /// Starts a node on the current multi-threaded runtime and returns once it serves requests. This can wait for other nodes.
    pub async fn start(config: Config, mode: StartMode) -> anyhow::Result<Self> {
        let driver = driver::spawn_waker().context("cannot start a thread")?;
        let data = DataDir::lock(&config.data_dir)?;
        if covey_private::is_shared(&config.data_dir).context("cannot inspect the data directory")? {
            tracing::warn!(
                path = %config.data_dir.display(),
                "other users can access the data directory; restrict it with `chmod 700`"
            );
        }
        let ports = Ports::bind(config.api_listen, config.peer_listen).await?;
        let seeds = mode.seeds();
        let encryption = encryption::unlock(&config, &data).await?;
        let identity = load_or_create_identity(&config, &data, mode).await?;
        data.end_join()?;
        if config.serve_only && identity.founding.is_some() {
            bail!("the first node of a cluster holds its data: start it without --serve-only");
        }
        let identity = data.next_incarnation(Identity {
            encrypted: encryption.is_enabled(),
            ..identity
        })?;
        let node = RunningNode::start(config, data, encryption, identity, ports, seeds).await?;
        Ok(Self {
            node,
            _driver: driver,
        })
    }

    /// Waits until the node fails and returns the cause.
    pub async fn failure(&self) -> anyhow::Error {
        self.node.failure().await
    }

    /// Transfers leadership, finishes in-flight requests and shuts down.
    pub async fn stop(self) -> anyhow::Result<()> {
        tracing::info!("stopping");
        let stopped = tokio::time::timeout(STOP_TIMEOUT, self.node.stop()).await;
        stopped.context("the node did not stop in time and was aborted")
    }
}
