//! Tests of which models serve while a spec changes.

use covey_drift::Tallies;
use covey_runtime::metrics::Metrics;
use covey_state::Timestamp;
use covey_state::ensemble::{Choice, Weighted};

use super::*;
use crate::call::tests::{REGRESSION, loaded};
use crate::replica_table::tests::live;

/// A deployment with these other models.
fn record(ensemble: Option<Ensemble>, revision: u64) -> DeploymentRecord {
    DeploymentRecord {
        spec: Deployment { ensemble, ..live() },
        revision,
        placement: Vec::new(),
        changed_at: Timestamp::default(),
        progress: None,
        scaled: None,
    }
}

#[test]
fn the_version_before_a_declaration_answers_until_all_of_its_models_can() {
    let (table, metrics) = (
        ReplicaTable::new(Tallies::default()),
        Metrics::new().unwrap().inference,
    );
    let alone = record(None, 1);
    let local = table.open(alone.spec.clone());
    let renewed = |record: &DeploymentRecord| {
        renew(&ControlState::default(), &table, (&local, record));
        (local.lineup.who(), local.lineup.report().0)
    };
    let (first, second) = (Arc::new(loaded(REGRESSION)), Arc::new(loaded(REGRESSION)));
    local.switch(Arc::clone(&first), metrics.meter("live", 3));
    assert!(matches!(renewed(&alone), (Who::Own, 1)));

    let other = Member {
        model: "other".to_owned(),
        target: Target::Version(1),
    };
    let others = vec![Weighted {
        member: other,
        weight: 1.0,
    }];
    let choice = Choice::Average { weight: 1.0, others };
    let together = record(
        Some(Ensemble {
            choice,
            ..Ensemble::default()
        }),
        2,
    );
    let keeps_first = |(who, revision): (Who, u64)| {
        let Who::Before((kept, _)) = who else {
            panic!("unexpected mode {who:?}");
        };
        assert!(Arc::ptr_eq(&kept, &first));
        assert_eq!(revision, 1);
    };
    keeps_first(renewed(&together));
    local.switch(second, metrics.meter("live", 3));
    keeps_first(renewed(&together));
    let (told, _) = local.lineup.answering().expect("a version is serving");
    assert!(
        Arc::ptr_eq(&told, &first),
        "the second version is not reported as serving"
    );
    assert!(
        matches!(renewed(&record(None, 3)), (Who::Own, 3)),
        "no other model is needed any more"
    );
}
