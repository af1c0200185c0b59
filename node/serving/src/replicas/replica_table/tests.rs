//! Tests the lifetime of versions, marks and reports.

use covey_runtime::metrics::Metrics;
use covey_state::serving::deployment::Target;

use super::*;
use crate::replicas::call::tests::{REGRESSION, load_model};

/// A deployment of version 3 of the model `m`.
pub(crate) fn live() -> Deployment {
    Deployment {
        name: "live".to_owned(),
        model: "m".to_owned(),
        target: Target::Version(3),
        replicas: 1,
        queue_limit: 1,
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
    }
}

#[tokio::test]
async fn version_is_freed_after_its_last_request() {
    let table = ReplicaTable::new(Tallies::default());
    let local = table.open(live(), None);
    let metrics = Metrics::new().unwrap().inference;
    let first = Arc::new(load_model(REGRESSION));
    let second = Arc::new(load_model(REGRESSION));
    let weak = [Arc::downgrade(&first), Arc::downgrade(&second)];
    local.switch(first, metrics.meter("live", 3));
    let in_flight = local.loaded();
    local.switch(second, metrics.meter("live", 4));
    assert!(
        table.take_unused().is_empty(),
        "a request still has the first one"
    );
    drop(in_flight);
    assert_eq!(table.take_unused().len(), 1);
    assert!(weak[0].upgrade().is_none() && weak[1].upgrade().is_some());
    table.close("live");
    drop((local, table.take_unused()));
    assert!(weak[1].upgrade().is_none());
}

fn open(table: &ReplicaTable, name: &str) -> Arc<ServedDeployment> {
    let spec = Deployment {
        name: name.to_owned(),
        ..live()
    };
    table.open(spec, None)
}

#[tokio::test]
async fn switches_and_requests_mark_only_their_deployment() {
    let table = ReplicaTable::new(Tallies::default());
    let member = open(&table, "live/m/3");
    let _idle = open(&table, "idle");
    let marked = || Vec::from_iter(table.take_marked());
    assert!(marked().is_empty());
    let meter = Metrics::new().unwrap().inference.meter("live", 3);
    member.switch(Arc::new(load_model(REGRESSION)), meter);
    assert_eq!(marked(), ["live"]);
    member.unmark();
    assert!(marked().is_empty());
    assert!(member.try_acquire(|limit| limit).is_err(), "it has no replica");
    assert_eq!(marked(), ["live"]);
}

#[test]
fn filtered_report_has_only_named_and_busy_deployments() {
    let table = ReplicaTable::new(Tallies::default());
    let [busy, ..] = ["busy", "live", "live-2", "live/m/3", "live0"].map(|name| open(&table, name));
    busy.resize(1);
    let _permit = busy.replica_slots()[0].admission.try_acquire(1);
    let reported = |with_busy| -> Vec<String> {
        let names = vec!["live".to_owned()];
        let filter = node_v1::DeploymentFilter { names, with_busy };
        table
            .report(NodeId::new(1), Some(&filter))
            .into_iter()
            .map(|it| it.deployment)
            .collect()
    };
    assert_eq!(reported(false), ["live", "live/m/3"]);
    assert_eq!(reported(true), ["busy", "live", "live/m/3"]);
    assert_eq!(table.report(NodeId::new(1), None).len(), 5);
}
