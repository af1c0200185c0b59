//! Claims on the entries of a stored stream's outbox.

use covey_state::rows::derivation::{LogTime, OutboxEntry, StreamCommand};
use covey_state::{ClusterVersion, Command, Key};

use crate::suite::last_copies::{complete, push, stream};
use crate::suite::samples::VIEW;
use crate::suite::world::TestGroup;

pub(crate) fn claim(entries: &[u64]) -> Command {
    Command::Stream(StreamCommand::Claim(VIEW, entries.iter().copied().collect()))
}

fn entry(group: &TestGroup, index: u64) -> Option<OutboxEntry> {
    let record = group.get(&Key::Outbox(VIEW, index))?;
    Some(record.try_into().unwrap())
}

/// Returns the command's log index.
fn execute(group: &mut TestGroup, command: Command) -> u64 {
    let index = group.next_position().index;
    group.execute(command).unwrap();
    index
}

#[test]
fn claim_stores_its_index_in_its_entries_and_revives_none() {
    let mut group = TestGroup::at_version(ClusterVersion::V5, [Command::InstallSchema(stream())]);
    let first = execute(&mut group, push(1, complete("a", 1), &[]));
    let second = execute(&mut group, push(2, complete("b", 2), &[]));
    let written = entry(&group, first).unwrap();
    for _ in 0..2 {
        let claimed = Some(execute(&mut group, claim(&[first])));
        let expected = OutboxEntry {
            claimed,
            ..written.clone()
        };
        assert_eq!(entry(&group, first), Some(expected));
        assert_eq!(entry(&group, second).unwrap().claimed, None);
    }
    let acknowledge = StreamCommand::Acknowledge {
        stream: VIEW,
        entries: [first].into(),
        catalog: LogTime::default(),
        covers_dropped: false,
    };
    execute(&mut group, Command::Stream(acknowledge));
    let late = execute(&mut group, claim(&[first, second]));
    assert_eq!(entry(&group, first), None);
    assert_eq!(entry(&group, second).unwrap().claimed, Some(late));
}
