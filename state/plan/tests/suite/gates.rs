//! Recording the result of a pipeline's gate.

use covey_state::jobs::pipeline::{FinishGate, GateResult, Stage};
use covey_state::serving::comparison::{Comparison, Outcome};
use covey_state::{Command, Key, Record};

use crate::suite::samples;
use crate::suite::world::TestGroup;

#[test]
fn insufficient_evidence_is_recorded_and_cannot_promote() {
    let at_gate = Command::AdvancePipeline {
        name: "retrain".to_owned(),
        number: 1,
        from: 0,
        stage: Stage::Gate {
            dataset_version: 1,
            candidate: 2,
        },
    };
    let mut world = TestGroup::after([samples::start_pipeline(0), at_gate]);
    let result = GateResult {
        champion: 1,
        holdout: None,
        comparison: Comparison {
            outcome: Outcome::Insufficient,
            ..Comparison::unavailable("auc", 24, "it needs more labels")
        },
    };
    let finish = |stage| {
        Command::FinishGate(FinishGate {
            name: "retrain".to_owned(),
            number: 1,
            stage,
            result: result.clone(),
        })
    };
    let candidate = 2;
    let champion = Some(1);
    let evidence = (0.9, 0.8);
    let error = world.rejection(finish(Stage::Promoted {
        candidate,
        champion,
        evidence,
    }));
    assert!(
        error.contains("promoted does not follow from the outcome `insufficient`"),
        "{error}"
    );
    world
        .execute(finish(Stage::Kept { candidate, evidence }))
        .expect("the run is at its gate");
    let run = world.get(&Key::PipelineRun("retrain".to_owned(), 1));
    assert!(matches!(run, Some(Record::PipelineRun(run)) if run.gate.as_ref() == Some(&result)));
    assert_eq!(world.get(&Key::OpenRun("retrain".to_owned(), 1)), None);
}
