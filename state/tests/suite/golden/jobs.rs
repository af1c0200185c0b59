//! Scenarios for a training job and a batch prediction.

use std::collections::BTreeMap;

use covey_state::Command;
use covey_state::id::NodeId;

use super::Story;
use crate::suite::samples;

#[test]
fn a_job_changes_its_coordinator_and_finishes() {
    let id = || "job-1".to_owned();
    let claim = |node| Command::ClaimJob {
        id: id(),
        node: NodeId::new(node),
    };
    let metrics = BTreeMap::from([("auc".to_owned(), 0.75)]);
    Story::default()
        .tell("the job", samples::submit_job())
        .tell("node 1 takes it", claim(1))
        .tell("its first step", samples::advance_job(1, 1))
        .tell("node 2 takes it over", claim(2))
        .tell("node 1 has not heard", samples::advance_job(1, 2))
        .tell("the second step", samples::advance_job(2, 2))
        .tell(
            "it is done",
            Command::FinishJob {
                id: id(),
                epoch: 2,
                version: 3,
                metrics,
                output: Vec::new(),
            },
        )
        .tell("nothing stops it any more", Command::CancelJob { id: id() })
        .ends_as("job");
}

#[test]
fn a_batch_prediction_names_its_pieces_and_then_its_result() {
    let id = || "job-1".to_owned();
    let spec = samples::batch_job();
    let finish = Command::FinishJob {
        id: id(),
        epoch: 1,
        version: 1,
        metrics: BTreeMap::from([("rows".to_owned(), 5.0)]),
        output: vec![samples::artifact("scores.parquet")],
    };
    let claim = Command::ClaimJob {
        id: id(),
        node: NodeId::new(1),
    };
    Story::default()
        .tell("the rows", Command::SubmitJob { id: id(), spec })
        .tell("node 1 takes it", claim)
        .tell("some pieces are done", samples::advance_job(1, 1))
        .tell("all of it is written", finish)
        .ends_as("batch");
}
