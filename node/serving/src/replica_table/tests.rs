//! Tests that a version is freed once it is no longer served.

use covey_runtime::metrics::Metrics;
use covey_state::serving::deployment::Target;

use super::*;
use crate::call::tests::{REGRESSION, load_model};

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
        rules_service: None,
        retrieval: None,
        outputs: Vec::new(),
        ensemble: None,
        rollout: None,
        scaling: None,
        labels: None,
    }
}

#[test]
fn version_is_freed_after_its_last_request() {
    let table = ReplicaTable::new(Tallies::default());
    let local = table.open(live());
    let metrics = Metrics::new().unwrap().inference;
    let (first, second) = (Arc::new(load_model(REGRESSION)), Arc::new(load_model(REGRESSION)));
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
