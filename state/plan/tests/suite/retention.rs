//! Expiry of dead letters, finished jobs and runs, idle producers, and rows in a view with a retention.

use covey_plan::invariants::violations;
use covey_state::id::NodeId;
use covey_state::jobs::pipeline::Stage;
use covey_state::machine::expiry::{DEAD_LETTER_RETENTION_MICROS, FINISHED_WORK_RETENTION_MICROS};
use covey_state::machine::output::CommandOutput;
use covey_state::time_span::DAY;
use covey_state::{Command, Key, Record, Request, Timestamp, Value};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

/// Advances the group's clock, and applies a few entries so that expired records are deleted.
fn wait_until(world: &mut TestGroup, at: Timestamp) {
    for _ in 0..4 {
        let request = Request {
            at,
            ..world.request(Command::CancelJob {
                id: "nobody".to_owned(),
            })
        };
        world.apply(&request);
    }
    let found = violations(&world.map);
    assert!(found.is_empty(), "{found:?}");
}

fn has_key(world: &TestGroup, predicate: impl Fn(&Key) -> bool) -> bool {
    world.map.entries().any(|(key, _)| predicate(key))
}

#[test]
fn dead_letters_expire_after_a_month_and_finished_jobs_after_a_year() {
    let mut bad = samples::payment("c1", 0, 1.0);
    bad.values[0] = Value::Null;
    let claim = Command::ClaimJob {
        id: "job-1".to_owned(),
        node: NodeId::new(1),
    };
    let finish = Command::FinishJob {
        id: "job-1".to_owned(),
        epoch: 1,
        version: 1,
        metrics: [].into(),
        output: Vec::new(),
    };
    let mut commands = samples::catalog();
    commands.extend([
        samples::push(vec![bad]),
        samples::submit_job(),
        claim,
        samples::advance_job(1, 1),
        finish,
    ]);
    let mut world = TestGroup::after(commands);
    match world.get(&Key::Job("job-1".to_owned())) {
        Some(Record::Job(job)) => assert!(job.checkpoint.is_empty(), "a finished job is never resumed"),
        other => panic!("{other:?}"),
    }
    let letters = |key: &Key| matches!(key, Key::DeadLetter(..));
    let jobs = |key: &Key| matches!(key, Key::Job(_));
    wait_until(&mut world, START.plus_micros(DEAD_LETTER_RETENTION_MICROS));
    assert!(has_key(&world, letters));
    wait_until(&mut world, START.plus_micros(DEAD_LETTER_RETENTION_MICROS + DAY));
    assert!(!has_key(&world, letters) && has_key(&world, jobs));
    wait_until(
        &mut world,
        START.plus_micros(FINISHED_WORK_RETENTION_MICROS + DAY),
    );
    assert!(!has_key(&world, jobs));
}

#[test]
fn old_pipeline_runs_expire_except_the_last() {
    let failed = |number| Command::AdvancePipeline {
        name: "retrain".to_owned(),
        number,
        from: 0,
        stage: Stage::Failed {
            reason: "no data".to_owned(),
        },
    };
    let mut world = TestGroup::after([
        samples::start_pipeline(0),
        failed(1),
        samples::start_pipeline(100),
        failed(2),
    ]);
    for times in 1..=2 {
        wait_until(
            &mut world,
            START.plus_micros(times * (FINISHED_WORK_RETENTION_MICROS + DAY)),
        );
        assert!(!has_key(&world, |key| *key == Key::PipelineRun("retrain".to_owned(), 1)));
        assert!(has_key(&world, |key| *key == Key::PipelineRun("retrain".to_owned(), 2)));
    }
    let next = Request {
        at: Timestamp::MAX,
        ..world.request(samples::start_pipeline(300))
    };
    assert_eq!(world.apply(&next).outcome, Ok(CommandOutput::Number(3)));
}

#[test]
fn view_rejects_rows_older_than_its_retention() {
    let mut view = samples::payments();
    view.retention_micros = Some(400 * DAY);
    let mut schema = samples::installed(view, 1);
    let mut world = TestGroup::after([Command::InstallSchema(schema.clone())]);
    let refused = |world: &mut TestGroup, days: i64| match world
        .execute(samples::push(vec![samples::payment("c1", -days * 86_400, 1.0)]))
    {
        Ok(CommandOutput::Rows { refused, .. }) => refused.into_iter().next().map(|row| row.reason),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(&mut world, 399), None);
    let reason = refused(&mut world, 401).expect("it is too old");
    assert!(reason.contains("since when this view keeps its rows"), "{reason}");

    // The retention has to cover the ttl and the windows.
    schema.definition.retention_micros = Some(20 * DAY);
    schema.schema_version = 2;
    let error = world.rejection(Command::InstallSchema(schema.clone()));
    assert!(
        error.contains("retention_micros") && error.contains("31d"),
        "{error}"
    );
    schema.definition.ttl_micros = None;
    let error = world.rejection(Command::InstallSchema(schema));
    assert!(error.contains("declare a `ttl` too"), "{error}");
}
