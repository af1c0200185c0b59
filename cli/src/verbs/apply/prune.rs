//! Removes objects that the files no longer define.

use std::collections::BTreeSet;

use covey_cli_core::error::CliError;
use covey_client::Client;
use covey_proto::v1;

use super::compare::everything;
use crate::definition::{Kind, Object};

/// A kind that can be pruned. Variants are in removal order: each may refer to later ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[value(rename_all = "PascalCase")]
pub(super) enum Prunable {
    AlertRule,
    Monitor,
    Deployment,
    Pipeline,
    FeatureService,
    Source,
}

impl Prunable {
    const fn kind(self) -> Kind {
        match self {
            Self::AlertRule => Kind::AlertRule,
            Self::Source => Kind::Source,
            Self::Monitor => Kind::Monitor,
            Self::Deployment => Kind::Deployment,
            Self::Pipeline => Kind::Pipeline,
            Self::FeatureService => Kind::FeatureService,
        }
    }
}

/// The objects of these kinds that no file defines, in removal order.
pub(super) async fn surplus(
    client: &Client,
    kinds: &[Prunable],
    defined: &[Object],
) -> Result<Vec<Object>, CliError> {
    let kinds: BTreeSet<Prunable> = kinds.iter().copied().collect();
    let asked: BTreeSet<Kind> = kinds.iter().map(|prunable| prunable.kind()).collect();
    let there = everything(client, &asked).await?;
    Ok(undefined(there, &kinds, defined))
}

fn undefined(there: Vec<Object>, kinds: &BTreeSet<Prunable>, defined: &[Object]) -> Vec<Object> {
    let place = |object: &Object| kinds.iter().position(|prunable| prunable.kind() == object.kind());
    let names: BTreeSet<(Kind, &str)> = defined
        .iter()
        .map(|object| (object.kind(), object.name()))
        .collect();
    let mut surplus: Vec<Object> = there
        .into_iter()
        .filter(|object| place(object).is_some() && !names.contains(&(object.kind(), object.name())))
        .collect();
    surplus.sort_by_key(|object| place(object));
    surplus
}

/// Removes an object.
pub(super) async fn remove(client: &Client, object: &Object) -> Result<(), CliError> {
    let name = object.name().to_owned();
    let removed = match object {
        Object::AlertRule(_) => {
            let request = v1::RemoveAlertRuleRequest { name };
            client.alerting().remove_alert_rule(request).await.map(drop)
        }
        Object::Monitor(monitor) => {
            let deployment = monitor.deployment.clone();
            let request = v1::RemoveMonitorRequest { deployment, name };
            client.monitoring().remove_monitor(request).await.map(drop)
        }
        Object::Deployment(_) => {
            let request = v1::RemoveDeploymentRequest { name };
            client.serving().remove_deployment(request).await.map(drop)
        }
        Object::Pipeline(_) => {
            let request = v1::RemovePipelineRequest { name };
            client.monitoring().remove_pipeline(request).await.map(drop)
        }
        Object::FeatureService(_) => {
            let request = v1::RemoveServiceRequest { name };
            client.features().remove_service(request).await.map(drop)
        }
        Object::Source(_) => {
            let request = v1::RemoveSourceRequest { name };
            client.sources().remove_source(request).await.map(drop)
        }
        Object::Namespace(_)
        | Object::Entity(_)
        | Object::FeatureView(_)
        | Object::Model(_)
        | Object::Dataset(_)
        | Object::Training(..)
        | Object::Role(_)
        | Object::RoleBinding(_)
        | Object::BatchPrediction(_) => Ok(()),
    };
    let doing = format!("removing {} `{}`", object.kind().name(), object.name());
    removed.map_err(|status| CliError::from(status).during(&doing))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_nothing_defines_goes_and_what_refers_to_others_goes_first() {
        let deployment = |name: &str| {
            Object::Deployment(v1::DeploymentSpec {
                name: name.to_owned(),
                ..v1::DeploymentSpec::default()
            })
        };
        let monitor = |name: &str| {
            Object::Monitor(v1::Monitor {
                name: name.to_owned(),
                ..v1::Monitor::default()
            })
        };
        let there = vec![deployment("old"), deployment("live"), monitor("old")];
        let kinds = [Prunable::Deployment, Prunable::Monitor].into();
        let gone = undefined(there.clone(), &kinds, &[deployment("live"), monitor("live")]);
        assert_eq!(gone, [monitor("old"), deployment("old")]);
        assert_eq!(undefined(there, &[Prunable::Pipeline].into(), &[]), []);
    }
}
