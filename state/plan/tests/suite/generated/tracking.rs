//! Experiments and runs drawn from few names, so that commands interact.

use std::collections::BTreeMap;

use covey_state::registry::notes::NotesChange;
use covey_state::registry::tracking::{
    Batch, DatasetInput, ExperimentChange, Links, MetricValue, Point, RunChange, RunSpec, RunStatus,
    RunUpdate, TrackingCommand,
};
use covey_state::{Command, Timestamp};
use proptest::prelude::*;
use proptest::sample::select;

use crate::suite::samples;

/// A command for experiments, runs or notes.
pub(crate) fn tracking() -> impl Strategy<Value = Command> {
    let experiment = prop_oneof![
        Just(ExperimentChange::Rename("owls".to_owned())),
        name().prop_map(|name| ExperimentChange::SetTag(name, Some("yes".to_owned()))),
        name().prop_map(|name| ExperimentChange::SetTag(name, None)),
        Just(ExperimentChange::Delete),
        Just(ExperimentChange::Restore),
    ];
    let create =
        select(vec!["owls", "gulls", "Default"]).prop_map(|name| TrackingCommand::CreateExperiment {
            name: name.to_owned(),
            tags: BTreeMap::from([("of".to_owned(), "birds".to_owned())]),
            files_at: None,
        });
    let command = prop_oneof![
        1 => create,
        1 => (0u64..4, experiment).prop_map(|(id, change)| TrackingCommand::ChangeExperiment(id, change)),
        2 => (run(), 0u64..3, batch()).prop_map(|(id, experiment, logged)| {
            TrackingCommand::CreateRun(RunSpec { logged, ..spec(&id, experiment) })
        }),
        8 => (run(), change()).prop_map(|(run, change)| TrackingCommand::ChangeRun(run, change)),
    ];
    let note = (0u64..3, name(), any::<bool>()).prop_map(|(version, name, sets)| {
        let set = if sets {
            BTreeMap::from([(name.clone(), "text".to_owned())])
        } else {
            BTreeMap::new()
        };
        Command::Note(NotesChange {
            model: "fraud".to_owned(),
            version,
            set,
            remove: vec![name],
        })
    });
    prop_oneof![8 => command.prop_map(Command::Track), 1 => note]
}

/// A new run that has logged nothing yet.
pub(crate) fn spec(id: &str, experiment: u64) -> RunSpec {
    RunSpec {
        experiment,
        name: format!("run {id}"),
        user: "ada".to_owned(),
        ..RunSpec::new(id.to_owned())
    }
}

fn run() -> impl Strategy<Value = String> {
    select(vec!["r1", "r2"]).prop_map(str::to_owned)
}

fn name() -> impl Strategy<Value = String> {
    select(vec!["a", "b", "c"]).prop_map(str::to_owned)
}

fn pairs() -> impl Strategy<Value = Vec<(String, String)>> {
    let text = select(vec!["1", "2"]).prop_map(str::to_owned);
    prop::collection::vec((name(), text), 0..3)
}

fn batch() -> impl Strategy<Value = Batch> {
    let value = select(vec![0.5, -0.0, 0.0, f64::NAN, f64::INFINITY, -2.0]);
    let point = (name(), value, 0i64..3, -1i64..2).prop_map(|(metric, value, at, step)| Point {
        metric,
        value: MetricValue::new(value),
        at: Timestamp::from_micros(at),
        step,
        other: None,
        dataset: None,
    });
    (pairs(), pairs(), prop::collection::vec(point, 0..6)).prop_map(|(params, tags, points)| Batch {
        params,
        tags,
        points,
    })
}

fn change() -> impl Strategy<Value = RunChange> {
    let path = || select(vec!["model/a", "model/b", "model", "notes.txt"]).prop_map(str::to_owned);
    let links = name().prop_map(|name| Links {
        datasets: vec![DatasetInput {
            digest: "d1".to_owned(),
            tags: BTreeMap::from([(DatasetInput::CONTEXT.to_owned(), "training".to_owned())]),
            name: name.clone(),
            ..DatasetInput::default()
        }],
        read: vec![name.clone()],
        written: vec![(name, 3)],
    });
    let update =
        (select(RunStatus::ALL.to_vec()), prop::option::of(name())).prop_map(|(status, name)| RunUpdate {
            status: Some(status),
            ended_at: None,
            name,
        });
    prop_oneof![
        6 => batch().prop_map(RunChange::Log),
        2 => update.prop_map(RunChange::Update),
        1 => name().prop_map(RunChange::RemoveTag),
        1 => links.prop_map(RunChange::Link),
        2 => path().prop_map(|path| RunChange::PutFile(path, samples::artifact("file"))),
        1 => path().prop_map(RunChange::RemoveFile),
        1 => Just(RunChange::Delete),
        1 => Just(RunChange::Restore),
    ]
}
