//! Splits in the state database, compared with the in-memory model.

use std::ops::ControlFlow;

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::topology::split::{Cut, Shard, ShardState, divide};
use covey_state::{Change, GroupId, Key, MemoryState, Record, StateReader, ViewId};
use covey_storage::{GroupBatch, Position, Split, StateDb, StateDbConfig};
use proptest::prelude::*;

const PARENT: GroupId = GroupId::new(1);
const CHILD: GroupId = GroupId::new(2);
/// Enough for several chunks.
const ENTITIES: i64 = 2_500;
const APPLIED: Bytes = Bytes::from_static(b"applied");

#[derive(Debug, Clone)]
enum Step {
    Write(Box<Change>),
    Chunk,
    Reopen,
}

fn latest(entity: i64) -> Key {
    Key::Latest(EntityKey::integer(entity), ViewId::new(1))
}

fn put(key: Key, number: u64) -> Change {
    Change::Put(key, Record::Number(number))
}

/// The shard record after the split has begun, and after its cut.
fn shard_records() -> [Change; 2] {
    let (kept, shard) = Shard::ALL.halves().unwrap();
    let begun = ShardState {
        shard: Shard::ALL,
        pending: Some(CHILD),
        children: Vec::new(),
        lineage: Vec::new(),
    };
    let cut = ShardState {
        shard: kept,
        pending: None,
        children: vec![Cut {
            parent: PARENT,
            child: CHILD,
            shard,
            index: 7,
        }],
        lineage: Vec::new(),
    };
    [begun, cut].map(|state| Change::Put(Key::Shard, state.into()))
}

fn open(dir: &tempfile::TempDir) -> StateDb {
    StateDb::open(dir.path(), StateDbConfig::default()).unwrap()
}

fn stage(db: &StateDb, model: &mut MemoryState, changes: impl IntoIterator<Item = Change>) -> GroupBatch {
    let mut batch = db.group(PARENT).batch();
    for change in changes {
        batch.stage(change.clone());
        model.apply(change);
    }
    batch
}

/// Fills the parent and begins its split.
fn begin(db: &StateDb) -> MemoryState {
    let mut model = MemoryState::default();
    let [begun, _] = shard_records();
    let rows = (0..ENTITIES).map(|entity| put(latest(entity), 0));
    stage(db, &mut model, rows.chain([begun]))
        .commit(APPLIED)
        .unwrap();
    model
}

fn contents(db: &StateDb, group: GroupId) -> MemoryState {
    let mut entries = Vec::new();
    for first in [Key::Clock, latest(i64::MIN)] {
        let visit = &mut |key, record| {
            entries.push((key, record));
            ControlFlow::Continue(())
        };
        db.group(group).read().scan(&first, visit).unwrap();
    }
    entries.into_iter().collect()
}

fn step() -> impl Strategy<Value = Step> {
    let key = prop_oneof![
        4 => (0..ENTITIES).prop_map(latest),
        1 => Just(Key::ProducerFloor("inherited".to_owned())),
        1 => Just(Key::Model("stays".to_owned())),
    ];
    prop_oneof![
        3 => (key.clone(), 1..9u64).prop_map(|(key, number)| Step::Write(Box::new(put(key, number)))),
        2 => key.prop_map(|key| Step::Write(Box::new(Change::Delete(key)))),
        1 => (0..ENTITIES).prop_map(|from| Step::Write(Box::new(Change::DeleteRange(latest(from), latest(from + 40))))),
        3 => Just(Step::Chunk),
        1 => Just(Step::Reopen),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(12))]

    #[test]
    fn both_groups_match_the_model_however_far_the_copy_got(steps in prop::collection::vec(step(), 0..24)) {
        let dir = tempfile::tempdir().unwrap();
        let mut db = open(&dir);
        let mut parent = begin(&db);
        for step in steps {
            match step {
                Step::Write(change) => stage(&db, &mut parent, [*change]).commit(APPLIED).unwrap(),
                Step::Chunk => {
                    db.group(PARENT).split_step().unwrap();
                }
                Step::Reopen => {
                    drop(db);
                    db = open(&dir);
                }
            }
        }
        let [_, cut] = shard_records();
        let last = (0..8).map(|entity| put(latest(entity), 9)).chain([cut]);
        stage(&db, &mut parent, last).commit(APPLIED).unwrap();
        let child = divide(&mut parent).unwrap();
        prop_assert_eq!(&contents(&db, PARENT), &parent);
        prop_assert_eq!(&contents(&db, CHILD), &child);
        prop_assert_eq!(db.group(CHILD).applied().unwrap(), Some(APPLIED));
        let moved = child.entries().map(|(key, _)| key).find(|key| matches!(key, Key::Latest(..))).unwrap();
        prop_assert_eq!(db.group(PARENT).read().get(moved).unwrap(), None);

        let ranges = Split::Every { keys: 500, bytes: u64::MAX, ranges: 100 };
        let sums = |db: &StateDb| db.group(PARENT).read().checksums(&Position::default(), &ranges).unwrap();
        let before_purge = sums(&db);
        db.group(PARENT).split_step().unwrap();
        drop(db);
        let db = open(&dir);
        prop_assert_eq!(&contents(&db, PARENT), &parent);
        while db.group(PARENT).split_step().unwrap().is_some() {}
        prop_assert_eq!(&contents(&db, PARENT), &parent);
        prop_assert_eq!(sums(&db), before_purge);
    }
}

#[test]
fn cut_leaves_a_claimed_or_skipped_child_empty() {
    for is_claimed in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let db = open(&dir);
        let mut model = begin(&db);
        while db.group(PARENT).split_step().unwrap().is_some() {}
        assert_eq!(db.group(PARENT).copied_child().unwrap(), Some(CHILD));
        let [_, cut] = shard_records();
        let mut batch = stage(&db, &mut model, [cut]);
        if is_claimed {
            db.group(CHILD).claim().unwrap();
        } else {
            batch.skip_child();
        }
        batch.commit(APPLIED).unwrap();
        assert_eq!(contents(&db, CHILD), MemoryState::default());
        assert_eq!(db.groups().unwrap(), [PARENT]);
    }
}

#[test]
fn erasing_the_parent_discards_its_copy() {
    let dir = tempfile::tempdir().unwrap();
    let db = open(&dir);
    begin(&db);
    while db.group(PARENT).split_step().unwrap().is_some() {}
    db.group(PARENT).clear().unwrap();
    assert_eq!(contents(&db, CHILD), MemoryState::default());
    assert_eq!(db.group(PARENT).copied_child().unwrap(), None);
}
