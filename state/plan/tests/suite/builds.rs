//! Dataset builds as jobs: one version per job, and none after a cancellation.

use covey_plan::invariants::violations;
use covey_state::jobs::dataset::{DatasetPart, PinnedInputs};
use covey_state::jobs::job::{DatasetBuild, JobSpec, JobState, RegisterBuild};
use covey_state::machine::output::CommandOutput::Number;
use covey_state::{Command, Key, NodeId, Record};

use super::samples;
use super::world::TestGroup;

fn id() -> String {
    "fraud-set-build-1".to_owned()
}

fn claim() -> Command {
    let node = NodeId::new(1);
    Command::ClaimJob { id: id(), node }
}

fn register(epoch: u64) -> Command {
    Command::RegisterBuild(Box::new(RegisterBuild {
        id: id(),
        epoch,
        manifest: samples::dataset(),
        checkpoint: Vec::new(),
    }))
}

fn finish(epoch: u64, version: u64) -> Command {
    Command::FinishJob {
        id: id(),
        epoch,
        version,
        metrics: [].into(),
        output: Vec::new(),
    }
}

/// A group with a build that is running in epoch 1.
fn running() -> TestGroup {
    let spec = JobSpec::for_build(DatasetBuild {
        spec: samples::dataset().spec,
        pinned: PinnedInputs::default(),
        catalog_index: 0,
        rows: 5,
        parts: vec![DatasetPart::default()],
        warnings: Vec::new(),
    });
    TestGroup::after([Command::SubmitJob { id: id(), spec }, claim()])
}

fn has_version(group: &TestGroup, version: u64) -> bool {
    group
        .get(&Key::Dataset("fraud-set".to_owned(), version))
        .is_some()
}

#[test]
fn a_new_coordinator_gets_the_version_that_is_already_registered() {
    let mut group = running();
    assert!(group.rejection(finish(1, 1)).contains("has not registered"));
    assert_eq!(group.execute(register(1)), Ok(Number(1)));
    assert!(
        group
            .rejection(Command::CancelJob { id: id() })
            .contains("version 1")
    );
    group.execute(claim()).unwrap();
    assert!(group.rejection(register(1)).contains("epoch 2"));
    assert_eq!(group.execute(register(2)), Ok(Number(1)));
    group.execute(finish(2, 1)).unwrap();
    assert!(has_version(&group, 1) && !has_version(&group, 2));
    let Some(Record::Job(job)) = group.get(&Key::Job(id())) else {
        panic!("the job is missing");
    };
    assert_eq!(job.state, JobState::Succeeded { version: 1 });
    assert!(
        job.spec.build.unwrap().parts.is_empty(),
        "parts may hold entity keys"
    );
    assert!(violations(&group.map).is_empty());
}

#[test]
fn a_cancelled_build_registers_nothing() {
    let mut group = running();
    group.execute(Command::CancelJob { id: id() }).unwrap();
    assert!(group.rejection(register(1)).contains("cancelled"));
    assert!(!has_version(&group, 1));
}
