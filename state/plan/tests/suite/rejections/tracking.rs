//! Bad input to experiments and runs.

use std::collections::BTreeMap;

use covey_state::Command;
use covey_state::registry::tracking::{BATCH_MAX, Batch, ExperimentChange, RunChange, TrackingCommand};

use crate::suite::generated::tracking::spec;
use crate::suite::samples;
use crate::suite::tracking::{change, point, world_with_runs};

#[test]
fn default_experiment_cannot_be_deleted_or_renamed() {
    let mut world = world_with_runs(&[]);
    let expected =
        "experiment `Default` is there in every cluster under this name: make one of your own for this";
    for change in [
        ExperimentChange::Delete,
        ExperimentChange::Rename("mine".to_owned()),
    ] {
        assert_eq!(
            world.rejection(Command::Track(TrackingCommand::ChangeExperiment(0, change))),
            expected
        );
    }
    let again = TrackingCommand::CreateExperiment {
        name: "Default".to_owned(),
        tags: BTreeMap::new(),
        files_at: None,
    };
    assert_eq!(
        world.rejection(Command::Track(again)),
        "experiment `Default` exists already"
    );
}

#[test]
fn conflicting_parameter_error_shows_both_values() {
    let mut world = world_with_runs(&["r1"]);
    let params = ["0.1", "0.2"]
        .map(|value| ("lr".to_owned(), value.to_owned()))
        .to_vec();
    let batch = Batch {
        params,
        ..Batch::default()
    };
    assert_eq!(
        world.rejection(change("r1", RunChange::Log(batch))),
        "parameter `lr` is `0.1` already: a parameter is written once; log `0.2` under another name"
    );
}

#[test]
fn oversized_batch_is_rejected_entirely() {
    let mut world = world_with_runs(&["r1"]);
    let points = (0..=BATCH_MAX as i64)
        .map(|step| point("loss", 0.5, step))
        .collect();
    let batch = Batch {
        points,
        ..Batch::default()
    };
    assert_eq!(
        world.rejection(change("r1", RunChange::Log(batch))),
        "parameters, tags and points in one batch would exceed its limit of 1000"
    );
}

#[test]
fn path_cannot_escape_the_run_or_traverse_a_file() {
    let mut world = world_with_runs(&["r1"]);
    let put = |path: &str| change("r1", RunChange::PutFile(path.to_owned(), samples::artifact("a")));
    for path in ["", "/etc/passwd", "a/../b", "a//b", "a\\b", "."] {
        let error = world.rejection(put(path));
        assert!(error.starts_with("path is invalid: "), "{path}: {error}");
    }
    world.execute(put("model/a")).expect("a good path");
    assert_eq!(
        world.rejection(put("model")),
        "path `model` is a folder: store the file in it"
    );
    assert_eq!(
        world.rejection(put("model/a/b")),
        "path `model/a` is a file: store the new file beside it"
    );
}

#[test]
fn path_like_run_id_is_rejected() {
    let mut world = world_with_runs(&[]);
    for id in ["", "../x", "-x", "a b"] {
        let error = world.rejection(Command::Track(TrackingCommand::CreateRun(spec(id, 0))));
        assert!(error.starts_with("id is invalid: "), "{id}: {error}");
    }
}
