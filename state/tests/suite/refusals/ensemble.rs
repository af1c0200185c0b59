//! Validation and storage of ensembles.

use covey_state::deployment::{Deployment, DeploymentRecord, Target};
use covey_state::ensemble::{Case, Choice, Ensemble, Fallback, MEMBERS_MAX, Member, Step, Weighted};
use covey_state::{ClusterVersion, Command, Key, Record, Request, Value};

use crate::suite::samples;
use crate::suite::world::World;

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
        choice: Choice::Switch {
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
fn an_ensemble_that_makes_no_sense_is_refused_by_its_field() {
    let mut world = World::after([samples::init()]);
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
            |of| *of = Ensemble::default(),
            "ensemble is invalid: it names no other model and no fallback",
        ),
        (
            |of| of.steps[0].member.model.clear(),
            "ensemble.steps[0].member.model is invalid",
        ),
        (
            |of| of.steps.push(of.steps[0].clone()),
            "ensemble.steps[1].input is invalid: `risk` is there twice",
        ),
        (
            |of| of.fallback = Some(Fallback::Model(samples::deployment(1).own())),
            "ensemble.fallback.member is invalid: it is the model that it stands in for",
        ),
        (
            |of| of.fallback = Some(Fallback::Value(f64::NAN)),
            "ensemble.fallback.value is invalid: NaN is not a finite number",
        ),
        (
            |of| {
                let member = of.steps[0].member.clone();
                let others = vec![Weighted { member, weight: -1.0 }];
                of.choice = Choice::Average { weight: 1.0, others };
            },
            "ensemble.average.others[0].weight is invalid: -1 is not a finite number above 0",
        ),
        (
            |of| of.steps = vec![of.steps[0].clone(); MEMBERS_MAX],
            "other models of a deployment would exceed its limit of 64",
        ),
    ];
    for (change, expected) in cases {
        let refusal = world.refusal(declare(change));
        assert!(refusal.starts_with(expected), "{refusal}");
    }
    world.ask(declare(|_| {})).expect("the unmodified ensemble is valid");
}

#[test]
fn a_value_has_one_model() {
    let mut world = World::after([samples::init()]);
    let mut ensemble = self::ensemble();
    let Choice::Switch { cases, .. } = &mut ensemble.choice else {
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
        world.refusal(Command::PutDeployment(deployment)),
        "ensemble.switch.cases[1].value is invalid: 2 is there twice"
    );
}

#[test]
fn an_ensemble_waits_for_the_cluster_version_and_is_kept_whole() {
    let deployment = Deployment {
        ensemble: Some(ensemble()),
        ..samples::deployment(1)
    };
    let mut world = World::after([samples::init()]);
    let command = Command::PutDeployment(deployment.clone());
    let early = Request {
        version: ClusterVersion::V1,
        ..world.request(command.clone())
    };
    let told = early
        .check_version()
        .expect_err("earlier releases do not support it");
    assert!(told.to_string().contains("covey upgrade finalize"), "{told}");
    world.ask(command).expect("it is valid");
    let kept = world.get(&Key::Deployment(deployment.name.clone()));
    let Some(Record::Deployment(record)) = kept else {
        panic!("{kept:?}");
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
