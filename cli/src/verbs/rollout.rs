//! `covey rollout`: monitors and controls the rollout of a new model version.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, measure, moment, say, version};
use covey_proto::v1;
use covey_proto::v1::rollout_status::Evidence;
use covey_proto::v1::steer_rollout_request::Order;

use super::deploy::find;
use crate::access::Access;

/// Subcommands of `covey rollout`.
#[derive(Debug, clap::Subcommand)]
pub enum Rollout {
    /// Show the serving versions, the new version's metrics, and each rollout decision with its evidence
    #[command(
        after_help = "Examples:\n  covey rollout status fraud\n  covey rollout status fraud --output json"
    )]
    Status {
        /// Name of the deployment
        deployment: String,
    },
    /// Pause a rollout at its current step, regardless of its metrics
    #[command(after_help = "Examples:\n  covey rollout pause fraud --reason 'until Monday'")]
    Pause(Steer),
    /// Resume a paused rollout
    #[command(after_help = "Examples:\n  covey rollout resume fraud")]
    Resume(Steer),
    /// Advance to the next step. After the last step, the new version serves all traffic
    #[command(after_help = "Examples:\n  covey rollout promote fraud\n  covey rollout promote fraud --full")]
    Promote {
        #[command(flatten)]
        steer: Steer,
        /// Skip all remaining steps
        #[arg(long)]
        full: bool,
    },
    /// Roll back to the previous version
    #[command(after_help = "Examples:\n  covey rollout abort fraud --reason 'too many false alarms'")]
    Abort(Steer),
    /// Retry the rollout of a version that was rolled back
    #[command(after_help = "Examples:\n  covey rollout retry fraud --reason 'the store was slow'")]
    Retry(Steer),
}

/// A decision.
#[derive(Debug, clap::Args)]
pub struct Steer {
    /// Name of the deployment
    deployment: String,
    /// Reason to record in the rollout history
    #[arg(long, default_value = "decided by hand")]
    reason: String,
}

impl Rollout {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let (order, steer) = match self {
            Self::Status { deployment } => return status(access, &deployment).await,
            Self::Pause(steer) => (Order::Pause, steer),
            Self::Resume(steer) => (Order::Resume, steer),
            Self::Promote { steer, full: false } => (Order::Promote, steer),
            Self::Promote { steer, full: true } => (Order::PromoteFully, steer),
            Self::Abort(steer) => (Order::Abort, steer),
            Self::Retry(steer) => (Order::Retry, steer),
        };
        let client = access.connect().await?;
        let request = v1::SteerRolloutRequest {
            name: steer.deployment.clone(),
            order: order.into(),
            reason: steer.reason,
        };
        let status = client.serving().steer_rollout(request).await?.into_inner();
        card(&steer.deployment, &status, access.output).print(access.output);
        Ok(())
    }
}

async fn status(access: &Access, deployment: &str) -> Result<(), CliError> {
    let client = access.connect().await?;
    let found = find(&client, deployment).await?;
    let Some(status) = found.rollout else {
        let hint = "declare `rollout` for it: see docs/guides/rollouts.md";
        return Err(CliError::refused(format!("`{deployment}` has no rollouts"), hint));
    };
    let (output, mut moves) = (access.output, history());
    for moved in &status.history {
        let evidence = moved.evidence.clone().unwrap_or_default();
        let known = (
            moment(moved.at_micros),
            moved.number.into(),
            version(moved.version),
        );
        let numbers = numbers(&evidence, output);
        let told = [moved.by.clone().into(), moved.reason.clone().into()];
        let went = [known.0, known.1, known.2, stage(&moved.to, moved.step).into()];
        moves.row(went.into_iter().chain(numbers).chain(told));
    }
    let card = card(deployment, &status, output);
    match output {
        Output::Table => {
            card.print(output);
            say("");
            moves.print(output);
        }
        Output::Json => card.with("history", moves.json()).print(output),
    }
    Ok(())
}

fn history() -> Listing {
    Listing::new(&[
        "at",
        "rollout",
        "version",
        "went to",
        "asked",
        "failed",
        "difference",
        "latency us",
        "by",
        "reason",
    ])
}

fn numbers(evidence: &Evidence, output: Output) -> [serde_json::Value; 4] {
    [
        evidence.asked.into(),
        evidence.failed.into(),
        measure(evidence.difference, output),
        evidence.latency_micros.into(),
    ]
}

fn stage(name: &str, step: u32) -> String {
    match step {
        0 => name.replace('_', " "),
        step => format!("{name} {step}"),
    }
}

fn card(deployment: &str, status: &v1::RolloutStatus, output: Output) -> Card {
    let card = Card::default()
        .with("deployment", deployment)
        .with("answering version", version(status.stable));
    if status.candidate == 0 {
        return match status.refused {
            0 => card,
            refused => card.with("rolled back version", refused),
        };
    }
    let evidence = status.evidence.clone().unwrap_or_default();
    let [asked, failed, difference, latency] = numbers(&evidence, output);
    let card = card
        .with("new version", status.candidate)
        .with("stage", stage(&status.stage, status.step))
        .with("steps", status.steps)
        .with("share", status.share)
        .with("since", moment(status.since_micros))
        .with("waits for", status.waits_for.clone())
        .with("asked", asked)
        .with("failed", failed)
        .with("difference", difference)
        .with("latency us", latency);
    match evidence.labels {
        0 => card,
        labels => card
            .with("labels", labels)
            .with("auc", measure(evidence.auc, output))
            .with("auc before", measure(evidence.auc_before, output)),
    }
}
