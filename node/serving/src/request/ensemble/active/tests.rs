//! Tests of which models serve while a spec changes.

use covey_drift::Tallies;
use covey_runtime::metrics::Metrics;
use covey_state::Timestamp;
use covey_state::serving::ensemble::{EnsembleStrategy, WeightedMember};

use super::*;
use crate::replicas::call::tests::{REGRESSION, load_model};
use crate::replicas::replica_table::tests::live;

/// A deployment with these other models.
fn record(ensemble: Option<Ensemble>, revision: u64) -> DeploymentRecord {
    DeploymentRecord {
        spec: Deployment { ensemble, ..live() },
        revision,
        placement: Vec::new(),
        changed_at: Timestamp::default(),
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

#[tokio::test]
async fn previous_version_serves_until_all_new_models_are_ready() {
    let table = ReplicaTable::new(Tallies::default());
    let metrics = Metrics::new().unwrap().inference;
    let single = record(None, 1);
    let local = table.open(single.spec.clone(), None);
    let update = |record: &DeploymentRecord| {
        update_routing(&ControlState::default(), &table, &local, record);
        (local.routing.mode(), local.routing.report().0)
    };
    let first = Arc::new(load_model(REGRESSION));
    let second = Arc::new(load_model(REGRESSION));
    local.switch(Arc::clone(&first), metrics.meter("live", 3));
    assert!(matches!(update(&single), (ServingMode::Primary, 1)));

    let other = Member {
        model: "other".to_owned(),
        target: Target::Version(1),
    };
    let others = vec![WeightedMember {
        member: other,
        weight: 1.0,
    }];
    let choice = EnsembleStrategy::Average { weight: 1.0, others };
    let averaged = record(
        Some(Ensemble {
            choice,
            ..Ensemble::default()
        }),
        2,
    );
    let keeps_first = |(mode, revision): (ServingMode, u64)| {
        let ServingMode::Previous((pinned, _)) = mode else {
            panic!("unexpected mode {mode:?}");
        };
        assert!(Arc::ptr_eq(&pinned, &first));
        assert_eq!(revision, 1);
    };
    keeps_first(update(&averaged));
    local.switch(second, metrics.meter("live", 3));
    keeps_first(update(&averaged));
    let (reported, _) = local.routing.pinned_version().expect("a version is serving");
    assert!(
        Arc::ptr_eq(&reported, &first),
        "the second version is not reported as serving"
    );
    assert!(
        matches!(update(&record(None, 3)), (ServingMode::Primary, 3)),
        "no other model is needed any more"
    );
}
