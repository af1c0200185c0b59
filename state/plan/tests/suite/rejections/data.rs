//! Bad input to models, datasets, jobs, drift windows and pipelines.

use covey_state::id::{Digest, NodeId};
use covey_state::jobs::job::BatchPrediction;
use covey_state::jobs::pipeline::Stage;
use covey_state::machine::output::CommandOutput;
use covey_state::machine::validation::BATCH_CHUNKS_MAX;
use covey_state::monitoring::monitor::{DriftReport, FlushSource, LoggedPrediction};
use covey_state::time_span::HOUR;
use covey_state::{ClusterVersion, Command, Key, Record, Request, Timestamp};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

fn claim(node: u64) -> Command {
    Command::ClaimJob {
        id: "job-1".to_owned(),
        node: NodeId::new(node),
    }
}

fn advance(number: u64, from: u8, stage: Stage) -> Command {
    Command::AdvancePipeline {
        name: "retrain".to_owned(),
        number,
        from,
        stage,
    }
}

#[test]
fn a_model_is_registered_once_and_versions_need_it() {
    let mut world = TestGroup::default();
    assert_eq!(
        world.rejection(samples::create_version()),
        "model `fraud` does not exist"
    );
    world.execute(samples::create_model()).expect("it is new");
    assert_eq!(
        world.rejection(samples::create_model()),
        "model `fraud` exists already"
    );
}

#[test]
fn version_needs_an_artifact_and_must_contain_its_profile() {
    let mut world = TestGroup::after([samples::create_model()]);
    let mut spec = samples::version();
    spec.profile = Some(Digest::new([7; 32]));
    let create = |spec| Command::CreateVersion {
        model: "fraud".to_owned(),
        spec,
    };
    assert_eq!(
        world.rejection(create(spec.clone())),
        format!(
            "profile is invalid: {} is the digest of none of the artifacts",
            "07".repeat(32)
        )
    );
    spec.artifacts.clear();
    assert_eq!(
        world.rejection(create(spec)),
        "artifacts is invalid: a version needs at least the model's file"
    );
}

#[test]
fn alias_moves_only_from_the_expected_version() {
    let mut world = TestGroup::after([
        samples::create_model(),
        samples::create_version(),
        samples::create_version(),
    ]);
    assert_eq!(
        world.rejection(samples::set_alias(Some(9), None)),
        "version `fraud/9` does not exist"
    );
    assert_eq!(
        world.rejection(samples::set_alias(Some(2), Some(Some(1)))),
        "alias `fraud@champion` has changed: expected version 1, found no version"
    );
    assert_eq!(
        world.rejection(samples::set_alias(None, None)),
        "alias `fraud@champion` does not exist"
    );
    world
        .execute(samples::set_alias(Some(1), Some(None)))
        .expect("it points to nothing");
    assert_eq!(
        world.rejection(samples::set_alias(Some(2), Some(None))),
        "alias `fraud@champion` has changed: expected no version, found version 1"
    );
}

#[test]
fn dataset_partitions_must_sum_to_its_rows() {
    let mut manifest = samples::dataset();
    manifest.partitions = vec![1, 2];
    assert_eq!(
        TestGroup::default().rejection(Command::PutDataset(manifest)),
        "partitions is invalid: they add up to 3 rows, the file has 5"
    );
}

#[test]
fn stale_coordinator_cannot_advance_a_job() {
    let mut world = TestGroup::after([samples::submit_job(), claim(1), samples::advance_job(1, 1)]);
    assert_eq!(world.execute(claim(2)), Ok(CommandOutput::Number(2)));
    let expected = "job `job-1` has changed: expected epoch 1, found epoch 2";
    assert_eq!(world.rejection(samples::advance_job(1, 2)), expected);
    let id = || "job-1".to_owned();
    assert_eq!(
        world.rejection(Command::FailJob {
            id: id(),
            epoch: 1,
            reason: "late".to_owned()
        }),
        expected
    );
    assert_eq!(
        world.rejection(samples::advance_job(2, 3)),
        "job `job-1` has changed: expected step 3 to be next, found step 1 done"
    );
}

#[test]
fn unclaimed_job_cannot_advance() {
    let mut world = TestGroup::after([samples::submit_job()]);
    assert_eq!(
        world.rejection(samples::advance_job(1, 1)),
        "job `job-1` has changed: expected epoch 1, found epoch 0"
    );
    assert_eq!(
        world.rejection(samples::submit_job()),
        "job `job-1` exists already"
    );
}

#[test]
fn finished_job_cannot_advance() {
    let mut world = TestGroup::after([
        samples::submit_job(),
        claim(1),
        Command::CancelJob {
            id: "job-1".to_owned(),
        },
    ]);
    let expected = "job `job-1` is cancelled: submit a new job";
    assert_eq!(world.rejection(samples::advance_job(1, 1)), expected);
    assert_eq!(world.rejection(claim(2)), expected);
    assert_eq!(
        world.rejection(Command::CancelJob {
            id: "job-1".to_owned()
        }),
        expected
    );
}

#[test]
fn loss_must_be_finite() {
    let mut world = TestGroup::after([samples::submit_job(), claim(1)]);
    let command = Command::AdvanceJob {
        id: "job-1".to_owned(),
        epoch: 1,
        step: 1,
        checkpoint: Vec::new(),
        loss: f64::NAN,
        kept: 0,
    };
    assert_eq!(
        world.rejection(command),
        "loss is invalid: NaN is not a finite number"
    );
}

#[test]
fn step_cannot_keep_more_bytes_than_the_checkpoint_has() {
    let mut world = TestGroup::after([samples::submit_job(), claim(1), samples::advance_job(1, 1)]);
    let grow = |step, kept, more: &[u8]| Command::AdvanceJob {
        id: "job-1".to_owned(),
        epoch: 1,
        step,
        checkpoint: more.to_vec(),
        loss: 0.5,
        kept,
    };
    assert_eq!(world.execute(grow(2, 1, &[7, 8])), Ok(CommandOutput::Done));
    let Some(Record::Job(job)) = world.get(&Key::Job("job-1".to_owned())) else {
        panic!("the job is missing")
    };
    assert_eq!(job.checkpoint, [1, 7, 8]);
    assert_eq!(
        world.rejection(grow(3, 4, &[9])),
        "kept is invalid: the checkpoint has 3 bytes, not 4"
    );
}

#[test]
fn batch_prediction_validates_its_rows_chunks_and_file() {
    let mut world = TestGroup::default();
    let mut rejection = |change: fn(&mut BatchPrediction)| {
        let mut spec = samples::batch_job();
        change(spec.batch.as_mut().expect("it is a batch prediction"));
        let id = "job-1".to_owned();
        world.rejection(Command::SubmitJob { id, spec })
    };
    assert_eq!(
        rejection(|batch| batch.rows = 0),
        "batch.rows is invalid: 0 rows in pieces of 2"
    );
    assert_eq!(
        rejection(|batch| batch.partition_rows = 0),
        "batch.rows is invalid: 5 rows in pieces of 0"
    );
    assert_eq!(
        rejection(|batch| batch.file.clear()),
        "batch.file is invalid: a batch prediction needs a file of rows"
    );
    assert_eq!(
        rejection(|batch| batch.version = 0),
        "batch.version is invalid: versions count from 1"
    );
    assert!(
        rejection(|batch| batch.rows = 2 * BATCH_CHUNKS_MAX + 1).contains("pieces of a batch prediction")
    );
    assert!(rejection(|batch| batch.file = vec![batch.file[0].clone(); 17]).contains("parts of a file"));
}

#[test]
fn drift_report_requires_its_window() {
    let report = DriftReport {
        rows: 1,
        scores: Vec::new(),
        drifted: false,
        scored_at: START,
        preliminary: None,
        details: None,
    };
    let command = Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: Timestamp::from_micros(5),
        report,
        alert: None,
    };
    assert_eq!(
        TestGroup::default().rejection(command),
        "drift window `fraud-live/fraud/1/5us` does not exist"
    );
}

#[test]
fn a_label_is_joined_once_and_the_others_are_counted() {
    let prediction = LoggedPrediction {
        id: "q1".to_owned(),
        version: samples::version_id(1),
        score: 0.5,
        at: START,
    };
    let mut world = TestGroup::after([Command::FlushDrift {
        deployment: "fraud-live".to_owned(),
        source: FlushSource {
            node: NodeId::new(1),
            incarnation: 1,
        },
        sequence: 1,
        windows: Vec::new(),
        predictions: vec![prediction],
        served: None,
        details: Vec::new(),
    }]);
    let labels = ["q1", "q1", "q2"].map(|id| (id.to_owned(), 1.0)).to_vec();
    let record = |labels| Command::RecordLabels {
        deployment: "fraud-live".to_owned(),
        window_micros: HOUR,
        labels,
    };
    assert_eq!(
        world.execute(record(labels.clone())),
        Ok(CommandOutput::Labels {
            joined: 1,
            unmatched: 1,
            waiting: Some(1),
            repeated: Some(1),
            corrected: None,
        })
    );
    assert_eq!(
        world.execute(record(labels)),
        Ok(CommandOutput::Labels {
            joined: 0,
            unmatched: 0,
            waiting: None,
            repeated: Some(3),
            corrected: None,
        })
    );
    assert_eq!(
        world.rejection(record(vec![("q3".to_owned(), f64::NAN)])),
        "labels is invalid: the label of `q3` is NaN"
    );
}

#[test]
fn only_one_run_is_open_and_runs_respect_the_cooldown() {
    let mut world = TestGroup::after([samples::start_pipeline(0)]);
    assert_eq!(
        world.rejection(samples::start_pipeline(300)),
        "pipeline `retrain` is at stage dataset of run 1: wait until the run has ended"
    );
    world.execute(advance(1, 0, kept())).expect("a champion may stay");
    assert_eq!(
        world.rejection(samples::start_pipeline(59)),
        "pipeline `retrain` is cooling down after run 1: the next run may be as of 1700003600000000us or later"
    );
    assert_eq!(
        world.execute(samples::start_pipeline(60)),
        Ok(CommandOutput::Number(2))
    );
}

#[test]
fn failed_run_starts_a_cooldown_only_at_cluster_version_1() {
    let outcomes = [ClusterVersion::V1, ClusterVersion::V2].map(|version| {
        let mut world = TestGroup::default();
        let mut apply = |command| {
            let request = Request {
                version,
                ..world.request(command)
            };
            world.apply(&request).outcome
        };
        apply(samples::start_pipeline(0)).expect("nothing is open");
        apply(advance(1, 0, kept())).expect("a champion may stay");
        apply(samples::start_pipeline(60)).expect("it has cooled down");
        apply(advance(2, 0, failed())).expect("a run may fail");
        let soon = apply(samples::start_pipeline(61)).is_ok();
        (soon, apply(samples::start_pipeline(30)).is_ok())
    });
    assert_eq!(outcomes, [(false, false), (true, false)]);
}

fn failed() -> Stage {
    Stage::Failed {
        reason: "no data".to_owned(),
    }
}

fn kept() -> Stage {
    Stage::Kept {
        candidate: 2,
        evidence: (0.5, 0.75),
    }
}

#[test]
fn run_advances_only_forward_from_its_current_stage() {
    let mut world = TestGroup::after([samples::start_pipeline(0)]);
    let training = || Stage::Training {
        dataset_version: 1,
        job: "job-1".to_owned(),
    };
    assert_eq!(
        world.rejection(advance(
            1,
            1,
            Stage::Gate {
                dataset_version: 1,
                candidate: 2
            }
        )),
        "pipeline run `retrain/1` has changed: expected stage 1, found stage 0"
    );
    world
        .execute(advance(1, 0, training()))
        .expect("training comes next");
    assert_eq!(
        world.rejection(advance(1, 1, training())),
        "stage is invalid: training does not come after training"
    );
    assert_eq!(
        world.rejection(advance(7, 0, training())),
        "pipeline run `retrain/7` does not exist"
    );
    world
        .execute(advance(
            1,
            1,
            Stage::Failed {
                reason: "lost".to_owned(),
            },
        ))
        .expect("a run may fail");
    assert_eq!(
        world.rejection(advance(
            1,
            3,
            Stage::Failed {
                reason: "again".to_owned()
            }
        )),
        "pipeline run `retrain/1` is failed: start a new run"
    );
}
