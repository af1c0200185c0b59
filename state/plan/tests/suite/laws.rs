//! Properties of the state machine that hold for all logs.

use std::collections::BTreeSet;

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_plan::plan;
use covey_state::{Change, Decision, Key, MemoryState, Record, Rejection, Request};

use crate::suite::generated;
use crate::suite::world::TestGroup;

/// The bytes of a snapshot. They distinguish values that `==` does not, such as rejected rows that hold NaN.
fn snapshot(map: &MemoryState) -> Vec<u8> {
    let entries = map.entries().map(|(key, record)| {
        let record = minicbor::to_vec(record).expect("records can be written");
        (key, record)
    });
    let entries: Vec<(&Key, Vec<u8>)> = entries.collect();
    postcard::to_stdvec(&entries).expect("keys can be written")
}

fn restore(bytes: &[u8]) -> MemoryState {
    let entries: Vec<(Key, Vec<u8>)> = postcard::from_bytes(bytes).expect("a snapshot can be read");
    let entries = entries.into_iter();
    let record = |record: Vec<u8>| minicbor::decode::<Record>(&record).expect("a record can be read");
    entries.map(|(key, bytes)| (key, record(bytes))).collect()
}

fn bytes(decision: &Decision) -> Vec<u8> {
    postcard::to_stdvec(&(&decision.outcome, &decision.changes)).expect("a decision can be written")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn planning_is_deterministic_across_encoding(log in generated::log(60)) {
        let mut world = TestGroup::default();
        for request in &log {
            let position = world.next_position();
            let decoded = Request::decode(&request.encode()).expect("what was encoded can be decoded");
            prop_assert_eq!(Request::time_of(&request.encode()).expect("the timestamp can be decoded"), request.at);
            let restored = restore(&snapshot(&world.map));
            let elsewhere = plan(&restored, position, &decoded).expect("in-memory reads cannot fail");
            prop_assert_eq!(bytes(&elsewhere), bytes(&world.apply(request)));
        }
    }

    #[test]
    fn retry_changes_nothing_and_gets_the_same_response(log in generated::log(60)) {
        let mut world = TestGroup::default();
        for request in &log {
            let first = world.apply(request);
            let again = plan(&world.map, world.next_position(), request).expect("in-memory reads cannot fail");
            prop_assert_eq!(&again.outcome, &first.outcome);
            prop_assert_eq!(&again.changes, &Vec::new());
        }
        for request in &log {
            let late = plan(&world.map, world.next_position(), request).expect("in-memory reads cannot fail");
            prop_assert_eq!(&late.changes, &Vec::new(), "{} was applied twice", request.id);
        }
    }

    #[test]
    fn every_invariant_holds_after_every_request(log in generated::log(80)) {
        let mut world = TestGroup::default();
        for request in &log {
            let decision = world.apply(request);
            let violations = violations(&world.map);
            prop_assert!(violations.is_empty(), "{:?}: {:?}\n{:?}", request, decision.outcome, violations);
        }
    }

    #[test]
    fn a_decision_touches_no_key_twice(log in generated::log(60)) {
        let mut world = TestGroup::default();
        for request in &log {
            let mut touched = BTreeSet::new();
            let mut ranges = Vec::new();
            for change in world.apply(request).changes {
                match change {
                    Change::Put(key, _) | Change::Delete(key) => {
                        prop_assert!(touched.insert(key.clone()), "{:?} is touched twice by {:?}", key, request);
                    }
                    Change::DeleteRange(from, to) => ranges.push((from, to)),
                }
            }
            for (from, to) in &ranges {
                let inside = touched.range(from..to).next();
                prop_assert!(inside.is_none(), "{:?} is touched twice by {:?}", inside, request);
            }
        }
    }

    #[test]
    fn replaying_from_a_snapshot_reaches_the_same_state(
        log in generated::log(60),
        cut in any::<prop::sample::Index>(),
    ) {
        let cut = cut.index(log.len() + 1);
        let mut world = TestGroup::default();
        log[..cut].iter().for_each(|request| drop(world.apply(request)));
        let taken = snapshot(&world.map);
        let mut restored = TestGroup { map: restore(&taken), index: world.index, version: None };
        prop_assert_eq!(snapshot(&restored.map), taken);
        for request in &log[cut..] {
            prop_assert_eq!(bytes(&restored.apply(request)), bytes(&world.apply(request)));
        }
        prop_assert_eq!(snapshot(&restored.map), snapshot(&world.map));
    }
}

#[test]
fn generated_logs_cover_most_outcomes() {
    use proptest::strategy::{Strategy, ValueTree};
    use proptest::test_runner::TestRunner;

    let mut runner = TestRunner::deterministic();
    let strategy = generated::log(80);
    let mut accepted = BTreeSet::new();
    let mut too_old = 0;
    for _ in 0..1_200 {
        let log = strategy
            .new_tree(&mut runner)
            .expect("logs can be generated")
            .current();
        let mut world = TestGroup::default();
        for request in &log {
            let kind = format!("{:?}", request.command);
            let kind = kind.split([' ', '(', '{']).next().unwrap_or_default().to_owned();
            match world.apply(request).outcome {
                Ok(_) => drop(accepted.insert(kind)),
                Err(Rejection::TooOld(_)) => too_old += 1,
                Err(_) => {}
            }
        }
    }
    assert_eq!(accepted.len(), 47, "accepted commands: {accepted:?}");
    assert!(too_old > 50, "{too_old} requests were too old");
}
