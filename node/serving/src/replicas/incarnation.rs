//! Keeps the replicas of a deleted deployment from responding for a new one of the same name.
//!
//! The replica table lags behind its node's catalog, which may lag behind that of a forwarding node. So table entries, forwarded
//! requests and reports all carry a [`DeploymentRecord::incarnation`].

use std::collections::BTreeMap;

use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::serving::deployment::DeploymentRecord;
use tonic::Request;

use crate::Reports;
use crate::replicas::queue_slot::replica_of;
use crate::request::ensemble::deployment_of;

/// The metadata key of a forwarded request that holds the incarnation in the sender's catalog.
const METADATA_KEY: &str = "covey-deployment-incarnation";

/// Whether the deployment to which an entry belongs exists, and has this incarnation.
pub(crate) fn is_current(catalog: &ControlState, entry: &str, incarnation: Option<u64>) -> bool {
    let record = catalog.deployments.get(deployment_of(entry));
    record.is_some_and(|record| record.incarnation == incarnation)
}

/// Adds the current incarnation to a request for another node.
pub(crate) fn attach<T>(catalog: &ControlState, entry: &str, request: &mut Request<T>) {
    let record = catalog.deployments.get(deployment_of(entry));
    if let Some(incarnation) = record.and_then(|record| record.incarnation) {
        request.metadata_mut().insert(METADATA_KEY, incarnation.into());
    }
}

/// Returns a retryable error if a forwarded request is for another incarnation than the one in this node's catalog.
pub(crate) fn check<T>(catalog: &ControlState, entry: &str, request: &Request<T>) -> Result<(), Failure> {
    let value = request.metadata().get(METADATA_KEY);
    let expected: Option<u64> = value.and_then(|value| value.to_str().ok()?.parse().ok());
    if expected.is_none() || is_current(catalog, entry, expected) {
        Ok(())
    } else {
        Err(Failure::unavailable(replica_of(entry)))
    }
}

/// Removes the reported replicas of other incarnations of these deployments.
pub(crate) fn retain_current(reports: &mut Reports, records: &[DeploymentRecord]) {
    let current: BTreeMap<&str, Option<u64>> = records
        .iter()
        .map(|record| (record.spec.name.as_str(), record.incarnation))
        .collect();
    for report in reports.values_mut().flatten() {
        report.retain(|it| {
            it.replicas.is_empty() || current.get(deployment_of(&it.deployment)) == Some(&it.incarnation)
        });
    }
}

#[cfg(test)]
mod tests {
    use covey_drift::Tallies;
    use covey_state::NodeId;

    use super::*;
    use crate::replicas::replica_table::ReplicaTable;
    use crate::replicas::replica_table::tests::live;
    use crate::scheduling::driver::tests::record;

    fn catalog(incarnation: Option<u64>) -> ControlState {
        let (name, mut declared) = record("live", 1, &[1]);
        declared.incarnation = incarnation;
        ControlState {
            deployments: [(name, declared)].into(),
            ..ControlState::default()
        }
    }

    #[test]
    fn replica_of_a_deleted_deployment_is_neither_used_nor_reported() {
        let table = ReplicaTable::new(Tallies::default());
        let node = NodeId::new(1);
        table.open(live(), Some(5)).resize(1);
        assert!(table.current(&ControlState::default(), "live").is_none());
        for (incarnation, is_served) in [(5, true), (9, false)] {
            let catalog = catalog(Some(incarnation));
            assert_eq!(table.current(&catalog, "live").is_some(), is_served);
            let mut reports = Reports::from([(node, Some(table.report(node, None)))]);
            retain_current(&mut reports, std::slice::from_ref(&catalog.deployments["live"]));
            assert_eq!(reports[&node].as_ref().unwrap().len(), usize::from(is_served));
        }
    }

    #[test]
    fn lagging_node_rejects_a_request_for_a_recreated_deployment() {
        for entry in ["live", "live/m/3"] {
            let mut request = Request::new(());
            assert!(check(&catalog(None), entry, &request).is_ok());
            attach(&catalog(Some(9)), entry, &mut request);
            assert!(check(&catalog(Some(9)), entry, &request).is_ok());
            for earlier in [None, Some(5)] {
                assert!(
                    check(&catalog(earlier), entry, &request)
                        .unwrap_err()
                        .is_transient()
                );
            }
        }
    }
}
