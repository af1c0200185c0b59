//! Checks that deployments follow a moved alias. Every subcommand that moves one calls [`confirm`].
//!
//! Invariant: the alias has already moved, so a problem is a warning and never changes the exit code.

use std::time::Duration;

use covey_cli_core::error::CliError;
use covey_cli_core::output::{print_notice, warn};
use covey_client::Client;
use covey_proto::v1;
use covey_proto::v1::deployment_spec::Target;
use covey_proto::v1::get_version_request::Which;
use covey_state::access::project;
use covey_state::serving::deployment::Deployment;
use tokio::time::{Instant, sleep};

use crate::commands::deploy::deployments;
use crate::commands::model::version_of;

/// The maximum time to wait for deployments to switch.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica's error may be left over from an earlier version.
const STALE_ERROR_TIMEOUT: Duration = Duration::from_secs(3);
/// The initial time between polls. It grows with the time waited.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(25);

/// An alias and the version that it was pointed to.
#[derive(Clone, Copy)]
struct AliasMove<'a> {
    /// `PROJECT.` if the user qualified the model's name, and otherwise empty. Suggested commands need it too.
    prefix: &'a str,
    model: &'a str,
    alias: &'a str,
    version: u64,
}

/// Why a deployment does not serve a version to all requests.
enum Lag {
    /// It is still switching.
    Pending(String),
    /// A replica reports an error.
    Failing(String),
    /// Waiting does not help.
    Stopped(String),
    /// Its rollout decides.
    RollingOut,
}

/// Waits for the deployments that follow an alias, and warns about each that does not switch to `version`. Does nothing for an
/// empty alias or version 0.
pub(crate) async fn confirm(client: &Client, model: &str, alias: &str, version: u64) {
    if alias.is_empty() || version == 0 {
        return;
    }
    // Deployments are listed by project.
    let (project, local) = project::split(model);
    let scoped = (local != model).then(|| client.in_project(project));
    let moved = AliasMove {
        prefix: model.strip_suffix(local).unwrap_or_default(),
        model: local,
        alias,
        version,
    };
    if let Err(error) = Box::pin(moved.wait(scoped.as_ref().unwrap_or(client))).await {
        warn_unchecked(version, &error);
    }
}

/// Warns that the check itself failed.
pub(crate) fn warn_unchecked(version: u64, error: &CliError) {
    warn(&format!(
        "cannot check whether deployments serve version {version} yet: {}",
        error.message()
    ));
}

/// Why a deployment's target version was rolled back, and how to override that.
pub(crate) fn rollback_reason(name: &str, status: &v1::RolloutStatus) -> String {
    let last = status.history.iter().rfind(|it| it.version == status.refused);
    let reason = last.map(|it| format!(": {}", it.reason)).unwrap_or_default();
    format!(
        "it was rolled back{reason}; version {} still serves; to override, run `covey rollout retry {name}`",
        status.stable
    )
}

impl AliasMove<'_> {
    async fn wait(self, client: &Client) -> Result<(), CliError> {
        let started = Instant::now();
        loop {
            let listed = deployments(client, "").await?;
            let lags: Vec<(String, Lag)> = listed.iter().filter_map(|it| self.lag(it)).collect();
            if lags.is_empty() || self.is_superseded(client).await {
                return Ok(());
            }
            let waited = started.elapsed();
            let is_settled = lags.iter().all(|(_, lag)| match lag {
                Lag::Pending(_) => false,
                Lag::Failing(_) => waited >= STALE_ERROR_TIMEOUT,
                Lag::Stopped(_) | Lag::RollingOut => true,
            });
            if is_settled || waited >= SWITCH_TIMEOUT.min(client.timeout()) {
                for (name, lag) in lags {
                    self.report(&name, lag);
                }
                return Ok(());
            }
            // sleep: no event reports that a replica has switched.
            sleep(POLL_INTERVAL_MIN.max(waited / 8)).await;
        }
    }

    /// Whether the alias has moved again, as it may have since an old job finished.
    async fn is_superseded(self, client: &Client) -> bool {
        let current = version_of(client, self.model, Which::Alias(self.alias.to_owned())).await;
        current.is_ok_and(|it| it.number != self.version)
    }

    /// The name and lag of a deployment; `None` if it serves the version or does not follow the alias.
    fn lag(self, deployment: &v1::Deployment) -> Option<(String, Lag)> {
        let spec = deployment.spec.as_ref()?;
        let name = format!("{}{}", self.prefix, spec.name);
        let is_primary =
            spec.model == self.model && matches!(&spec.target, Some(Target::Alias(it)) if it == self.alias);
        let is_member =
            || Deployment::try_from(spec.clone()).is_ok_and(|it| it.follows(self.model, self.alias));
        let lag = if is_primary {
            self.rollout_lag(&name, deployment)
                .or_else(|| first_lag(&deployment.replicas, |it| self.primary_lag(it)))
        } else if spec.ensemble.is_some() && is_member() {
            first_lag(&deployment.replicas, |it| self.member_lag(it))
        } else {
            None
        };
        Some((name, lag?))
    }

    fn rollout_lag(self, name: &str, deployment: &v1::Deployment) -> Option<Lag> {
        let status = deployment.rollout.as_ref().filter(|it| it.stable > 0)?;
        if status.refused == self.version {
            return Some(Lag::Stopped(rollback_reason(name, status)));
        }
        if status.candidate == self.version {
            // A node splits its traffic shortly after the step is in the log, and reports a fault until then.
            let fault = status.evidence.as_ref().map_or("", |it| it.fault.as_str());
            let all_respond = deployment.replicas.iter().all(|it| it.state != "unreachable");
            // Nodes check a candidate against the current requests while they load it.
            return Some(match status.stage.as_str() {
                "loading" => Lag::Pending(format!("its rollout is loading it: {}", status.waits_for)),
                _ if all_respond && !fault.is_empty() => {
                    Lag::Pending(format!("its rollout waits for {fault}"))
                }
                _ => Lag::RollingOut,
            });
        }
        ((status.stable, status.candidate, status.refused) != (self.version, 0, 0))
            .then(|| Lag::Pending("its rollout has not started".to_owned()))
    }

    fn primary_lag(self, replica: &v1::Replica) -> Option<Lag> {
        ((replica.model.as_str(), replica.version) != (self.model, self.version))
            .then(|| replica_lag(&replica.node, &replica.error))
    }

    fn member_lag(self, replica: &v1::Replica) -> Option<Lag> {
        let mut members = replica.members.iter();
        match members.find(|it| it.model == self.model && it.alias == self.alias) {
            Some(member) if member.version == self.version => None,
            Some(member) if member.error.is_empty() => Some(replica_lag(&replica.node, &replica.error)),
            Some(member) => Some(replica_lag(&replica.node, &member.error)),
            None => Some(Lag::Failing(format!(
                "node {} does not report the version of this member",
                replica.node
            ))),
        }
    }

    fn report(self, name: &str, lag: Lag) {
        let subject = format!("version {} of model `{}`", self.version, self.model);
        let reason = match lag {
            Lag::RollingOut => {
                print_notice(&format!(
                    "deployment `{name}` is rolling out {subject}; see `covey rollout status {name}`"
                ));
                return;
            }
            Lag::Pending(reason) | Lag::Failing(reason) => {
                format!("{reason}; see `covey deploy show {name}`")
            }
            Lag::Stopped(reason) => reason,
        };
        warn(&format!(
            "deployment `{name}` has not switched to {subject}: {reason}"
        ));
    }
}

/// The lag of the first replica that has one. A new replica serves no older version, so it counts only if it reports an error.
fn first_lag(replicas: &[v1::Replica], lag: impl Fn(&v1::Replica) -> Option<Lag>) -> Option<Lag> {
    if !replicas.is_empty() && replicas.iter().all(|it| it.state == "unreachable") {
        return Some(Lag::Stopped("no replica is reachable".to_owned()));
    }
    replicas
        .iter()
        .filter(|it| it.version > 0 || !it.error.is_empty())
        .find_map(lag)
}

fn replica_lag(node: &str, error: &str) -> Lag {
    match error {
        "" => Lag::Pending(format!("node {node} is still loading it")),
        error => Lag::Failing(format!("node {node} reports: {error}")),
    }
}
