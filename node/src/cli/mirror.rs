//! `covey mirror`: replicates a cluster to another site, and fails over to it.

use std::path::Path;
use std::time::Duration;

use covey_cli::access::Access;
use covey_cli::clear_text::{self, ENCRYPT_DIRECTORY};
use covey_cli::suppression_list::{self, ListFiles};
use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Output, print_notice};
use covey_files::format_timestamp;
use covey_proto::v1;
use covey_runtime::config::{Config, Options};
use covey_state::rows::suppression::ListFile;
use tokio::signal::unix::{SignalKind, signal};

use crate::run::RegionCheck;
use crate::run::mirror::{Mirror, MirrorStatus};

/// How long a promotion waits to learn whether the source cluster is encrypted.
const WARNING_TIMEOUT: Duration = Duration::from_secs(2);

/// Subcommands of `covey mirror`.
#[derive(Debug, clap::Subcommand)]
pub(super) enum MirrorCommand {
    /// Continuously replicate a cluster to a data directory, typically with a lag of one to two seconds
    #[command(after_help = "Examples:\n  covey mirror follow --data-dir mirror --context production")]
    Follow {
        #[command(flatten)]
        options: Options,
    },
    /// Show a mirror's recovery point and replication lag in seconds
    #[command(after_help = "Examples:\n  covey mirror status --data-dir mirror --output json")]
    Status {
        #[command(flatten)]
        options: Options,
    },
    /// Fail over: fence the source cluster, copy its final writes, and make the mirror the first node of a new cluster
    #[command(after_help = "Examples:\n  \
        covey mirror promote --data-dir mirror --context production\n  \
        covey mirror promote --data-dir mirror --accept-loss           if the source cluster is lost\n\n\
        Stop `covey mirror follow` first.")]
    Promote {
        /// Promote even if the source cluster cannot be fenced, losing any acknowledged writes that have not been mirrored
        #[arg(long)]
        accept_loss: bool,
        #[command(flatten)]
        lists: ListFiles,
        #[command(flatten)]
        regions: RegionCheck,
        #[command(flatten)]
        options: Options,
    },
    /// Make a cluster reject all writes after a failover. Reads and predictions continue
    #[command(
        after_help = "Examples:\n  covey mirror fence --context production\n  covey mirror fence --lift"
    )]
    Fence {
        /// Remove the fence so that the cluster accepts writes again
        #[arg(long)]
        lift: bool,
    },
}

impl MirrorCommand {
    pub(super) async fn run(self, access: &Access) -> Result<(), CliError> {
        let access = &access.across_projects();
        match self {
            Self::Follow { options } => {
                follow(Config::resolve(options).map_err(tonic::Status::from)?, access).await
            }
            Self::Status { options } => status(
                &options.with_file().map_err(tonic::Status::from)?.data_dir(),
                access.output,
            ),
            Self::Promote {
                accept_loss,
                lists,
                regions,
                options,
            } => {
                promote(
                    Config::resolve(options).map_err(tonic::Status::from)?,
                    access,
                    accept_loss,
                    lists.read()?,
                    regions,
                )
                .await
            }
            Self::Fence { lift } => {
                let fenced = !lift;
                let cluster_id = String::new();
                access
                    .connect()
                    .await?
                    .cluster()
                    .set_fence(v1::SetFenceRequest { fenced, cluster_id })
                    .await?;
                print_notice(if lift { "the cluster accepts writes" } else { "the cluster is fenced" });
                Ok(())
            }
        }
    }
}

async fn follow(config: Config, access: &Access) -> Result<(), CliError> {
    let source = access.connect().await?;
    covey_cli::residency::warn_about_copy(&source, "the mirror").await;
    if config.key.is_none() {
        clear_text::warn_if_encrypted(&source, "the mirror", ENCRYPT_DIRECTORY).await;
    }
    let mut mirror = Mirror::open(config).await.map_err(to_cli_error)?;
    let mut terminate = signal(SignalKind::terminate()).map_err(|error| to_cli_error(error.into()))?;
    tokio::select! {
        ended = mirror.follow(&source) => ended.map_err(to_cli_error),
        _ = terminate.recv() => Ok(()),
    }
}

fn read_mirror_state(data_dir: &Path) -> Result<MirrorStatus, CliError> {
    MirrorStatus::read(data_dir)
        .map_err(to_cli_error)?
        .ok_or_else(|| {
            let message = format!("`{}` is not a mirror", data_dir.display());
            CliError::rejected(message, "pass the --data-dir of `covey mirror follow`")
        })
}

fn status(data_dir: &Path, output: Output) -> Result<(), CliError> {
    let MirrorStatus {
        cluster_id,
        as_of_micros,
        groups_behind,
        others_as_of_micros,
        ..
    } = read_mirror_state(data_dir)?;
    let now = jiff::Timestamp::now().as_microsecond();
    let lag = as_of_micros.map(|micros| (now.saturating_sub(micros) / 1_000) as f64 / 1e3);
    let mut card = Card::default()
        .with("cluster", cluster_id)
        .with("as of", as_of_micros.map(format_timestamp))
        .with("lag seconds", lag);
    if !groups_behind.is_empty() {
        card = card
            .with(
                "groups behind",
                Vec::from_iter(groups_behind.iter().map(|group| format!("g{group}"))),
            )
            .with("other groups as of", others_as_of_micros.map(format_timestamp));
    }
    card.print(output);
    Ok(())
}

async fn promote(
    config: Config,
    access: &Access,
    accept_loss: bool,
    list: ListFile,
    regions: RegionCheck,
) -> Result<(), CliError> {
    let data_dir = config.data_dir.display().to_string();
    read_mirror_state(&config.data_dir)?;
    let is_clear_text = config.key.is_none();
    let mut mirror = Mirror::open(config).await.map_err(to_cli_error)?;
    mirror.check_regions(regions).map_err(to_cli_error)?;
    let caught_up = match access.connect().await {
        Ok(source) => {
            if is_clear_text {
                // A cluster without a quorum must not delay the failover.
                let warning =
                    clear_text::warn_if_encrypted(&source, "the promoted mirror", ENCRYPT_DIRECTORY);
                let _ = tokio::time::timeout(WARNING_TIMEOUT, warning).await;
            }
            mirror.catch_up(&source).await.map_err(to_cli_error)
        }
        Err(unreachable) => Err(unreachable),
    };
    let is_complete = match caught_up {
        Ok(()) => true,
        Err(error) if accept_loss => {
            print_notice(&format!(
                "{}; if that cluster comes back, run `covey mirror fence` against it immediately",
                error.message()
            ));
            false
        }
        Err(error) => {
            let next = "repeat the command; if the cluster is lost, add --accept-loss to discard unmirrored writes (see `covey mirror status`)";
            return Err(error.with_hint(next));
        }
    };
    let (identity, as_of, imported) = mirror.promote(list).await.map_err(to_cli_error)?;
    let card = Card::default()
        .with("cluster", identity.cluster_id.to_string())
        .with("node", identity.node_id.to_string())
        .with("as of", format_timestamp(as_of.micros()))
        .with("complete", is_complete);
    suppression_list::print(card, imported.as_ref(), access.output);
    print_notice(&format!(
        "next: covey start --data-dir {data_dir}, with the same options"
    ));
    Ok(())
}

fn to_cli_error(error: anyhow::Error) -> CliError {
    CliError::rejected(format!("{error:#}"), "fix the error and repeat the command")
}
