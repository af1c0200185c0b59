//! Custom jobs: leases, validation and job token permissions.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::access::{Action, Method, Principal, Rules};
use covey_state::id::NodeId;
use covey_state::job::JobSpec;
use covey_state::program::{LEASE_MICROS, LOG_BYTES_MAX, Network, Program, Resources};
use covey_state::{Command, Key, Record, Request};

use crate::suite::samples;
use crate::suite::world::World;

fn id() -> String {
    "job-1".to_owned()
}

fn submit(change: impl FnOnce(&mut Program)) -> Command {
    let mut program = Program {
        command: vec!["python".to_owned(), "train.py".to_owned()],
        image: None,
        environment: BTreeMap::new(),
        files: [("train.py".to_owned(), "print()".to_owned())].into(),
        resources: Resources::USUAL,
        network: Network::Host,
        role: "scientist".to_owned(),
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
fn a_program_goes_to_another_node_only_when_its_own_is_silent_and_its_log_outlives_it() {
    let mut world = World::after([submit(|_| {}), claim(1), write(1, 1, b"begun")]);
    let refused = world.refusal(claim(2));
    assert!(refused.contains("at work on"), "{refused}");
    let refused = world.refusal(write(1, 2, &vec![b'a'; LOG_BYTES_MAX + 1]));
    assert!(refused.contains("bytes of a log"), "{refused}");

    let request = world.request(claim(2));
    let at = request.at.plus_micros(LEASE_MICROS);
    world.carry_out(&Request { at, ..request });
    assert!(world.refusal(write(1, 2, b"late")).contains("epoch 2"));
    let finish = Command::FinishJob {
        id: id(),
        epoch: 2,
        version: 0,
        metrics: BTreeMap::new(),
        output: Vec::new(),
    };
    world.ask(finish).expect("a custom job needs no version");
    let Some(Record::Job(job)) = world.get(&Key::Job(id())) else {
        panic!("the job is gone")
    };
    assert_eq!((job.checkpoint.as_slice(), job.losses.len()), (&b"begun"[..], 0));
}

#[test]
fn a_program_that_cannot_be_held_to_what_it_says_is_refused_by_its_field() {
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
            submit(|program| program.resources.processors = 0),
            "run.resources.processors",
        ),
        (
            submit(|program| program.resources.time_micros = -1),
            "run.resources.time",
        ),
    ] {
        let refused = World::after([]).refusal(command);
        assert!(refused.starts_with(&format!("{field} is invalid")), "{refused}");
    }
    World::after([image("registry.example:5000/team/train:1.2")]);
}

#[test]
fn the_token_of_a_job_has_no_more_than_its_role_and_no_more_than_a_training_needs() {
    let may = |role: &str, action: Action, object: &str| {
        let who = Principal {
            name: "job-1".to_owned(),
            method: Method::Job,
            groups: BTreeSet::new(),
            role: Some(role.to_owned()),
        };
        let object = object.parse().expect("it is an object");
        Rules::default().decide(&who, action, &object).is_allowed()
    };
    assert!(may("admin", Action::Write, "model/fraud") && may("admin", Action::Read, "dataset/set"));
    assert!(!may("viewer", Action::Write, "model/fraud"));
    for (action, object) in [
        (Action::Alter, "access"),
        (Action::Alter, "model/fraud"),
        (Action::Read, "column/cards__iban"),
        (Action::Write, "job/next"),
        (Action::Run, "job/next"),
    ] {
        assert!(!may("admin", action, object), "{action} {object}");
    }
}
