//! `covey start`: runs a node until it receives a signal to stop.

use crate::config::{Config, Options};
use crate::run::{self, Beginning, NewCluster};
use covey_cli::error::CliError;
use covey_tls::Invitation;

/// Options of `covey start`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:\n  \
    covey start --data-dir n1\n  \
    covey start --data-dir n2 --api-listen 127.0.0.1:7410 --peer-listen 127.0.0.1:7411 --join 127.0.0.1:7400\n  \
    COVEY_TOKEN=covey_... covey start --data-dir n4 --join 127.0.0.1:7400      as `covey node add` prints it\n  \
    covey start --data-dir n1 --init fraud            the first node, for containers and units that cannot run two commands\n\n\
    Stop it with Ctrl-C or SIGTERM: leadership moves away first, nothing acknowledged is lost.")]
pub(super) struct Start {
    #[command(flatten)]
    options: Options,
    /// API addresses of nodes of the cluster to join, separated by commas; a node that belongs to it already asks there for the
    /// others when they are not where they were
    #[arg(long, env = "COVEY_JOIN", value_name = "HOST:PORT,...")]
    join: Option<String>,
    /// Name of the cluster to make if the data directory is empty; without effect once the node belongs to one
    #[arg(long, env = "COVEY_INIT", value_name = "NAME", conflicts_with = "join")]
    init: Option<String>,
}

impl Start {
    /// `token` is what the cluster to join asks for: an API token, or an invitation, for which it gives the node a certificate.
    pub(super) async fn run(self, mut token: Option<String>) -> Result<(), CliError> {
        let invitation = token.take_if(|token| Invitation::is_one(token));
        if let Some((addresses, invitation)) = self.join.as_ref().zip(invitation) {
            let claimed = run::claim_certificate(self.options.clone(), addresses, &invitation).await;
            claimed.map_err(not_started)?;
        }
        let config = Config::resolve(self.options)?;
        let beginning = match (self.join, self.init) {
            (Some(addresses), _) => Beginning::Join { addresses, token },
            (None, Some(name)) => Beginning::Found(NewCluster::named(name)),
            (None, None) => Beginning::Refuse,
        };
        run::start(config, beginning).await.map_err(not_started)
    }
}

fn not_started(error: anyhow::Error) -> CliError {
    CliError::refused(
        format!("{error:#}"),
        "mend what the error names, and start the node again",
    )
}
