//! Deployments.

mod approval;
mod ensemble;
mod outputs;
mod retrieval;
mod rollout;
mod scaling;

use covey_state::catalog::rule_features::RulesService;
use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::Ensemble;
use covey_state::serving::retrieval::Retrieval;
use covey_state::serving::rollout::Rollout;
use covey_state::serving::scaling::{AutoscalingState, Scaling};

use super::{InvalidField, required};
use crate::v1;

/// Default number of replicas.
const REPLICAS_DEFAULT: u32 = 1;
/// Default limit on queued requests per replica.
const QUEUE_LIMIT_DEFAULT: u32 = 1024;

impl TryFrom<v1::DeploymentSpec> for Deployment {
    type Error = InvalidField;

    fn try_from(spec: v1::DeploymentSpec) -> Result<Self, InvalidField> {
        let target = match required(spec.target, "target")? {
            v1::deployment_spec::Target::Alias(alias) => Target::Alias(alias),
            v1::deployment_spec::Target::Version(version) => Target::Version(version),
        };
        let ensemble = spec.ensemble.map(Ensemble::try_from).transpose();
        let retrieval = spec.retrieval.map(Retrieval::try_from).transpose();
        let rollout = spec.rollout.map(Rollout::try_from).transpose();
        let scaling = spec.scaling.map(Scaling::try_from).transpose();
        let or_default = |number, default| if number == 0 { default } else { number };
        Ok(Self {
            name: spec.name,
            model: spec.model,
            target,
            replicas: or_default(spec.replicas, REPLICAS_DEFAULT),
            queue_limit: or_default(spec.queue_limit, QUEUE_LIMIT_DEFAULT),
            log_predictions: spec.log_predictions,
            log_retention_micros: spec.log_retention_micros,
            log_sample: spec.log_sample,
            max_staleness_micros: spec.max_staleness_micros,
            max_input_lag_micros: spec.max_input_lag_micros,
            rules_service: rules_service(spec.rules_service, spec.rules_revision)?,
            labels: spec.labels.map(Into::into),
            outputs: super::try_convert_all(spec.outputs, "outputs")?,
            ensemble: ensemble.map_err(|error| error.within("ensemble"))?,
            retrieval: retrieval
                .map_err(|error| error.within("retrieval"))?
                .map(Box::new),
            rollout: rollout.map_err(|error| error.within("rollout"))?,
            scaling: scaling.map_err(|error| error.within("scaling"))?,
        })
    }
}

fn rules_service(name: String, revision: u64) -> Result<Option<Box<RulesService>>, InvalidField> {
    if name.is_empty() && revision > 0 {
        return Err(InvalidField::new(
            "rules_revision",
            format!("{revision} needs `rules_service`"),
        ));
    }
    let revision = Some(revision).filter(|number| *number > 0);
    Ok((!name.is_empty()).then(|| Box::new(RulesService { name, revision })))
}

impl From<Deployment> for v1::DeploymentSpec {
    fn from(deployment: Deployment) -> Self {
        let target = match deployment.target {
            Target::Alias(alias) => v1::deployment_spec::Target::Alias(alias),
            Target::Version(version) => v1::deployment_spec::Target::Version(version),
        };
        Self {
            name: deployment.name,
            model: deployment.model,
            target: Some(target),
            replicas: deployment.replicas,
            queue_limit: deployment.queue_limit,
            log_predictions: deployment.log_predictions,
            log_retention_micros: deployment.log_retention_micros,
            log_sample: deployment.log_sample,
            max_staleness_micros: deployment.max_staleness_micros,
            max_input_lag_micros: deployment.max_input_lag_micros,
            rules_revision: deployment
                .rules_service
                .as_ref()
                .and_then(|it| it.revision)
                .unwrap_or(0),
            rules_service: deployment.rules_service.map(|it| it.name).unwrap_or_default(),
            labels: deployment.labels.map(Into::into),
            outputs: deployment.outputs.into_iter().map(Into::into).collect(),
            ensemble: deployment.ensemble.map(v1::Ensemble::from),
            retrieval: deployment.retrieval.map(|it| v1::Retrieval::from(*it)),
            rollout: deployment.rollout.map(v1::Rollout::from),
            scaling: deployment.scaling.map(v1::Scaling::from),
        }
    }
}

/// The spec and its revision; the caller adds the state of the replicas, which only their nodes know.
impl From<DeploymentRecord> for v1::Deployment {
    fn from(record: DeploymentRecord) -> Self {
        let scaled = record.spec.scaling.map(|_| AutoscalingState {
            replicas: record.replicas(),
            ..record.scaled.clone().unwrap_or_default()
        });
        Self {
            approval: record
                .pending_approval()
                .cloned()
                .map(v1::DeploymentApproval::from),
            spec: Some(record.spec.into()),
            revision: record.revision,
            owner: covey_state::access::WorkOwner::label(record.owner.as_ref()),
            blocked_reason: String::new(),
            signature: None,
            replicas: Vec::new(),
            rollout: record.progress.map(v1::RolloutStatus::from),
            scaled: scaled.map(v1::Scaled::from),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deployments_round_trip() {
        for target in [Target::Alias("champion".to_owned()), Target::Version(3)] {
            let name = "flights".to_owned();
            let model = "delay".to_owned();
            let deployment = Deployment {
                name,
                model,
                target,
                replicas: 2,
                queue_limit: 9,
                log_predictions: true,
                log_retention_micros: Some(86_400_000_000),
                log_sample: Some(0.25),
                max_staleness_micros: Some(30_000_000),
                max_input_lag_micros: Some(60_000_000),
                rules_service: Some(Box::new(RulesService {
                    name: "rules".to_owned(),
                    revision: Some(2),
                })),
                retrieval: None,
                outputs: Vec::new(),
                ensemble: None,
                rollout: None,
                scaling: None,
                labels: None,
            };
            assert_eq!(
                Deployment::try_from(v1::DeploymentSpec::from(deployment.clone())),
                Ok(deployment)
            );
        }
    }

    #[test]
    fn omitted_numbers_get_defaults_and_target_is_required() {
        let target = Some(v1::deployment_spec::Target::Version(1));
        let deployment = Deployment::try_from(v1::DeploymentSpec {
            target,
            ..Default::default()
        })
        .unwrap();
        assert_eq!((deployment.replicas, deployment.queue_limit), (1, 1024));
        assert_eq!(
            Deployment::try_from(v1::DeploymentSpec::default())
                .unwrap_err()
                .field,
            "target"
        );
    }
}
