//! Scenarios for a training job and a batch prediction.

use std::collections::BTreeMap;

use covey_state::Command;
use covey_state::id::NodeId;

use super::Scenario;
use crate::suite::samples;

#[test]
fn a_job_changes_its_coordinator_and_finishes() {
    let id = || "job-1".to_owned();
    let claim = |node| Command::ClaimJob {
        id: id(),
        node: NodeId::new(node),
    };
    let metrics = BTreeMap::from([("auc".to_owned(), 0.75)]);
    Scenario::default()
        .step("the job", samples::submit_job())
        .step("node 1 takes it", claim(1))
        .step("its first step", samples::advance_job(1, 1))
        .step("node 2 takes it over", claim(2))
        .step("node 1 has not heard", samples::advance_job(1, 2))
        .step("the second step", samples::advance_job(2, 2))
        .step(
            "it is done",
            Command::FinishJob {
                id: id(),
                epoch: 2,
                version: 3,
                metrics,
                output: Vec::new(),
            },
        )
        .step("nothing stops it any more", Command::CancelJob { id: id() })
        .assert_golden("job");
}

#[test]
fn batch_prediction_records_its_chunks_and_then_its_result() {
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
    Scenario::default()
        .step("the rows", Command::SubmitJob { id: id(), spec })
        .step("node 1 takes it", claim)
        .step("some pieces are done", samples::advance_job(1, 1))
        .step("all of it is written", finish)
        .assert_golden("batch");
}
