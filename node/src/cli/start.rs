//! `covey start`: runs a node until it receives a signal to stop.

use covey_cli_core::error::CliError;
use covey_runtime::config::{Config, Options};
use covey_tls::Invitation;

use crate::run::{self, NewCluster, StartMode};

/// Options of `covey start`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey start --data-dir n1\n  \
    covey start --data-dir n2 --api-listen 127.0.0.1:7410 --peer-listen 127.0.0.1:7411 --join 127.0.0.1:7400\n  \
    COVEY_TOKEN=covey_... covey start --data-dir n4 --join 127.0.0.1:7400      from `covey node add`\n  \
    covey start --data-dir n1 --join 127.0.0.1:7410 --replace      after losing the disk\n  \
    covey start --data-dir n1 --init fraud            initialize and start, e.g. in a container\n\n\
    Press Ctrl-C or send SIGTERM to shut down gracefully. The node transfers leadership first, and no\n\
    acknowledged writes are lost.")]
pub(super) struct Start {
    #[command(flatten)]
    options: Options,
    /// Comma-separated API addresses of nodes in the cluster to join. An existing member uses them to rediscover peers whose
    /// addresses have changed
    #[arg(long, env = "COVEY_JOIN", value_name = "HOST:PORT,...")]
    join: Option<String>,
    /// If the data directory is empty, take the place of the unreachable node that has this peer address. That node is removed
    /// permanently, and its replicas are rebuilt here. Requires --join
    #[arg(long, env = "COVEY_REPLACE")]
    replace: bool,
    /// Create a cluster with this name if the data directory is empty. Ignored if the node already belongs to a cluster
    #[arg(long, env = "COVEY_INIT", value_name = "NAME", conflicts_with = "join")]
    init: Option<String>,
    /// Number of data groups in a cluster that --init creates. Must be a power of two
    #[arg(long, env = "COVEY_INIT_GROUPS", default_value_t = NewCluster::GROUPS, value_name = "NUMBER")]
    init_groups: u64,
    /// Number of replicas per group in a cluster that --init creates. Must be odd
    #[arg(long, env = "COVEY_INIT_REPLICATION_FACTOR", default_value_t = NewCluster::REPLICATION_FACTOR, value_name = "NUMBER")]
    init_replication_factor: u32,
}

impl Start {
    /// `token` authorizes the join: an API token, or an invitation that the cluster exchanges for a certificate.
    pub(super) async fn run(self, mut token: Option<String>) -> Result<(), CliError> {
        // A first node that is meant to rejoin must not create a second cluster.
        if self.replace && self.join.is_none() {
            return Err(CliError::usage(
                "--replace needs --join",
                "pass the addresses of the other nodes with --join, and unset --init or COVEY_INIT",
            ));
        }
        let invitation = token.take_if(|token| Invitation::has_prefix(token));
        if let Some((addresses, invitation)) = self.join.as_ref().zip(invitation) {
            let claimed = run::claim_certificate(self.options.clone(), addresses, &invitation).await;
            claimed.map_err(start_error)?;
        }
        let config = Config::resolve(self.options).map_err(tonic::Status::from)?;
        let mode = match (self.join, self.init) {
            (Some(addresses), _) if self.replace => StartMode::Replace { addresses, token },
            (Some(addresses), _) => StartMode::Join { addresses, token },
            (None, Some(name)) => StartMode::Bootstrap(NewCluster {
                name,
                groups: self.init_groups,
                replication_factor: self.init_replication_factor,
            }),
            (None, None) => StartMode::Fail,
        };
        run::start(config, mode).await.map_err(start_error)
    }
}

fn start_error(error: anyhow::Error) -> CliError {
    CliError::rejected(format!("{error:#}"), "fix the error and start the node again")
}
