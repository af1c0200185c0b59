//! Validation and storage of ensembles.

use covey_state::serving::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::serving::ensemble::{
    Case, Ensemble, EnsembleStrategy, Fallback, MEMBERS_MAX, Member, Step, WeightedMember,
};
use covey_state::{ClusterVersion, Command, Key, Record, Request, Value};

use crate::suite::samples;
use crate::suite::world::TestGroup;

/// An ensemble with a step, a model for one value, and a fallback.
fn ensemble() -> Ensemble {
    let member = |model: &str, target| Member {
        model: model.to_owned(),
        target,
    };
    Ensemble {
        service: None,
        steps: vec![Step {
            input: "risk".to_owned(),
            member: member("risk", Target::Alias("champion".to_owned())),
        }],
        choice: EnsembleStrategy::Switch {
            feature: "payments__country".to_owned(),
            cases: vec![Case {
                value: Value::String("NZ".to_owned()),
                member: member("fraud_nz", Target::Version(3)),
            }],
        },
        fallback: Some(Fallback::Model(member("rules", Target::Version(1)))),
    }
}

#[test]
fn invalid_ensemble_error_names_the_field() {
    let mut world = TestGroup::after([samples::init()]);
    let declare = |change: fn(&mut Ensemble)| {
        let mut ensemble = self::ensemble();
        change(&mut ensemble);
        let deployment = Deployment {
            ensemble: Some(ensemble),
            ..samples::deployment(1)
        };
        Command::PutDeployment(deployment)
    };
    type Change = fn(&mut Ensemble);
    let cases: [(Change, &str); 7] = [
        (
            |spec| *spec = Ensemble::default(),
            "ensemble is invalid: it names no other model and no fallback",
        ),
        (
            |spec| spec.steps[0].member.model.clear(),
            "ensemble.steps[0].member.model is invalid",
        ),
        (
            |spec| spec.steps.push(spec.steps[0].clone()),
            "ensemble.steps[1].input is invalid: `risk` is there twice",
        ),
        (
            |spec| spec.fallback = Some(Fallback::Model(samples::deployment(1).primary())),
            "ensemble.fallback.member is invalid: it is the model that it stands in for",
        ),
        (
            |spec| spec.fallback = Some(Fallback::Value(f64::NAN)),
            "ensemble.fallback.value is invalid: NaN is not a finite number",
        ),
        (
            |spec| {
                let member = spec.steps[0].member.clone();
                let others = vec![WeightedMember { member, weight: -1.0 }];
                spec.choice = EnsembleStrategy::Average { weight: 1.0, others };
            },
            "ensemble.average.others[0].weight is invalid: -1 is not a finite number above 0",
        ),
        (
            |spec| spec.steps = vec![spec.steps[0].clone(); MEMBERS_MAX],
            "other models of a deployment would exceed its limit of 64",
        ),
    ];
    for (change, expected) in cases {
        let error = world.rejection(declare(change));
        assert!(error.starts_with(expected), "{error}");
    }
    world
        .execute(declare(|_| {}))
        .expect("the unmodified ensemble is valid");
}

#[test]
fn duplicate_switch_value_is_rejected() {
    let mut world = TestGroup::after([samples::init()]);
    let mut ensemble = self::ensemble();
    let EnsembleStrategy::Switch { cases, .. } = &mut ensemble.choice else {
        panic!("the sample has a switch");
    };
    cases[0].value = Value::Int64(2);
    let again = Case {
        value: Value::Float64(2.0),
        ..cases[0].clone()
    };
    cases.push(again);
    let deployment = Deployment {
        ensemble: Some(ensemble),
        ..samples::deployment(1)
    };
    assert_eq!(
        world.rejection(Command::PutDeployment(deployment)),
        "ensemble.switch.cases[1].value is invalid: 2 is there twice"
    );
}

#[test]
fn ensemble_requires_cluster_version_2_and_round_trips() {
    let deployment = Deployment {
        ensemble: Some(ensemble()),
        ..samples::deployment(1)
    };
    let mut world = TestGroup::after([samples::init()]);
    let command = Command::PutDeployment(deployment.clone());
    let legacy = Request {
        version: ClusterVersion::V1,
        ..world.request(command.clone())
    };
    let error = legacy
        .check_version()
        .expect_err("earlier releases do not support it");
    assert!(error.to_string().contains("covey upgrade finalize"), "{error}");
    world.execute(command).expect("it is valid");
    let stored = world.get(&Key::Deployment(deployment.name.clone()));
    let Some(Record::Deployment(record)) = stored else {
        panic!("{stored:?}");
    };
    assert_eq!(record.spec, deployment);
    let bytes = minicbor::to_vec(&record).expect("records can be written");
    let again: DeploymentRecord = minicbor::decode(&bytes).expect("records can be decoded");
    assert_eq!(again, *record);
    assert!(deployment.follows("risk", "champion") && deployment.follows("fraud", "champion"));
    assert!(
        !deployment.follows("fraud_nz", "champion"),
        "that member is pinned to a version"
    );
}
