//! `covey deploy`: serves a model, and shows the deployments.

pub(super) mod approval;
mod display;
mod ensemble;
mod inherited;
pub(super) mod labels;
mod outputs;
mod rollout;
mod scaling;

use std::path::PathBuf;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{Output, print_notice, warn};
use covey_cli_core::waiting::{PollOutcome, wait_for};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_proto::v1::get_version_request::Which;
use covey_state::TimeSpan;

use self::labels::LabelOptions;
use super::apply::Apply;
use super::model::version_of;
use crate::access::Access;
use crate::takeover;
use display::{listing, show};
use ensemble::EnsembleOptions;

/// The value of `--max-staleness` in microseconds; `None` removes the limit.
#[derive(Debug, Clone, Copy)]
struct StalenessLimit(Option<i64>);

impl std::str::FromStr for StalenessLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("none") {
            return Ok(Self(None));
        }
        match text.parse::<TimeSpan>() {
            Ok(span) => Ok(Self(Some(span.micros()))),
            Err(error) => Err(format!("{error}; use `none` to remove the limit")),
        }
    }
}

/// The queue limit of a new deployment.
const QUEUE_LIMIT: u32 = 1_024;

/// Options of `covey deploy`.
#[derive(Debug, clap::Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Examples:\n  \
        covey deploy flight-delay --model flight_delay --alias champion --replicas 3\n  \
        covey deploy flight-delay --replicas 5\n  \
        covey deploy pinned --model flight_delay --version 2\n  \
        covey deploy flight-delay --version 2 --approve\n  \
        covey deploy careful --model flight_delay --alias champion --fallback flight_delay/1\n  \
        covey deploy elastic --model flight_delay --alias champion --scale 0..20:queue_ms=5\n  \
        covey deploy stepwise --model flight_delay --alias champion --rollout 0:10m,0.05:30m,0.5:1h\n  \
        covey deploy local --model flight_delay --alias champion --switch origin --case JFK=jfk_delay@champion\n  \
        covey deploy mean --model flight_delay --alias champion --average boosted_delay@champion:2\n  \
        covey deploy chained --model flight_delay --alias champion --step traffic=traffic_model@champion\n  \
        covey deploy list"
)]
pub struct Deploy {
    #[command(subcommand)]
    subcommand: Option<DeployCommand>,
    /// Name of the deployment, used in prediction requests
    #[arg(required = true)]
    name: Option<String>,
    /// Model to serve. Required for a new deployment. In an existing one it predicts alone, unless ensemble options are given
    #[arg(long)]
    model: Option<String>,
    /// Serve the version that this alias points to, and follow changes to it. With --model, required unless --version is given
    #[arg(long)]
    alias: Option<String>,
    /// Pin the deployment to this model version
    #[arg(long, value_name = "VERSION", conflicts_with = "alias")]
    version: Option<u64>,
    /// Number of replicas, spread across nodes [default for a new deployment: 1]
    #[arg(long)]
    replicas: Option<u32>,
    /// Autoscale between MIN and MAX replicas to meet a per-replica target: queue_ms, latency_ms, in_flight or cpu
    #[arg(long, value_name = "MIN..MAX:TARGET=NUMBER", conflicts_with = "replicas")]
    scale: Option<String>,
    /// Maximum number of queued requests per replica [default for a new deployment: 1024]
    #[arg(long, value_name = "REQUESTS")]
    queue_limit: Option<u32>,
    /// Log predictions that have an ID, including the request, feature values, result and label
    #[arg(long)]
    log_predictions: bool,
    /// Retention period for logged predictions [default: 400d]
    #[arg(long, value_name = "LENGTH")]
    log_retention: Option<TimeSpan>,
    /// Share of predictions to log, chosen by ID: above 0 and at most 1 [default: 1]
    #[arg(long, value_name = "SHARE")]
    log_sample: Option<f64>,
    /// Use the fallback, or fail, if the features may be staler than this: at least 2s, or `none` to remove the limit
    #[arg(long, value_name = "LENGTH")]
    max_staleness: Option<StalenessLimit>,
    /// Use the fallback, or fail, if the features may be further behind their sources and streams than this: at least 5s, or `none`
    #[arg(long, value_name = "LENGTH")]
    max_input_lag: Option<StalenessLimit>,
    #[command(flatten)]
    labels: LabelOptions,
    /// How long to wait for all replicas to be ready. Use 0s to return immediately
    #[arg(long, default_value = "60s", value_name = "LENGTH")]
    wait: TimeSpan,
    /// Roll out new versions in steps, each with a fraction of entities and a minimum duration. A fraction of 0 is shadow mode:
    /// the new version's predictions are compared but never returned. A step without a duration waits for `covey rollout promote`
    #[arg(long, value_name = "SHARE[:LENGTH],…")]
    rollout: Option<String>,
    /// Days that labels must cover before a quality limit of the rollout passes, such as 7. Use 0 for no minimum
    #[arg(long, value_name = "DAYS")]
    rollout_days_min: Option<u32>,
    /// Reset the settings that are not given to their defaults. Without this, an existing deployment keeps its operational settings
    #[arg(long, requires = "model")]
    replace: bool,
    /// Approve this change of a deployment that follows a protected alias, for another user to make
    #[arg(long)]
    approve: bool,
    /// Link the approval to this job, which has replayed the change
    #[arg(long, value_name = "JOB", requires = "approve")]
    replay: Option<String>,
    #[command(flatten)]
    ensemble: EnsembleOptions,
}

#[derive(Debug, clap::Subcommand)]
enum DeployCommand {
    /// Create or update resources from YAML files. Equivalent to `covey apply -f`
    #[command(after_help = "Examples:\n  covey deploy apply -f examples/flights/serving.yaml")]
    Apply {
        /// YAML file, or directory of YAML files
        #[arg(short, long, value_name = "FILE_OR_DIR")]
        file: PathBuf,
        /// Apply nothing, but approve the definition of this protected deployment for another user to apply
        #[arg(long, value_name = "DEPLOYMENT")]
        approve: Option<String>,
        /// Link the approval to this job, which has replayed the change
        #[arg(long, value_name = "JOB", requires = "approve")]
        replay: Option<String>,
    },
    /// List deployments
    #[command(after_help = "Examples:\n  covey deploy list")]
    List,
    /// Show a deployment and its replicas
    #[command(after_help = "Examples:\n  covey deploy show flight-delay")]
    Show {
        /// Name of the deployment
        name: String,
    },
    /// Remove a deployment and stop serving it
    #[command(after_help = "Examples:\n  covey deploy remove flight-delay")]
    Remove {
        /// Name of the deployment
        name: String,
        /// Approve the removal of a deployment that follows a protected alias, for another user to perform
        #[arg(long)]
        approve: bool,
    },
}

impl Deploy {
    /// Whether the subcommand only displays deployments.
    pub(super) const fn is_read_only(&self) -> bool {
        matches!(
            self.subcommand,
            Some(DeployCommand::List | DeployCommand::Show { .. })
        )
    }

    pub(crate) async fn run(self, access: &Access) -> Result<(), CliError> {
        match self.subcommand {
            Some(DeployCommand::Apply {
                file, approve: None, ..
            }) => {
                return Apply::for_path(file).run(access).await;
            }
            Some(DeployCommand::Apply {
                file,
                approve: Some(name),
                replay,
            }) => {
                let spec = approval::declared_in(&file, &name)?;
                approval::approve_spec(&access.connect().await?, spec, replay).await?;
            }
            Some(DeployCommand::List) => {
                let client = access.connect().await?;
                listing(&deployments(&client, "").await?).print(access.output);
            }
            Some(DeployCommand::Show { name }) => {
                let client = access.connect().await?;
                show(&find(&client, &name).await?, access.output);
            }
            Some(DeployCommand::Remove { name, approve: true }) => {
                let change = v1::DeploymentChange {
                    remove: true,
                    ..Default::default()
                };
                approval::approve(&access.connect().await?, name, change, None).await?;
            }
            Some(DeployCommand::Remove { name, approve: false }) => {
                let client = access.connect().await?;
                let request = v1::RemoveDeploymentRequest { name: name.clone() };
                client.serving().remove_deployment(request).await?;
                print_notice(&format!("deployment `{name}` is removed"));
            }
            None => return self.declare(access).await,
        }
        Ok(())
    }

    async fn declare(self, access: &Access) -> Result<(), CliError> {
        let given = self.merge(default_spec())?;
        if self.model.is_some() && given.target.is_none() {
            return Err(CliError::usage(
                "--model is given without a version",
                "add --alias or --version",
            ));
        }
        let client = access.connect().await?;
        let name = &given.name;
        let existing = if self.replace { None } else { declared(&client, name).await? };
        if existing.is_none() && self.model.is_none() {
            return Err(CliError::usage(
                format!("deployment `{name}` does not exist"),
                "add --model, and --alias or --version, to create it",
            ));
        }
        let existing = existing.unwrap_or_else(default_spec);
        let mut spec = self.merge(existing.clone())?;
        if let Some(days) = self.rollout_days_min {
            rollout::set_days_min(&mut spec, days)?;
        }
        check_logging(spec.log_predictions, self.log_retention, self.log_sample)?;
        let mut alternative = None;
        if self.model.is_some() && given.ensemble.is_none() {
            spec.ensemble = inherited::without_other_models(&client, &existing, &given).await?;
            alternative = inherited::without_fallback_model(&spec);
        }
        // Printed first, because a kept setting can be the reason for a rejection.
        inherited::print(
            name,
            &inherited::kept(&given, &spec),
            &inherited::removed(&existing, &spec),
        );
        if self.approve {
            approval::approve_spec(&client, spec, self.replay.clone()).await
        } else {
            apply(&client, spec, alternative, self.wait, access.output).await
        }
    }

    /// Overrides the settings of `base` with those on the command line.
    fn merge(&self, base: v1::DeploymentSpec) -> Result<v1::DeploymentSpec, CliError> {
        let target = self
            .alias
            .clone()
            .map(Target::Alias)
            .or(self.version.map(Target::Version));
        let ensemble = self.ensemble.to_wire()?;
        let rollout = self.rollout.as_deref().map(rollout::steps).transpose()?;
        let scaling = self.scale.as_deref().map(scaling::parse).transpose()?;
        Ok(v1::DeploymentSpec {
            name: self.name.clone().unwrap_or_default(),
            model: self.model.clone().unwrap_or(base.model),
            target: target.or(base.target),
            replicas: self.replicas.unwrap_or(base.replicas),
            queue_limit: self.queue_limit.unwrap_or(base.queue_limit),
            log_predictions: self.log_predictions || base.log_predictions,
            log_retention_micros: self
                .log_retention
                .map(TimeSpan::micros)
                .or(base.log_retention_micros),
            max_staleness_micros: self
                .max_staleness
                .map_or(base.max_staleness_micros, |limit| limit.0),
            max_input_lag_micros: self
                .max_input_lag
                .map_or(base.max_input_lag_micros, |limit| limit.0),
            log_sample: self.log_sample.or(base.log_sample),
            labels: self.labels.apply_to(base.labels),
            outputs: base.outputs,
            rules_service: base.rules_service,
            rules_revision: base.rules_revision,
            ensemble: ensemble.or(base.ensemble),
            retrieval: base.retrieval,
            rollout: match (rollout, base.rollout) {
                (Some(given), Some(base)) => Some(v1::Rollout {
                    steps: given.steps,
                    ..base
                }),
                (given, base) => given.or(base),
            },
            scaling: if self.replicas.is_some() { scaling } else { scaling.or(base.scaling) },
        })
    }
}

/// Applies a declaration, waits for its replicas and shows the result. `alternative` lacks a kept fallback model, and is
/// applied instead if the declaration is rejected.
async fn apply(
    client: &Client,
    mut spec: v1::DeploymentSpec,
    alternative: Option<v1::DeploymentSpec>,
    wait: TimeSpan,
    output: Output,
) -> Result<(), CliError> {
    let request = |spec: &v1::DeploymentSpec| v1::ApplyDeploymentRequest {
        spec: Some(spec.clone()),
    };
    let first = client.serving().apply_deployment(request(&spec)).await;
    let reply = match (first, alternative) {
        (Err(rejection), Some(alternative)) if inherited::is_rejection(&rejection) => {
            spec = alternative;
            let reply = client.serving().apply_deployment(request(&spec)).await?;
            warn(&format!(
                "the fallback is removed, because it cannot be kept: {}",
                rejection.message()
            ));
            reply
        }
        (reply, _) => reply?,
    };
    if let Some(warning) = covey_proto::metadata::warning(&reply) {
        warn(&warning);
    }
    let mut deployment = reply.into_inner();
    if wait.micros() != 0 {
        deployment = wait_ready(client, &spec, deployment.revision, wait).await?;
        if let Some(status) = &deployment.rollout
            && let Ok(target) = target_version(client, &spec).await
        {
            report_other_version(&spec, status, target);
        }
    }
    show(&deployment, output);
    if !deployment.blocked_reason.is_empty() {
        warn(&format!(
            "deployment `{}` is blocked: {}",
            spec.name, deployment.blocked_reason
        ));
    }
    Ok(())
}

/// Reports that a rollback or a rollout keeps the target version from serving all requests.
fn report_other_version(spec: &v1::DeploymentSpec, status: &v1::RolloutStatus, target: u64) {
    let name = &spec.name;
    let stable = status.stable;
    if status.refused == target {
        let reason = takeover::rollback_reason(name, status);
        warn(&format!(
            "deployment `{name}` does not serve version {target}: {reason}"
        ));
    } else if spec.rollout.is_some() && ![0, target].contains(&stable) {
        print_notice(&format!(
            "version {stable} serves until version {target} is rolled out; see `covey rollout status {name}`"
        ));
    }
}

/// The settings of a new deployment.
fn default_spec() -> v1::DeploymentSpec {
    v1::DeploymentSpec {
        replicas: 1,
        queue_limit: QUEUE_LIMIT,
        ..Default::default()
    }
}

/// Rejects options of the prediction log for a deployment that will not have one.
fn check_logging(is_logged: bool, retention: Option<TimeSpan>, sample: Option<f64>) -> Result<(), CliError> {
    let option = match (is_logged, retention, sample) {
        (true, _, _) | (false, None, None) => return Ok(()),
        (false, Some(_), _) => "--log-retention",
        (false, None, Some(_)) => "--log-sample",
    };
    Err(CliError::usage(
        format!("{option} is given, but the deployment does not log predictions"),
        "add --log-predictions",
    ))
}

/// The declaration of a deployment, if it exists and the caller may describe it.
async fn declared(client: &Client, name: &str) -> Result<Option<v1::DeploymentSpec>, CliError> {
    match client
        .serving()
        .list_deployments(v1::ListDeploymentsRequest {
            name: name.to_owned(),
        })
        .await
    {
        Err(status)
            if matches!(
                status.code(),
                tonic::Code::NotFound | tonic::Code::PermissionDenied
            ) =>
        {
            Ok(None)
        }
        reply => Ok(reply?
            .into_inner()
            .deployments
            .into_iter()
            .filter_map(|it| it.spec)
            .find(|it| it.name == name)),
    }
}

/// Waits until the desired number of replicas serve the deployment's target version, and returns the deployment.
async fn wait_ready(
    client: &Client,
    spec: &v1::DeploymentSpec,
    revision: u64,
    wait: TimeSpan,
) -> Result<v1::Deployment, CliError> {
    wait_for(
        &format!("deployment {}", spec.name),
        wait.duration(),
        async || {
            let target = match target_version(client, spec).await {
                Err(error) if !error.is_unavailable() => {
                    return Ok(PollOutcome::Pending(error.message().to_owned()));
                }
                target => target?,
            };
            let current = find(client, &spec.name).await?;
            let rolled_back = current.rollout.as_ref().filter(|status| status.refused == target);
            let target = rolled_back.map_or(target, |status| status.stable);
            let serves = |replica: &&v1::Replica| {
                let is_current = replica.state == "ready" && replica.revision >= revision;
                // During a rollout, the previous version keeps serving.
                let is_target = spec.rollout.is_some() || replica.version == target;
                is_current && replica.model == spec.model && is_target
            };
            let ready = current.replicas.iter().filter(serves).count();
            let desired = usize::try_from(desired_replicas(&current)).unwrap_or(usize::MAX);
            if ready >= desired {
                return Ok(PollOutcome::Reached(current));
            }
            let failed = current.replicas.iter().find(|replica| !replica.error.is_empty());
            let detail = failed
                .map(|replica| format!(", {}: {}", replica.node, replica.error))
                .unwrap_or_default();
            Ok(PollOutcome::Pending(format!(
                "{ready} of {desired} replicas serve version {target}{detail}"
            )))
        },
    )
    .await
}

/// The version that a deployment should serve: an alias is resolved at each call.
async fn target_version(client: &Client, spec: &v1::DeploymentSpec) -> Result<u64, CliError> {
    match &spec.target {
        Some(Target::Version(version)) => Ok(*version),
        Some(Target::Alias(alias)) => {
            let found = version_of(client, &spec.model, Which::Alias(alias.clone())).await?;
            Ok(found.number)
        }
        None => Ok(0),
    }
}

/// The deployment with this name; all deployments if the name is empty.
pub(crate) async fn deployments(client: &Client, name: &str) -> Result<Vec<v1::Deployment>, CliError> {
    let request = v1::ListDeploymentsRequest {
        name: name.to_owned(),
    };
    Ok(client
        .serving()
        .list_deployments(request)
        .await?
        .into_inner()
        .deployments)
}

/// The deployment with this name.
pub(crate) async fn find(client: &Client, name: &str) -> Result<v1::Deployment, CliError> {
    let found = deployments(client, name).await?.into_iter();
    let mut matching = found.filter(|each| each.spec.as_ref().is_some_and(|spec| spec.name == name));
    matching.next().ok_or_else(|| {
        CliError::rejected(
            format!("deployment `{name}` does not exist"),
            "see `covey deploy list`",
        )
    })
}

/// A deployment's current desired replica count.
pub(super) fn desired_replicas(deployment: &v1::Deployment) -> u32 {
    let fixed = deployment.spec.as_ref().map_or(0, |spec| spec.replicas);
    deployment.scaled.as_ref().map_or(fixed, |scaled| scaled.replicas)
}
