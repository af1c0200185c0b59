//! Range checksums differ exactly where the contents differ.

use bytes::Bytes;
use covey_state::entity::EntityKey;
use covey_state::{Change, GroupId, Key, Record, ViewId};
use covey_storage::{
    DataLocation, GroupState, GroupView, Position, RangeChecksum, Split, StateDb, StateDbConfig,
};
use tempfile::TempDir;

use crate::storage::sample::{apply, puts, row};

const ID: GroupId = GroupId::new(4);
const ENTITIES: i64 = 50;

fn replica() -> (TempDir, StateDb) {
    let directory = TempDir::new().unwrap();
    let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    // Neighbouring groups must not affect the sums.
    for neighbour in [3, 5] {
        apply(&db.group(GroupId::new(neighbour)), puts(neighbour, 3), "other");
    }
    apply(&db.group(ID), puts(1, ENTITIES), "applied");
    (directory, db)
}

/// Checksums all ranges of at most `keys` keys, three ranges per page.
fn pages(view: &GroupView, keys: u64) -> Vec<RangeChecksum> {
    let split = Split::Every {
        keys,
        bytes: u64::MAX,
        ranges: 3,
    };
    let mut all: Vec<RangeChecksum> = Vec::new();
    while all.last().is_none_or(|last| last.end != Position::end()) {
        let from = all.last().map(|last| last.end.clone()).unwrap_or_default();
        all.extend(view.checksums(&from, &split).unwrap().ranges);
    }
    all
}

/// Checksums the same ranges as another replica.
fn same_ranges(view: &GroupView, theirs: &[RangeChecksum]) -> Vec<RangeChecksum> {
    let ends = theirs.iter().map(|range| range.end.clone()).collect();
    view.checksums(&Position::default(), &Split::At(ends))
        .unwrap()
        .ranges
}

#[test]
fn equal_replicas_have_equal_checksums_for_any_split() {
    let (_one, local) = replica();
    let (_other, remote) = replica();
    // Sums do not depend on whether the data is in files or in memory.
    let files = TempDir::new().unwrap();
    let manifest = local.group(ID).export(files.path()).unwrap();
    remote.group(ID).install(&manifest, files.path()).unwrap();
    let local = local.group(ID).read();
    let remote = remote.group(ID).read();
    for keys in [1, 7, 1_000] {
        let ranges = pages(&local, keys);
        assert_eq!(same_ranges(&remote, &ranges), ranges, "{keys} keys per range");
        let total: u64 = ranges.iter().map(|range| range.keys).sum();
        assert_eq!(total, 1 + 3 * ENTITIES.cast_unsigned(), "{keys} keys per range");
        assert!(ranges.iter().all(|range| range.keys <= keys));
    }
}

#[test]
fn an_empty_group_is_one_empty_range() {
    let (_directory, db) = replica();
    let ranges = pages(&db.group(GroupId::new(9)).read(), 10);
    assert_eq!(ranges.len(), 1);
    assert_eq!((ranges[0].keys, ranges[0].bytes), (0, 0));
}

#[test]
fn changed_missing_or_extra_record_affects_only_its_range() {
    let (_directory, reference) = replica();
    let reference = reference.group(ID).read();
    let key = Key::Latest(EntityKey::integer(20), ViewId::new(1));
    let new = Key::Latest(EntityKey::integer(20), ViewId::new(2));
    for change in [
        Change::Put(key.clone(), Record::Row(row(77))),
        Change::Delete(key.clone()),
        Change::Put(new.clone(), Record::Row(row(77))),
    ] {
        let (_directory, db) = replica();
        apply(&db.group(ID), vec![change.clone()], "applied");
        let other = db.group(ID).read();
        let ranges = pages(&reference, 5);
        let theirs = same_ranges(&other, &ranges);
        let differing: Vec<usize> = (0..ranges.len())
            .filter(|at| ranges[*at] != theirs[*at])
            .collect();
        assert_eq!(differing.len(), 1, "{change:?}");
        let (Change::Put(changed, _) | Change::Delete(changed) | Change::DeleteRange(changed, _)) = &change;
        assert_eq!(
            first_differing_key(&reference, &other, &ranges, differing[0]),
            format!("{changed:?}")
        );
    }
}

/// Finds the first key that differs, within one range.
fn first_differing_key(one: &GroupView, other: &GroupView, ranges: &[RangeChecksum], at: usize) -> String {
    let from = at
        .checked_sub(1)
        .map(|before| ranges[before].end.clone())
        .unwrap_or_default();
    // The replica with more keys splits the range into single keys.
    let single = Split::Every {
        keys: 1,
        bytes: u64::MAX,
        ranges: 10,
    };
    let key_count = |view: &GroupView| {
        view.checksums(&from, &Split::At(vec![ranges[at].end.clone()]))
            .unwrap()
            .ranges[0]
            .keys
    };
    let (one, other) = if key_count(one) >= key_count(other) { (one, other) } else { (other, one) };
    let mut from = from.clone();
    loop {
        let mine = one.checksums(&from, &single).unwrap().ranges.remove(0);
        let ends = Split::At(vec![mine.end.clone()]);
        if other.checksums(&from, &ends).unwrap().ranges[0] != mine {
            return match one.checksums(&from, &ends).unwrap().first {
                Some(DataLocation::State { key, .. }) => key,
                location => format!("{location:?}"),
            };
        }
        from = mine.end;
    }
}

#[test]
fn view_checksums_ignore_later_writes() {
    let (_directory, db) = replica();
    let group: GroupState = db.group(ID);
    let view = group.read();
    let before = pages(&view, 10);
    apply(&group, puts(2, ENTITIES), "later");
    assert_eq!(pages(&view, 10), before);
    assert_ne!(pages(&group.read(), 10), before);
    assert_eq!(view.applied().unwrap(), Some(Bytes::from_static(b"applied")));
}
