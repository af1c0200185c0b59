//! The record of an unfinished erasure.

use covey_state::governance::erasure::Erasure;
use covey_state::governance::erasure::job::{ErasureJob, ErasureProgress};
use covey_state::machine::clock::GroupClock;
use covey_state::machine::output::CommandOutput;
use covey_state::{ClusterVersion, Command, Digest, Key, NodeId};

use crate::suite::world::{START, TestGroup};

const ID: &str = "e1";

fn report(step: &str) -> ErasureProgress {
    ErasureProgress {
        node: NodeId::new(2),
        step: step.to_owned(),
        at: START,
    }
}

pub(crate) fn job() -> ErasureJob {
    ErasureJob {
        id: ID.to_owned(),
        project: Some("ads".to_owned()),
        names: vec!["card".to_owned()],
        keys: [vec!["c7".to_owned()]].into(),
        hashes: vec![Digest::of(b"c7")],
        rewrite_datasets: true,
        defer_purge: false,
        requested_by: "eraser".to_owned(),
        started_at: START,
        progress: report("events"),
    }
}

pub(crate) fn begin() -> Command {
    Command::Erase(Erasure::Begin(Box::new(job())))
}

pub(crate) fn progress(step: &str) -> Command {
    Command::Erase(Erasure::Progress {
        id: ID.to_owned(),
        progress: report(step),
    })
}

pub(crate) fn end() -> Command {
    Command::Erase(Erasure::End { id: ID.to_owned() })
}

#[test]
fn the_end_of_an_erasure_purges_its_record_and_a_late_report_does_not_restore_it() {
    let mut group = TestGroup::at_version(ClusterVersion::V5, [begin()]);
    let key = Key::Erasure(ID.to_owned());
    assert_eq!(group.execute(progress("rows")), Ok(CommandOutput::Number(1)));
    let stored = ErasureJob::try_from(group.get(&key).unwrap()).unwrap();
    assert_eq!(stored.progress.step, "rows");
    assert_eq!(stored.keys, job().keys);

    group.execute(end()).unwrap();
    let clock = GroupClock::try_from(group.get(&Key::Clock).unwrap()).unwrap();
    assert_eq!(clock.erased, group.index);
    assert_eq!(group.execute(progress("rows")), Ok(CommandOutput::Number(0)));
    assert_eq!(group.get(&key), None);
}
