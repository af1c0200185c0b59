//! A run's lifecycle, from creation to deletion.

use std::collections::BTreeMap;

use covey_state::registry::tracking::{
    Batch, ExperimentChange, RunChange, RunSpec, RunStatus, RunUpdate, TrackingCommand,
};
use covey_state::{Command, Timestamp};

use super::Scenario;
use crate::suite::generated::tracking::spec;
use crate::suite::samples;
use crate::suite::tracking::{change, point};

#[test]
fn run_logs_finishes_and_is_deleted() {
    let track = Command::Track;
    let create = |name: &str| {
        track(TrackingCommand::CreateExperiment {
            name: name.to_owned(),
            tags: BTreeMap::new(),
            files_at: None,
        })
    };
    let texts = |name: &str, text: &str| vec![(name.to_owned(), text.to_owned())];
    let logged = Batch {
        params: texts("lr", "0.1"),
        tags: texts("of", "birds"),
        points: vec![point("loss", 0.5, 1)],
    };
    let log = |points| {
        change(
            "r1",
            RunChange::Log(Batch {
                points,
                ..Batch::default()
            }),
        )
    };
    let end = RunUpdate {
        status: Some(RunStatus::Finished),
        ended_at: Some(Timestamp::from_micros(9)),
        name: None,
    };
    Scenario::after([samples::init()])
        .step("an experiment", create("owls"))
        .step("its name is taken", create("owls"))
        .step(
            "a run with what it starts from",
            track(TrackingCommand::CreateRun(RunSpec {
                logged,
                ..spec("r1", 1)
            })),
        )
        .step(
            "a newer point, and one that is there",
            log(vec![point("loss", 0.25, 2), point("loss", 0.5, 1)]),
        )
        .step("a point that came late", log(vec![point("loss", 0.75, 0)]))
        .step(
            "a parameter is written once",
            change(
                "r1",
                RunChange::Log(Batch {
                    params: texts("lr", "0.2"),
                    ..Batch::default()
                }),
            ),
        )
        .step(
            "a file",
            change(
                "r1",
                RunChange::PutFile("model/a".to_owned(), samples::artifact("a")),
            ),
        )
        .step("the end", change("r1", RunChange::Update(end)))
        .step("it is deleted", change("r1", RunChange::Delete))
        .step("a deleted run takes nothing", log(vec![point("loss", 0.1, 3)]))
        .step(
            "the experiment is deleted, too",
            track(TrackingCommand::ChangeExperiment(1, ExperimentChange::Delete)),
        )
        .assert_golden("tracking");
}
