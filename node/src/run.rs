//! The node lifecycle: `init` creates its identity; `start` starts its components bottom-up and stops them top-down.

mod allocator;
mod bootstrap;
mod driver;
mod encryption;
mod invitation;
mod local_command;
pub(crate) mod mirror;
mod node;
pub(crate) mod partial_restore;
mod rebuild;
mod recover;
pub(crate) mod recover_groups;
mod regions;
mod restore;
mod restore_splits;
mod restore_suppression;
mod scratch;
mod server;
mod services;
mod settings;
mod telemetry;

use std::path::Path;

use anyhow::bail;
use covey_membership::IfTaken;
use covey_runtime::config::Config;
use covey_runtime::identity::{BootstrapSettings, DataDir, Identity};
use covey_state::{ClusterVersion, NodeId};
pub(crate) use invitation::claim_certificate;
pub(crate) use recover::{RecoveryReport, inspect, recover};
pub(crate) use regions::RegionCheck;
pub(crate) use restore::{Extent, restore};
pub(crate) use restore_suppression::Erasures;
pub use server::Server;
use tokio::signal::unix::{SignalKind, signal};
use uuid::Uuid;

/// The id of the first node in a cluster.
const FIRST_NODE: NodeId = NodeId::new(1);

/// The parameters of a new cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewCluster {
    /// The name of the cluster, for display.
    pub name: String,
    /// The number of data groups: a power of two, which can never be changed.
    pub groups: u64,
    /// The number of voters in each group, if there are enough nodes; an odd number.
    pub replication_factor: u32,
}

/// How a node starts if its data directory is empty.
#[derive(Clone, PartialEq, Eq)]
pub enum StartMode {
    /// Join a cluster.
    Join {
        /// Nodes of the cluster, separated by commas. A node that already belongs to it uses them to find the other nodes if their
        /// addresses have changed.
        addresses: String,
        /// The API token, if the cluster requires one.
        token: Option<String>,
    },
    /// Like [`Self::Join`], and take the place of the unreachable node that has this peer address, if there is one.
    Replace {
        addresses: String,
        token: Option<String>,
    },
    /// Create a new cluster.
    Bootstrap(NewCluster),
    Fail,
}

/// Writes the identity of a new cluster's first node. The cluster is created when this node starts for the first time.
pub(crate) fn init(data_dir: &Path, new: NewCluster) -> anyhow::Result<Identity> {
    new.validate()?;
    let data = DataDir::lock(data_dir)?;
    data.check_complete()?;
    if let Some(existing) = data.identity()? {
        let display_path = data_dir.display();
        bail!(
            "data directory `{display_path}` already belongs to node {} of cluster {}; nothing was changed",
            existing.node_id,
            existing.cluster_id
        );
    }
    create_identity(&data, new)
}

fn create_identity(data: &DataDir, new: NewCluster) -> anyhow::Result<Identity> {
    let identity = Identity {
        cluster_id: Uuid::new_v4(),
        node_id: FIRST_NODE,
        incarnation: 0,
        groups: new.groups,
        founding: Some(BootstrapSettings {
            name: new.name,
            replication_factor: new.replication_factor,
        }),
        seeds: Vec::new(),
        cluster_version: ClusterVersion::CURRENT,
        authentication: false,
        encrypted: false,
    };
    data.store(&identity)?;
    Ok(identity)
}

impl StartMode {
    /// The addresses at which other nodes may be found.
    fn seeds(&self) -> Vec<String> {
        match self {
            Self::Join { addresses, .. } | Self::Replace { addresses, .. } => {
                covey_membership::split_addresses(addresses)
                    .map(str::to_owned)
                    .collect()
            }
            Self::Bootstrap(_) | Self::Fail => Vec::new(),
        }
    }
}

/// Runs the node until it receives a signal to stop. An existing identity in the data directory takes precedence over
/// `mode`.
pub(crate) async fn start(config: Config, mode: StartMode) -> anyhow::Result<()> {
    telemetry::install(&config)?;
    tracing::info!(
        version = env!("CARGO_PKG_VERSION"),
        "effective configuration:\n{config}"
    );
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let shutdown = async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    };
    tokio::pin!(shutdown);

    let server = tokio::select! {
        server = Server::start(config, mode) => server?,
        () = &mut shutdown => return Ok(()),
    };
    let outcome = tokio::select! {
        error = server.failure() => Err(error),
        () = &mut shutdown => Ok(()),
    };
    server.stop().await?;
    outcome
}

async fn load_or_create_identity(
    config: &Config,
    data: &DataDir,
    mode: StartMode,
) -> anyhow::Result<Identity> {
    data.check_complete()?;
    if let Some(identity) = data.identity()? {
        return Ok(identity);
    }
    let if_taken = if matches!(mode, StartMode::Replace { .. }) {
        IfTaken::Replace
    } else {
        IfTaken::Fail
    };
    match mode {
        StartMode::Join { addresses, token } | StartMode::Replace { addresses, token } => {
            let identity =
                covey_membership::join(config, data, &addresses, token.as_deref(), if_taken).await?;
            data.store(&identity)?;
            tracing::info!(node = %identity.node_id, cluster = %identity.cluster_id, "joined");
            Ok(identity)
        }
        StartMode::Bootstrap(new) => {
            new.validate()?;
            let identity = create_identity(data, new)?;
            tracing::info!(cluster = %identity.cluster_id, "creating a new cluster on this node");
            Ok(identity)
        }
        StartMode::Fail => {
            let display_path = config.data_dir.display();
            bail!(
                "data directory `{display_path}` is empty: run `covey init` or start with --init NAME for a new cluster, or start \
                 with --join HOST:PORT; add --replace if this node has lost its data"
            );
        }
    }
}

impl NewCluster {
    /// The default number of data groups.
    pub const GROUPS: u64 = 8;
    /// The default number of voters in each group.
    pub const REPLICATION_FACTOR: u32 = 3;

    /// The parameters of a cluster with this name and the defaults.
    pub fn named(name: String) -> Self {
        Self {
            name,
            groups: Self::GROUPS,
            replication_factor: Self::REPLICATION_FACTOR,
        }
    }

    fn validate(&self) -> anyhow::Result<()> {
        if self.name.is_empty() || self.name.len() > 63 {
            bail!("name `{}` is not 1 to 63 bytes long", self.name);
        }
        if !self.groups.is_power_of_two() || self.groups > u64::from(covey_state::slot::SLOTS) {
            bail!(
                "groups = {} is not a power of two up to {}",
                self.groups,
                covey_state::slot::SLOTS
            );
        }
        if self.replication_factor.is_multiple_of(2) || self.replication_factor > 7 {
            bail!(
                "replication-factor = {} is not an odd number up to 7",
                self.replication_factor
            );
        }
        Ok(())
    }
}
