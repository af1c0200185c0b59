//! Dataset builds as jobs: one version per job, and none after a cancellation.

use covey_plan::invariants::violations;
use covey_state::DataType;
use covey_state::governance::erasure::Erasure;
use covey_state::jobs::build_filter::{BuildFilter, HASHES_MAX, HashedRows};
use covey_state::jobs::dataset::DatasetManifest;
use covey_state::jobs::dataset::{DatasetPart, PinnedInputs};
use covey_state::jobs::job::{DatasetBuild, Filtered, Job, JobSpec, JobState, RegisterBuild};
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
        filtered: None,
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
        filters: Vec::new(),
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

/// Adds a filter for the examples with these hashes.
pub(crate) fn filter(hashes: std::ops::Range<u64>) -> Command {
    let rows = HashedRows {
        columns: vec![("card".to_owned(), Some(DataType::String))],
        by_element: false,
        hashes: hashes.collect(),
    };
    let filters = vec![BuildFilter::Examples(rows)];
    Command::Erase(Erasure::Build { id: id(), filters })
}

/// Registers a result whose examples have matched this many filters.
pub(crate) fn register_filtered(filters: u64) -> Command {
    Command::RegisterBuild(Box::new(RegisterBuild {
        id: id(),
        epoch: 1,
        manifest: samples::dataset(),
        checkpoint: Vec::new(),
        filtered: Some(Filtered {
            filters,
            is_erased: true,
            successor: Some(samples::dataset()),
        }),
    }))
}

fn filters(group: &TestGroup) -> Vec<BuildFilter> {
    let job = Job::try_from(group.get(&Key::Job(id())).unwrap()).unwrap();
    job.spec.build.unwrap().filters
}

#[test]
fn a_build_registers_its_result_only_after_all_filters() {
    let mut group = running();
    for hash in [1, 2, 2] {
        assert_eq!(group.execute(filter(hash..hash + 1)), Ok(Number(1)));
    }
    assert!(group.rejection(register(1)).contains("2 filters"));
    assert!(group.rejection(register_filtered(1)).contains("2 filters"));
    assert_eq!(group.execute(register_filtered(2)), Ok(Number(2)));
    let [erased, successor] = [1, 2].map(|version| {
        let record = group.get(&Key::Dataset("fraud-set".to_owned(), version));
        DatasetManifest::try_from(record.unwrap()).unwrap()
    });
    assert!(erased.erased_at.is_some() && successor.erased_at.is_none());
    assert_eq!(successor.rewritten.map(|it| it.from), Some(1));
    // The erasure finds the version instead.
    assert_eq!(group.execute(filter(3..4)), Ok(Number(0)));
    group.execute(finish(1, 2)).unwrap();
    assert_eq!(filters(&group), []);
}

#[test]
fn a_build_with_too_many_hashes_is_withdrawn() {
    let mut group = running();
    group.execute(filter(0..HASHES_MAX as u64)).unwrap();
    group.execute(filter(0..1)).unwrap();
    assert_eq!(filters(&group).last(), Some(&BuildFilter::Everything));
}
