//! In-place reads of rows and tiles match the decoded records.

use std::ops::ControlFlow;

use covey_state::catalog::window::Hop;
use covey_state::entity::EntityKey;
use covey_state::row::Columns;
use covey_state::rows::tile::{ColumnTile, Distinct, StoredTile, Tile};
use covey_state::{Change, Fault, GroupId, Key, Record, Row, StateReader, Timestamp, Value, ViewId};
use covey_storage::{StateDb, StateDbConfig};

use crate::storage::sample::{apply, row};

const VIEW: ViewId = ViewId::new(2);

/// A reader that always decodes full records.
struct Records<'a>(&'a dyn StateReader);

impl StateReader for Records<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.0.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.0.scan(from, visit)
    }
}

/// Tiles in the version 1, current and detailed formats.
fn tile(number: i64) -> Tile {
    let mut tile = Tile {
        through: number.unsigned_abs(),
        known: (number % 3 > 0).then_some(Timestamp::from_micros(number)),
        rows: 2,
        columns: vec![ColumnTile::default(); 2],
        ..Tile::default()
    };
    tile.columns[1].count = number.unsigned_abs();
    tile.columns[1].min = Some(number as f64);
    if number % 3 == 2 {
        tile.details.distinct.push(Distinct::default());
    }
    tile
}

/// Reads an entity's history and a summary of its tiles.
fn read_entity(
    group: &dyn StateReader,
    entity: &EntityKey,
    columns: Columns<'_>,
) -> (Vec<Row>, Vec<Timestamp>, u64) {
    let mut rows = Vec::new();
    let mut starts = Vec::new();
    let mut through = 0;
    let newest = Timestamp::from_micros(8_000);
    let history = group.history((entity, VIEW), newest, columns, &mut |row| {
        rows.push(row.clone());
        ControlFlow::Continue(())
    });
    history.unwrap();
    let times = Timestamp::from_micros(-3)..Timestamp::from_micros(5);
    let tiles = group.tiles(
        (entity, VIEW, Hop::Hour),
        times,
        &mut |start, tile: StoredTile<'_>| {
            starts.push(start);
            through += tile.through() + tile.known().map_or(0, |known| known.micros().unsigned_abs());
            Ok(())
        },
    );
    tiles.unwrap();
    (rows, starts, through)
}

/// Compares partial and whole scans of adjacent, distant, repeated, earlier and missing entities.
fn assert_same_entries(session: &dyn StateReader) {
    let scans = |group: &dyn StateReader| {
        let mut found = Vec::new();
        for entity in [0, 1, 1, 2, 50, 3, 99, 100, 98].map(EntityKey::integer) {
            for (view, newest, limit) in [
                (1, 9_000, 2),
                (1, 8_000, 1),
                (1, 8_000, 3),
                (1, 7_000, 20),
                (2, 9_000, 20),
                (3, 6_000, 5),
            ] {
                let scope = (&entity, ViewId::new(view));
                let mut rows = Vec::new();
                let read = group.history_entries(
                    scope,
                    Timestamp::from_micros(newest),
                    Columns::All,
                    &mut |entry| {
                        rows.extend(entry.rows()?);
                        Ok(if rows.len() < limit {
                            ControlFlow::Continue(())
                        } else {
                            ControlFlow::Break(())
                        })
                    },
                );
                read.unwrap();
                found.push(rows);
            }
        }
        found
    };
    assert_eq!(scans(session), scans(&Records(session)));
}

#[test]
fn in_place_reads_match_records() {
    let directory = tempfile::tempdir().unwrap();
    let state = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let group = state.group(GroupId::new(1));
    let mut changes = Vec::new();
    for entity in (0..100).map(EntityKey::integer) {
        for view in [1, 2, 3].map(ViewId::new) {
            for number in 0..10 {
                let row = row(number);
                let key = Key::History(entity.clone(), view, std::cmp::Reverse(row.version()));
                changes.push(Change::Put(key, row.into()));
            }
            for (hop, start) in [Hop::FiveMinutes, Hop::Hour]
                .into_iter()
                .flat_map(|hop| (-5..8).map(move |at| (hop, at)))
            {
                let key = Key::Tile(entity.clone(), view, hop, Timestamp::from_micros(start));
                changes.push(Change::Put(key, tile(start.abs()).into()));
            }
        }
        if entity != EntityKey::integer(41) {
            changes.push(Change::Put(Key::Latest(entity, VIEW), row(9).into()));
        }
    }
    apply(&group, changes, "1");
    let view = group.read();
    let session = view.session();
    assert_same_entries(&session);
    let records = Records(&session);
    let entity = EntityKey::integer(7);
    assert_eq!(
        read_entity(&session, &entity, Columns::All),
        read_entity(&records, &entity, Columns::All)
    );
    let (rows, starts, _) = read_entity(&session, &entity, Columns::Only(&[2, 9]));
    assert_eq!((rows.len(), starts.len()), (9, 8));
    assert_eq!(
        rows[0].values,
        [Value::Null, Value::Null, row(8).values[2].clone()]
    );

    // More than one batch of entities, unsorted, including one with no row.
    let keys: Vec<EntityKey> = (0..100)
        .map(|number| EntityKey::integer(number * 7 % 100))
        .collect();
    let keys: Vec<&EntityKey> = keys.iter().collect();
    let mut actual = Vec::new();
    let read = session.newest_rows((&keys, VIEW), Columns::Only(&[0]), &mut |index, row| {
        actual.push((index, row.map(|row| row.values[0].clone())));
        Ok(())
    });
    read.unwrap();
    let expected = (0..100).map(|index| (index, (index * 7 % 100 != 41).then_some(Value::Int64(9))));
    assert_eq!(actual, expected.collect::<Vec<_>>());
}
