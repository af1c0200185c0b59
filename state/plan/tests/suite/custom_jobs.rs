//! Custom jobs: leases, validation and job token permissions.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::access::{Action, Method, Principal, Rules};
use covey_state::id::NodeId;
use covey_state::jobs::custom_job::{LEASE_MICROS, LOG_BYTES_MAX, Network, Program, Resources};
use covey_state::jobs::job::JobSpec;
use covey_state::{Command, Key, Record, Request};

use crate::suite::samples;
use crate::suite::world::TestGroup;

fn id() -> String {
    "job-1".to_owned()
}

fn submit(change: impl FnOnce(&mut Program)) -> Command {
    let mut program = Program {
        command: vec!["python".to_owned(), "train.py".to_owned()],
        image: None,
        environment: BTreeMap::new(),
        files: [("train.py".to_owned(), "print()".to_owned())].into(),
        resources: Resources::DEFAULT,
        network: Network::Host,
        role: "scientist".to_owned(),
        project: None,
    };
    change(&mut program);
    let spec = JobSpec {
        model: String::new(),
        batch: None,
        run: Some(Box::new(program)),
        ..samples::batch_job()
    };
    Command::SubmitJob { id: id(), spec }
}

fn claim(node: u64) -> Command {
    let node = NodeId::new(node);
    Command::ClaimJob { id: id(), node }
}

fn write(epoch: u64, step: u64, log: &[u8]) -> Command {
    Command::AdvanceJob {
        id: id(),
        epoch,
        step,
        checkpoint: log.to_vec(),
        loss: 0.0,
        kept: 0,
    }
}

#[test]
fn custom_job_is_reassigned_only_after_its_lease_expires_and_keeps_its_log() {
    let mut world = TestGroup::after([submit(|_| {}), claim(1), write(1, 1, b"begun")]);
    let error = world.rejection(claim(2));
    assert!(error.contains("at work on"), "{error}");
    let error = world.rejection(write(1, 2, &vec![b'a'; LOG_BYTES_MAX + 1]));
    assert!(error.contains("bytes of a log"), "{error}");

    let request = world.request(claim(2));
    let at = request.at.plus_micros(LEASE_MICROS);
    world.apply(&Request { at, ..request });
    assert!(world.rejection(write(1, 2, b"late")).contains("epoch 2"));
    let finish = Command::FinishJob {
        id: id(),
        epoch: 2,
        version: 0,
        metrics: BTreeMap::new(),
        output: Vec::new(),
    };
    world.execute(finish).expect("a custom job needs no version");
    let Some(Record::Job(job)) = world.get(&Key::Job(id())) else {
        panic!("the job is gone")
    };
    assert_eq!((job.checkpoint.as_slice(), job.losses.len()), (&b"begun"[..], 0));
}

#[test]
fn invalid_custom_job_error_names_the_field() {
    let image = |name: &str| submit(|program| program.image = Some(name.to_owned()));
    let one = |name: &str| BTreeMap::from([(name.to_owned(), String::new())]);
    for (command, field) in [
        (submit(|program| program.network = Network::None), "run.network"),
        (submit(|program| program.command.clear()), "run"),
        (image("--privileged"), "run.image"),
        (image("oci-archive:/var/image"), "run.image"),
        (submit(|program| program.files = one("../train.py")), "run.files"),
        (submit(|program| program.files = one("a:b")), "run.files"),
        (
            submit(|program| program.environment = one("A=B")),
            "run.environment",
        ),
        (
            submit(|program| program.resources.cpus = 0),
            "run.resources.processors",
        ),
        (
            submit(|program| program.resources.time_micros = -1),
            "run.resources.time",
        ),
    ] {
        let error = TestGroup::after([]).rejection(command);
        assert!(error.starts_with(&format!("{field} is invalid")), "{error}");
    }
    TestGroup::after([image("registry.example:5000/team/train:1.2")]);
}

#[test]
fn job_token_is_limited_to_its_role_and_to_training_permissions() {
    let is_allowed = |role: &str, action: Action, object: &str| {
        let principal = Principal {
            name: "job-1".to_owned(),
            method: Method::Job,
            groups: BTreeSet::new(),
            role: Some(role.to_owned()),
            project: None,
        };
        let object = object.parse().expect("it is an object");
        Rules::default().decide(&principal, action, &object).is_allowed()
    };
    assert!(
        is_allowed("admin", Action::Write, "model/fraud") && is_allowed("admin", Action::Read, "dataset/set")
    );
    assert!(!is_allowed("viewer", Action::Write, "model/fraud"));
    for (action, object) in [
        (Action::Alter, "access"),
        (Action::Alter, "model/fraud"),
        (Action::Read, "column/cards__iban"),
        (Action::Write, "job/next"),
        (Action::Run, "job/next"),
    ] {
        assert!(!is_allowed("admin", action, object), "{action} {object}");
    }
}
