//! Checks that each split invariant can fail.

use std::collections::BTreeMap;

use super::*;

const NODE: NodeId = NodeId::new(1);
const CHILD: GroupId = GroupId::new(2);
const KEPT: Shard = Shard { bits: 1, residue: 0 };
const CUT: Cut = Cut {
    parent: GROUP,
    child: CHILD,
    shard: Shard { bits: 1, residue: 1 },
    index: 10,
};

/// A row of the first entity in a shard.
fn fact(shard: Shard, amount: i64) -> Fact {
    let mut keys = (0..1_000).map(|number| format!("pine-{number}"));
    let key = keys.find(|key| shard.contains(slot_of(key))).unwrap();
    Fact { key, at: 0, amount }
}

/// Checks `events` after a split. The parent has stored rows 1 and 2, and given row 2 to the child, which has added row 3.
fn violation(events: &[SplitEvent]) -> Option<&'static str> {
    let before = vec![fact(KEPT, 1), fact(CUT.shard, 2)];
    let after = vec![fact(CUT.shard, 3)];
    let mut safety = SplitSafety::default();
    for event in [
        SplitEvent::Stored(GROUP, 5, before.clone()),
        SplitEvent::Acknowledged(before, 2),
        SplitEvent::Cut(NODE, CUT),
        SplitEvent::Published(CUT),
        SplitEvent::Stored(CHILD, 12, after.clone()),
        SplitEvent::Acknowledged(after, 1),
    ] {
        safety.check(SimTime::START, &event).unwrap();
    }
    let checked = events
        .iter()
        .try_for_each(|event| safety.check(SimTime::from_ms(2), event));
    let checked = checked.and_then(|()| safety.check_hosted(NODE, CHILD));
    checked.err().map(|violation| violation.property)
}

#[test]
fn replica_must_have_exactly_the_rows_of_its_shard() {
    let inspect = |group, index, shard, amounts: &[i64]| {
        violation(&[SplitEvent::Inspected(Inspection {
            node: NODE,
            group,
            index,
            shard,
            amounts: amounts.to_vec(),
            broken: Vec::new(),
        })])
    };
    assert_eq!(inspect(GROUP, 9, Shard::ALL, &[1, 2]), None);
    assert_eq!(inspect(GROUP, 12, KEPT, &[1]), None);
    assert_eq!(inspect(CHILD, 10, CUT.shard, &[2]), None);
    assert_eq!(inspect(CHILD, 12, CUT.shard, &[2, 3]), None);
    assert_eq!(inspect(GROUP, 10, Shard::ALL, &[1]), Some(ONE_OWNER));
    assert_eq!(inspect(GROUP, 10, KEPT, &[1, 2]), Some(EQUAL_REPLICAS));
    assert_eq!(inspect(CHILD, 9, CUT.shard, &[2]), Some(ONE_HISTORY));
    assert_eq!(inspect(CHILD, 12, CUT.shard, &[3]), Some(ONE_HISTORY));
    assert_eq!(inspect(CHILD, 12, CUT.shard, &[2, 2, 3]), Some(EXACTLY_ONCE));
}

#[test]
fn read_must_come_from_the_owner_and_meet_its_guarantee() {
    let read = |group, index, totals, guarantee| {
        violation(&[SplitEvent::Read(EntityRead {
            key: fact(CUT.shard, 0).key,
            group,
            index,
            totals,
            guarantee,
        })])
    };
    let fresh = || Guarantee::Linearizable(SimTime::from_ms(1));
    let own = Guarantee::OwnWrites(vec![3], BTreeMap::new());
    let pinned = || Guarantee::Pinned(GROUP, 6, (1, 2));
    assert_eq!(read(CHILD, 12, (2, 5), fresh()), None);
    assert_eq!(read(GROUP, 9, (1, 2), Guarantee::Local), None);
    assert_eq!(read(CHILD, 12, (1, 2), pinned()), None);
    assert_eq!(read(GROUP, 9, (1, 2), fresh()), Some(NOT_STALE));
    assert_eq!(read(CHILD, 11, (1, 2), own), Some(NOT_STALE));
    assert_eq!(read(GROUP, 10, (0, 0), Guarantee::Local), Some(NOT_STALE));
    assert_eq!(read(CHILD, 12, (3, 7), fresh()), Some(EXACTLY_ONCE));
    assert_eq!(read(CHILD, 12, (2, 5), pinned()), Some(ONE_HISTORY));
}

#[test]
fn conflicting_cuts_and_miscounted_pushes_are_detected() {
    let other = Cut {
        child: GroupId::new(3),
        index: 20,
        ..CUT
    };
    let moved = || vec![fact(CUT.shard, 4)];
    for (event, expected) in [
        (SplitEvent::Cut(NODE, other), ONE_OWNER),
        (SplitEvent::Cut(NODE, Cut { index: 11, ..CUT }), ONE_OWNER),
        (SplitEvent::Stored(GROUP, 11, moved()), ONE_OWNER),
        (SplitEvent::Published(other), NEVER_AHEAD),
        (SplitEvent::Acknowledged(moved(), 1), EXACTLY_ONCE),
        (SplitEvent::Acknowledged(vec![fact(KEPT, 1)], 2), EXACTLY_ONCE),
    ] {
        assert_eq!(violation(&[event]), Some(expected));
    }
}

#[test]
fn erased_child_returns_only_through_an_admission() {
    let erased = || SplitEvent::Erased(NODE, CHILD);
    assert_eq!(violation(&[erased()]), Some(ONE_START));
    assert_eq!(violation(&[erased(), SplitEvent::Admitting(NODE, CHILD)]), None);
}
