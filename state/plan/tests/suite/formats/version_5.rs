//! Samples of the formats that cluster version 5 adds.

use covey_state::jobs::pipeline::{Cause, Pipeline};
use covey_state::monitoring::monitor::{Alert, AlertAction, DriftReport};
use covey_state::registry::typed::TypedSignature;
use covey_state::{ClusterVersion, Command, Key, Request};

use super::Lines;
use crate::suite::retraining::{RETEST, drift, first_run, start};
use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

fn alert(run: Result<u64, String>) -> Command {
    Command::ReportDrift {
        deployment: "fraud-live".to_owned(),
        version: samples::version_id(1),
        window: START,
        report: DriftReport {
            rows: 5,
            scores: Vec::new(),
            drifted: true,
            scored_at: START,
            preliminary: None,
            details: None,
        },
        alert: Some(Alert {
            monitor: "fraud-drift".to_owned(),
            version: samples::version_id(1),
            window: START,
            features: Vec::new(),
            at: START,
            segments: Vec::new(),
            faults: Vec::new(),
            action: Some(Box::new(AlertAction {
                drift_start: START,
                run,
            })),
        }),
    }
}

fn declared_score() -> Command {
    let mut spec = samples::version();
    spec.typed = Some(Box::new(TypedSignature {
        is_score_declared: Some(true),
        ..TypedSignature::default()
    }));
    let model = "fraud".to_owned();
    Command::CreateVersion { model, spec }
}

fn commands() -> Vec<(&'static str, Command)> {
    let following = Pipeline {
        deployment: Some("fraud-live".to_owned()),
        ..samples::pipeline()
    };
    let inheriting = Pipeline {
        champion_features: true,
        ..samples::pipeline()
    };
    let mut spec = samples::version();
    spec.lineage.trained_until = Some(START);
    let model = "fraud".to_owned();
    let finish = first_run(Cause::User).pop().expect("a run ends at its gate");
    vec![
        ("CreateVersion.score_declared", declared_score()),
        (
            "CreateVersion.trained_until",
            Command::CreateVersion { model, spec },
        ),
        ("FinishGate.holdout", finish),
        ("PutPipeline.champion_features", Command::PutPipeline(inheriting)),
        ("PutPipeline.deployment", Command::PutPipeline(following)),
        (
            "PutPipeline.incarnation",
            Command::PutPipeline(Pipeline {
                incarnation: Some(START),
                ..samples::pipeline()
            }),
        ),
        ("ReportDrift.run", alert(Ok(1))),
        (
            "ReportDrift.skipped",
            alert(Err("the monitor has no pipeline".to_owned())),
        ),
        ("StartPipeline.drift", start(7, drift(0))),
        ("StartPipeline.retest", start(7, RETEST)),
        ("StartPipeline.schedule", start(7, Cause::Schedule)),
        ("StartPipeline.user", start(7, Cause::User)),
    ]
}

/// The encoding of each sample.
pub(super) fn encodings() -> Lines {
    let mut lines = Lines::new();
    let mut group = TestGroup::at_version(ClusterVersion::V5, first_run(drift(0)));
    for (name, command) in commands() {
        let bytes = group.request(command).encode();
        lines.insert(["entry", name, "5"].map(str::to_owned), hex::encode(bytes));
    }
    group
        .execute(start(10, RETEST))
        .expect("the candidate is undecided");
    let run = group.get(&Key::PipelineRun("retrain".to_owned(), 1));
    let bytes = minicbor::to_vec(run.expect("the run is stored")).expect("records can be encoded");
    lines.insert(
        ["record", "PipelineRun.retested", "numbered"].map(str::to_owned),
        hex::encode(bytes),
    );
    lines
}

#[test]
fn commands_are_rejected_at_version_4_and_survive_the_log_at_version_5() {
    for (name, command) in commands() {
        let request = |version| TestGroup::at_version(version, []).request(command.clone());
        let rejection = request(ClusterVersion::V4).check_version().expect_err(name);
        assert!(rejection.to_string().contains("came with version 5"), "{name}");
        let request = request(ClusterVersion::V5);
        assert_eq!(request.check_version(), Ok(()), "{name}");
        assert_eq!(Request::decode(&request.encode()).unwrap(), request, "{name}");
    }
}
