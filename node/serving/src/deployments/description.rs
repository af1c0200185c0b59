//! A deployment's metadata: the versions that its replicas serve, and the inputs and outputs of the newest one.

use std::collections::BTreeMap;

use covey_features::online::READ_ROWS_MAX;
use covey_proto::convert::inference::datatype::Datatype;
use covey_proto::convert::inference::model::ServedModel;
use covey_proto::node::v1 as node_v1;
use covey_registry::registry;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::NodeId;
use covey_state::serving::deployment::DeploymentRecord;

use crate::fetch_reports;
use crate::replicas::queue_slot::replica_of;
use crate::request::{adapt, ensemble};

/// Describes a deployment. Fails if none of its replicas is ready.
pub async fn describe(context: &Context, caller: &Caller, name: &str) -> Result<ServedModel, Failure> {
    let catalog = context.control.current();
    let record = catalog.deployments.get(name);
    let record = record.ok_or_else(|| context.control.missing("deployment", name))?;
    let reports = fetch_reports(context, caller, std::slice::from_ref(record)).await;
    let served = find_ready_versions(record, &reports);
    let served = served.ok_or_else(|| Failure::unavailable(replica_of(name)))?;
    let ReadyVersions {
        model,
        versions,
        newest_report,
    } = served;
    let number = versions.last().copied().unwrap_or(0);
    // A deployment that serves without a quorum must also describe itself.
    let caller = &caller.clone().allowing_stale();
    let version = registry::version(context, caller, &model, number).await?;
    let version = ensemble::public_version(context, caller, record, version).await?;
    let inputs = adapt::inputs(context, caller, &version).await?.into_iter();
    let computed = crate::request::outputs::describe(&catalog, &record.spec, &version, newest_report);
    Ok(ServedModel {
        name: name.to_owned(),
        versions,
        columns: version.spec.columns().to_vec(),
        algorithm: version.spec.algorithm,
        model,
        service: version.spec.service,
        inputs: inputs
            .map(|(name, data_type)| (name, Datatype::from(data_type)))
            .collect(),
        raw_inputs: version
            .spec
            .signature
            .into_iter()
            .map(|field| field.name)
            .collect(),
        output_names: newest_report.outputs.clone(),
        classes: newest_report.classes,
        computed,
        replicas: record.replicas(),
        rows_max: READ_ROWS_MAX,
    })
}

/// The versions that a deployment's ready replicas serve.
struct ReadyVersions<'a> {
    model: String,
    /// In ascending order, at least one.
    versions: Vec<u64>,
    /// A report from a node that serves the last of them.
    newest_report: &'a node_v1::DeploymentReplicas,
}

/// `None` if no replica is ready. While a deployment changes its model, the declared one is preferred once it is ready.
fn find_ready_versions<'a>(
    record: &DeploymentRecord,
    reports: &'a BTreeMap<NodeId, Option<Vec<node_v1::DeploymentReplicas>>>,
) -> Option<ReadyVersions<'a>> {
    let is_match = |report: &&node_v1::DeploymentReplicas| report.deployment == record.spec.name;
    let found = reports.values().flatten().flatten().filter(is_match);
    let mut ready: Vec<(&str, u64, &node_v1::DeploymentReplicas)> = Vec::new();
    for report in found {
        let replicas = report.replicas.iter().filter(|replica| replica.state == "ready");
        ready.extend(replicas.map(|replica| (replica.model.as_str(), replica.version, report)));
    }
    let declared = ready
        .iter()
        .any(|(model, ..)| *model == record.spec.model)
        .then_some(record.spec.model.as_str());
    let model = declared.or_else(|| ready.first().map(|(model, ..)| *model))?;
    ready.retain(|(served, ..)| *served == model);
    ready.sort_by_key(|(_, version, _)| *version);
    let newest_report = ready.last()?.2;
    ready.dedup_by_key(|(_, version, _)| *version);
    Some(ReadyVersions {
        model: model.to_owned(),
        versions: ready.iter().map(|(_, version, _)| *version).collect(),
        newest_report,
    })
}

#[cfg(test)]
mod tests {
    use covey_proto::v1;
    use covey_state::Timestamp;
    use covey_state::serving::deployment::{Deployment, Target};

    use super::*;

    fn record() -> DeploymentRecord {
        let spec = Deployment {
            name: "live".to_owned(),
            model: "delay".to_owned(),
            target: Target::Version(2),
            replicas: 2,
            queue_limit: 9,
            log_predictions: false,
            log_retention_micros: None,
            log_sample: None,
            max_staleness_micros: None,
            max_input_lag_micros: None,
            rules_service: None,
            retrieval: None,
            outputs: Vec::new(),
            ensemble: None,
            rollout: None,
            scaling: None,
            labels: None,
        };
        DeploymentRecord {
            spec,
            revision: 1,
            placement: Vec::new(),
            changed_at: Timestamp::from_micros(0),
            progress: None,
            scaled: None,
            last_switch: None,
            service_revision: None,
            earlier_log_sample: None,
            incarnation: None,
            owner: None,
            approval: None,
        }
    }

    fn report(
        node: u64,
        model: &str,
        version: u64,
        state: &str,
    ) -> (NodeId, Option<Vec<node_v1::DeploymentReplicas>>) {
        let replica = v1::Replica {
            state: state.to_owned(),
            version,
            model: model.to_owned(),
            ..v1::Replica::default()
        };
        let replicas = node_v1::DeploymentReplicas {
            deployment: "live".to_owned(),
            replicas: vec![replica],
            outputs: vec![format!("of {version}")],
            classes: true,
            tried: None,
            load: None,
            incarnation: None,
        };
        (NodeId::new(node), Some(vec![replicas]))
    }

    #[test]
    fn all_versions_are_listed_and_the_newest_is_described() {
        let reports = [
            report(1, "delay", 3, "ready"),
            report(2, "delay", 2, "ready"),
            report(3, "delay", 4, "starting"),
            (NodeId::new(4), None),
        ]
        .into();
        let served = find_ready_versions(&record(), &reports).unwrap();
        assert_eq!(
            (served.model.as_str(), &served.versions[..]),
            ("delay", &[2, 3][..])
        );
        assert_eq!(served.newest_report.outputs, ["of 3"]);
    }

    #[test]
    fn declared_model_is_preferred_once_ready() {
        let before = report(1, "other", 9, "ready");
        let reports = [before.clone()].into();
        assert_eq!(find_ready_versions(&record(), &reports).unwrap().model, "other");
        let reports = [before, report(2, "delay", 1, "ready")].into();
        assert_eq!(find_ready_versions(&record(), &reports).unwrap().versions, [1]);
        assert!(find_ready_versions(&record(), &BTreeMap::new()).is_none());
    }
}
