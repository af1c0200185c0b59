//! Bad input to experiments and runs.

use std::collections::BTreeMap;

use covey_state::Command;
use covey_state::tracking::{BATCH_MAX, Batch, ExperimentChange, RunChange, TrackingCommand};

use crate::suite::generated::tracking::spec;
use crate::suite::samples;
use crate::suite::tracking::{change, point, world_with_runs};

#[test]
fn the_first_experiment_stays_as_it_is() {
    let mut world = world_with_runs(&[]);
    let told =
        "experiment `Default` is there in every cluster under this name: make one of your own for this";
    for change in [
        ExperimentChange::Delete,
        ExperimentChange::Rename("mine".to_owned()),
    ] {
        assert_eq!(
            world.refusal(Command::Track(TrackingCommand::ChangeExperiment(0, change))),
            told
        );
    }
    let again = TrackingCommand::CreateExperiment {
        name: "Default".to_owned(),
        tags: BTreeMap::new(),
        files_at: None,
    };
    assert_eq!(
        world.refusal(Command::Track(again)),
        "experiment `Default` exists already"
    );
}

#[test]
fn a_parameter_with_two_values_is_refused_with_both() {
    let mut world = world_with_runs(&["r1"]);
    let params = ["0.1", "0.2"]
        .map(|value| ("lr".to_owned(), value.to_owned()))
        .to_vec();
    let batch = Batch {
        params,
        ..Batch::default()
    };
    assert_eq!(
        world.refusal(change("r1", RunChange::Log(batch))),
        "parameter `lr` is `0.1` already: a parameter is written once; log `0.2` under another name"
    );
}

#[test]
fn a_batch_beyond_its_limit_is_refused_as_a_whole() {
    let mut world = world_with_runs(&["r1"]);
    let points = (0..=BATCH_MAX as i64)
        .map(|step| point("loss", 0.5, step))
        .collect();
    let batch = Batch {
        points,
        ..Batch::default()
    };
    assert_eq!(
        world.refusal(change("r1", RunChange::Log(batch))),
        "parameters, tags and points in one batch would exceed its limit of 1000"
    );
}

#[test]
fn a_path_cannot_lead_out_of_a_run_or_through_a_file() {
    let mut world = world_with_runs(&["r1"]);
    let put = |path: &str| change("r1", RunChange::PutFile(path.to_owned(), samples::artifact("a")));
    for path in ["", "/etc/passwd", "a/../b", "a//b", "a\\b", "."] {
        let told = world.refusal(put(path));
        assert!(told.starts_with("path is invalid: "), "{path}: {told}");
    }
    world.ask(put("model/a")).expect("a good path");
    assert_eq!(
        world.refusal(put("model")),
        "path `model` is a folder: store the file in it"
    );
    assert_eq!(
        world.refusal(put("model/a/b")),
        "path `model/a` is a file: store the new file beside it"
    );
}

#[test]
fn an_id_that_could_be_a_path_is_refused() {
    let mut world = world_with_runs(&[]);
    for id in ["", "../x", "-x", "a b"] {
        let told = world.refusal(Command::Track(TrackingCommand::CreateRun(spec(id, 0))));
        assert!(told.starts_with("id is invalid: "), "{id}: {told}");
    }
}
