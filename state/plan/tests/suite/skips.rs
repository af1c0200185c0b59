//! Skipped log entries: what is kept, what a retry gets, and how a replica that has applied the entry is found.

use covey_plan::plan;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::output::CommandOutput;
use covey_state::topology::skip::{SkipCommand, SkippedEntry};
use covey_state::{Command, GroupId, Key, Record, Request};

use crate::suite::world::TestGroup;

const GROUP: GroupId = GroupId::new(1);
const CONFIRM: Command = Command::Skip(SkipCommand::Confirm {
    group: GROUP,
    index: 1,
});

fn create_model(group: &TestGroup) -> Request {
    group.request(Command::CreateModel {
        name: "fraud".to_owned(),
        description: String::new(),
    })
}

fn skip(group: &mut TestGroup, request: &Request) {
    group.apply(&Request::skipping(&request.encode()).unwrap());
}

fn contents(group: &TestGroup, index: u64) -> Vec<u8> {
    let record = group.get(&Key::Skipped(index)).unwrap();
    SkippedEntry::try_from(record).unwrap().contents
}

#[test]
fn skipped_request_is_kept_and_audited_and_its_retry_is_rejected() {
    let mut group = TestGroup::default();
    let request = create_model(&group);
    skip(&mut group, &request);
    assert_eq!(contents(&group, 1), request.encode());
    assert!(matches!(group.get(&Key::Audit(1)), Some(Record::Audit(_))));
    let retry = group.apply(&request);
    let rejection = retry.outcome.unwrap_err().to_string();
    assert!(rejection.contains("`1 of group g1` is skipped"), "{rejection}");
    assert_eq!(retry.changes, []);
    assert_eq!(group.get(&Key::Model("fraud".to_owned())), None);
}

#[test]
fn skipped_retry_keeps_the_original_response() {
    let mut group = TestGroup::default();
    let request = create_model(&group);
    let original = group.apply(&request).outcome;
    skip(&mut group, &request);
    assert_eq!(contents(&group, 2), request.encode());
    assert_eq!(group.apply(&request).outcome, original);
}

#[test]
fn confirmation_stops_only_a_replica_that_has_applied_the_entry() {
    let mut skipping = TestGroup::default();
    let mut applying = TestGroup::default();
    let request = create_model(&skipping);
    skip(&mut skipping, &request);
    applying.apply(&request);
    let erase = Command::Erase(Erasure::SkippedEntry {
        group: GROUP,
        index: 1,
    });
    assert_eq!(skipping.execute(erase), Ok(CommandOutput::Number(1)));
    assert!(contents(&skipping, 1).is_empty());
    assert_eq!(skipping.execute(CONFIRM), Ok(CommandOutput::Done));
    let fault = plan(
        &applying.map,
        applying.next_position(),
        &applying.request(CONFIRM),
    )
    .unwrap_err();
    assert!(fault.0.to_string().contains("has applied entry 1 of group g1"));
}
