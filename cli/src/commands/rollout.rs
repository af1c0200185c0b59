//! `covey rollout`: monitors and controls the rollout of a new model version.

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Card, Listing, Output, metric_json, print_line, timestamp_json, version, warn};
use covey_proto::v1;
use covey_proto::v1::rollout_status::Evidence;
use covey_proto::v1::steer_rollout_request::Order;

use super::deploy::{approval, find};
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
    Pause(RolloutDecisionArgs),
    /// Resume a paused rollout
    #[command(after_help = "Examples:\n  covey rollout resume fraud")]
    Resume(RolloutDecisionArgs),
    /// Advance to the next step, even if a quality limit has not passed. After the last step, the new version serves all traffic
    #[command(after_help = "Examples:\n  covey rollout promote fraud\n  covey rollout promote fraud --full")]
    Promote {
        #[command(flatten)]
        steer: RolloutDecisionArgs,
        /// Skip all remaining steps
        #[arg(long)]
        full: bool,
    },
    /// Roll back to the previous version
    #[command(after_help = "Examples:\n  covey rollout abort fraud --reason 'too many false alarms'")]
    Abort(RolloutDecisionArgs),
    /// Retry the rollout of a version that was rolled back
    #[command(after_help = "Examples:\n  covey rollout retry fraud --reason 'the store was slow'")]
    Retry(RolloutDecisionArgs),
}

/// A decision.
#[derive(Debug, clap::Args)]
pub struct RolloutDecisionArgs {
    /// Name of the deployment
    deployment: String,
    /// Reason to record in the rollout history
    #[arg(long, default_value = "decided by hand")]
    reason: String,
    /// Approve this decision for a deployment that follows a protected alias, for another user to make
    #[arg(long)]
    approve: bool,
    /// Link the approval to this job, which has replayed the change
    #[arg(long, value_name = "JOB", requires = "approve")]
    replay: Option<String>,
}

impl Rollout {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let (action, steer) = match self {
            Self::Status { deployment } => return status(access, &deployment).await,
            Self::Pause(steer) => (Order::Pause, steer),
            Self::Resume(steer) => (Order::Resume, steer),
            Self::Promote { steer, full: false } => (Order::Promote, steer),
            Self::Promote { steer, full: true } => (Order::PromoteFully, steer),
            Self::Abort(steer) => (Order::Abort, steer),
            Self::Retry(steer) => (Order::Retry, steer),
        };
        let client = access.connect().await?;
        if steer.approve {
            let change = v1::DeploymentChange {
                order: action.into(),
                ..Default::default()
            };
            return approval::approve(&client, steer.deployment, change, steer.replay).await;
        }
        let request = v1::SteerRolloutRequest {
            name: steer.deployment.clone(),
            order: action.into(),
            reason: steer.reason,
        };
        let status = client.serving().steer_rollout(request).await?.into_inner();
        let name = &steer.deployment;
        let is_promotion = matches!(action, Order::Promote | Order::PromoteFully);
        let load_error = if is_promotion { last_load_error(&status) } else { None };
        let replicas = match load_error {
            Some(_) => find(&client, name).await?.replicas,
            None => Vec::new(),
        };
        let serving = Serving::of(status.stable, &replicas, load_error);
        card(name, &status, serving, access.output).print(access.output);
        if let Some(error) = load_error {
            warn(&format!(
                "the promoted version may not be loaded on every node ({error}); check `covey deploy show {name}`"
            ));
        }
        Ok(())
    }
}

/// Why a node could not serve the candidate at the last transition.
fn last_load_error(status: &v1::RolloutStatus) -> Option<&str> {
    let evidence = status.history.last()?.evidence.as_ref()?;
    Some(evidence.fault.as_str()).filter(|fault| !fault.is_empty())
}

/// The version that serves the traffic outside a rollout's share.
#[derive(Clone, Copy)]
enum Serving<'a> {
    /// The stable version, which replicas serve or are switching to.
    Stable,
    /// No replica could load the stable version. They serve this one instead, or none if it is 0.
    Previous { version: u64, error: &'a str },
}

impl<'a> Serving<'a> {
    /// `load_error` is an error of the stable version that the replicas may not report yet.
    fn of(stable: u64, replicas: &'a [v1::Replica], load_error: Option<&'a str>) -> Self {
        let reachable = replicas.iter().filter(|replica| replica.state != "unreachable");
        let versions = reachable.clone().map(|replica| replica.version);
        let mut errors = reachable.map(|replica| replica.error.as_str());
        match load_error.or_else(|| errors.find(|error| !error.is_empty())) {
            Some(error) if versions.clone().all(|version| version != stable) => Self::Previous {
                version: versions.max().unwrap_or(0),
                error,
            },
            Some(_) | None => Self::Stable,
        }
    }
}

/// Options of `covey rollback`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  covey rollback fraud --reason 'too many false alarms'\n  covey rollback fraud --to 3\n\n\
    The rolled-back version stays out until `covey rollout retry`, or until the deployment's target changes."
)]
pub struct Rollback {
    #[command(flatten)]
    decision: RolloutDecisionArgs,
    /// Model version to serve [default: the one that served before the current one]
    #[arg(long, value_name = "VERSION", value_parser = clap::value_parser!(u64).range(1..))]
    to: Option<u64>,
}

impl Rollback {
    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        let RolloutDecisionArgs {
            deployment,
            reason,
            approve,
            replay,
        } = self.decision;
        if approve {
            let change = v1::DeploymentChange {
                roll_back_to: Some(self.to.unwrap_or(0)),
                ..Default::default()
            };
            return approval::approve(&access.connect().await?, deployment, change, replay).await;
        }
        let request = v1::RollBackRequest {
            name: deployment.clone(),
            version: self.to.unwrap_or(0),
            reason,
        };
        let status = access
            .connect()
            .await?
            .serving()
            .roll_back(request)
            .await?
            .into_inner();
        card(&deployment, &status, Serving::Stable, access.output).print(access.output);
        Ok(())
    }
}

async fn status(access: &Access, deployment: &str) -> Result<(), CliError> {
    let client = access.connect().await?;
    let found = find(&client, deployment).await?;
    let Some(status) = found.rollout else {
        let hint = "declare `rollout` for it: see docs/guides/rollouts.md";
        return Err(CliError::rejected(
            format!("`{deployment}` has no rollouts"),
            hint,
        ));
    };
    let output = access.output;
    let mut transitions = history();
    for transition in &status.history {
        let evidence = transition.evidence.clone().unwrap_or_default();
        let identity = (
            timestamp_json(transition.at_micros),
            transition.number.into(),
            version(transition.version),
        );
        let numbers = evidence_cells(&evidence, output);
        let compared = evidence.comparisons.iter();
        let coverage: [serde_json::Value; 2] = [
            compared.clone().filter_map(|it| it.days).min().into(),
            compared.filter_map(|it| it.entities).min().into(),
        ];
        let attribution = [transition.by.clone().into(), transition.reason.clone().into()];
        let leading = [
            identity.0,
            identity.1,
            identity.2,
            stage(&transition.to, transition.step).into(),
        ];
        transitions.row(
            leading
                .into_iter()
                .chain(numbers)
                .chain(coverage)
                .chain(attribution),
        );
    }
    let serving = Serving::of(status.stable, &found.replicas, None);
    let card = card(deployment, &status, serving, output);
    match output {
        Output::Table => {
            card.print(output);
            print_line("");
            if let Some(evidence) = status.evidence.as_ref().filter(|it| !it.comparisons.is_empty()) {
                comparisons(&evidence.comparisons, output).print(output);
                print_line("");
            }
            transitions.print(output);
        }
        Output::Json => card.with("history", transitions.json()).print(output),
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
        "days",
        "entities",
        "by",
        "reason",
    ])
}

fn evidence_cells(evidence: &Evidence, output: Output) -> [serde_json::Value; 4] {
    [
        evidence.asked.into(),
        evidence.failed.into(),
        metric_json(evidence.difference, output),
        evidence.latency_micros.into(),
    ]
}

fn stage(name: &str, step: u32) -> String {
    match step {
        0 => name.replace('_', " "),
        step => format!("{name} {step}"),
    }
}

fn card(deployment: &str, status: &v1::RolloutStatus, serving: Serving<'_>, output: Output) -> Card {
    let card = Card::default().with("deployment", deployment);
    let card = match serving {
        Serving::Stable => card.with("answering version", version(status.stable)),
        Serving::Previous {
            version: previous,
            error,
        } => card
            .with("answering version", version(previous))
            .with("version not loaded", version(status.stable))
            .with("load error", error),
    };
    if status.candidate == 0 {
        return match status.refused {
            0 => card,
            rolled_back => card.with("rolled back version", rolled_back),
        };
    }
    let evidence = status.evidence.clone().unwrap_or_default();
    let [requests, failed, difference, latency] = evidence_cells(&evidence, output);
    let card = card
        .with("new version", status.candidate)
        .with("stage", stage(&status.stage, status.step))
        .with("steps", status.steps)
        .with("share", status.share)
        .with("since", timestamp_json(status.since_micros))
        .with("waits for", status.waits_for.clone())
        .with("asked", requests)
        .with("failed", failed)
        .with("difference", difference)
        .with("latency us", latency);
    let card = match evidence.labels {
        0 => card,
        labels => card
            .with("labels", labels)
            .with("auc", metric_json(evidence.auc, output))
            .with("auc before", metric_json(evidence.auc_before, output)),
    };
    match output {
        Output::Json if !evidence.comparisons.is_empty() => {
            card.with("comparisons", comparisons(&evidence.comparisons, output).json())
        }
        Output::Json | Output::Table => card,
    }
}

/// One row for each comparison of a candidate with its baseline.
fn comparisons(comparisons: &[v1::QualityComparison], output: Output) -> Listing {
    let mut listing = Listing::new(&[
        "metric",
        "outcome",
        "labels",
        "candidate",
        "baseline",
        "improvement lower",
        "improvement upper",
        "labels needed",
        "days",
        "entities",
        "days needed",
        "entities needed",
    ]);
    let number =
        |number: Option<f64>| number.map_or(serde_json::Value::Null, |number| metric_json(number, output));
    for comparison in comparisons {
        listing.row([
            comparison.metric.clone().into(),
            comparison.outcome.clone().into(),
            comparison.labels.into(),
            number(comparison.candidate),
            number(comparison.baseline),
            number(comparison.lower),
            number(comparison.upper),
            comparison.labels_needed.into(),
            comparison.days.into(),
            comparison.entities.into(),
            comparison.days_needed.into(),
            comparison.entities_needed.into(),
        ]);
    }
    listing
}
