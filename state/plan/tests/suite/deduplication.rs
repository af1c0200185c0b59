//! Pushes that store only the rows that are missing.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::{ClusterVersion, Command, Request, RequestId};

use crate::suite::samples;
use crate::suite::world::TestGroup;

/// A row by its card, second and amount; few of each, so that many rows are equal.
type Fact = (u8, i64, u8);

fn row((card, second, amount): &Fact) -> IncomingRow {
    samples::payment(&format!("c{card}"), *second, f64::from(*amount))
}

/// Sends the facts starting at `from`, in batches. Like a client, it numbers identical rows across all facts.
fn send(world: &mut TestGroup, facts: &[Fact], from: usize, per_command: usize) -> (u32, u32) {
    let mut copies: BTreeMap<Fact, u32> = BTreeMap::new();
    let numbered: Vec<(IncomingRow, u32)> = facts
        .iter()
        .map(|fact| {
            let copy = copies.entry(*fact).or_default();
            *copy += 1;
            (row(fact), *copy)
        })
        .collect();
    let mut all = (0, 0);
    for part in numbered[from..].chunks(per_command) {
        let (rows, copies) = part.iter().cloned().unzip();
        let command = Command::PushRows {
            view: samples::VIEW,
            schema_version: 1,
            rows,
            faults: BTreeMap::new(),
            copies,
            deleted: BTreeSet::new(),
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        };
        match world.execute(command) {
            Ok(CommandOutput::Rows {
                accepted, present, ..
            }) => all = (all.0 + accepted, all.1 + present),
            other => panic!("{other:?}"),
        }
    }
    all
}

fn stored(world: &TestGroup) -> usize {
    world.history().len()
}

/// Pushes the same row once for each cluster version and producer. Returns the number of stored rows after each push.
fn counts(pushes: &[(u32, Option<&str>)]) -> Vec<usize> {
    let mut world = TestGroup::default();
    let schema = Command::InstallSchema(samples::installed(samples::payments(), 1));
    world.apply(&Request {
        version: ClusterVersion::V2,
        ..world.request(schema)
    });
    let push = |(sequence, (version, producer)): (u64, &(u32, Option<&str>))| {
        let mut request = world.request(Command::PushRows {
            view: samples::VIEW,
            schema_version: 1,
            rows: vec![row(&(0, 0, 1))],
            faults: BTreeMap::new(),
            copies: vec![1],
            deleted: BTreeSet::new(),
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        });
        request.version = ClusterVersion::new(*version);
        if let Some(name) = producer {
            request.id = RequestId::Producer((*name).to_owned(), sequence, 0);
        }
        assert!(world.apply(&request).outcome.is_ok());
        stored(&world)
    };
    (1..).zip(pushes).map(push).collect()
}

#[test]
fn equal_rows_of_different_producers_are_separate_events_since_version_3() {
    let north = Some("north");
    let south = Some("south");
    assert_eq!(
        counts(&[(3, north), (3, south), (3, north), (3, south)]),
        [1, 2, 2, 2]
    );
    assert_eq!(counts(&[(2, north), (2, south)]), [1, 1]);
}

#[test]
fn a_row_or_push_without_a_producer_matches_every_producer() {
    let north = Some("north");
    assert_eq!(counts(&[(2, north), (3, north), (3, None)]), [1, 1, 1]);
    assert_eq!(counts(&[(3, None), (3, north)]), [1, 1]);
    assert_eq!(counts(&[(3, north), (3, None)]), [1, 1]);
}

proptest! {
    #[test]
    fn resending_a_partial_or_full_upload_stores_each_event_once(
        facts in prop::collection::vec((0u8..3, 0i64..3, 0u8..2), 1..40),
        (done, from) in (any::<prop::sample::Index>(), any::<prop::sample::Index>()),
        (first, second) in (1usize..9, 1usize..9),
    ) {
        let mut world = TestGroup::after([Command::InstallSchema(samples::installed(samples::payments(), 1))]);
        let done = done.index(facts.len());
        // The first attempt ends early, and a part of its rows had been sent before.
        send(&mut world, &facts[..done], done.min(from.index(facts.len())), first);
        let before = stored(&world);
        let (accepted, present) = send(&mut world, &facts, 0, second);
        prop_assert_eq!(present as usize, before);
        prop_assert_eq!(accepted as usize, facts.len() - before);
        let rest = send(&mut world, &facts, 0, first);
        prop_assert_eq!(rest, (0, u32::try_from(facts.len()).unwrap_or(u32::MAX)));
    }
}
