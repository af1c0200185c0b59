//! Random complete and partial pushes, compared with a model that replays a list of writes for every read.

use std::collections::BTreeMap;

use covey_state::Value;
use covey_state::entity::EntityKey;
use covey_state::rows::read::{self, AsOf, KeptValues, ReadTime, latest_row};
use proptest::prelude::*;

use super::{COLUMNS, Card, Cells, incoming, minute, numbers, push, view};

/// A pushed row. Times are in minutes.
#[derive(Debug, Clone, PartialEq)]
struct Write {
    event: i64,
    created: i64,
    id: i64,
    cells: Cells,
    is_deletion: bool,
}

/// A row as reads see it: its event time, and its values with their own event times.
type Snapshot = (i64, [Option<(i64, i64)>; 3]);

/// The stored writes in the order of their arrival, each with its log index.
struct Model {
    writes: Vec<(u64, Write)>,
    has_event_key: bool,
}

impl Model {
    fn add(&mut self, index: u64, pushed: Vec<Write>) {
        for write in pushed {
            let repeats = |(stored_at, stored): &(u64, Write)| {
                if write.is_deletion {
                    stored.is_deletion && (stored.id, stored.created) == (write.id, write.created)
                } else {
                    *stored == write && (self.has_event_key || *stored_at < index)
                }
            };
            if !self.writes.iter().any(repeats) {
                self.writes.push((index, write));
            }
        }
    }

    /// The current row and the values of `a` that windows count, as of a minute and a log index.
    fn read(&self, at: i64, through: u64) -> (Option<Snapshot>, Vec<i64>) {
        let known = self
            .writes
            .iter()
            .filter(|(index, it)| *index <= through && it.created < at);
        let mut known: Vec<&Write> = known.map(|(_, write)| write).collect();
        let apply = |row: &mut Snapshot, write: &Write| {
            row.0 = write.event;
            for (value, cell) in row.1.iter_mut().zip(write.cells) {
                *value = cell.map_or(*value, |cell| cell.map(|number| (number, write.event)));
            }
        };
        if !self.has_event_key {
            known.retain(|write| write.event < at);
            known.sort_by_key(|write| (write.event, write.created));
            let mut row = None;
            known
                .iter()
                .for_each(|write| apply(row.get_or_insert_default(), write));
            return (row, known.iter().filter_map(|write| write.cells[0]?).collect());
        }
        known.sort_by_key(|write| write.created);
        let mut events: BTreeMap<i64, Snapshot> = BTreeMap::new();
        for write in known {
            if write.is_deletion {
                events.remove(&write.id);
            } else {
                apply(events.entry(write.id).or_default(), write);
            }
        }
        let events = events.into_values().filter(|row| row.0 < at);
        let rows: Vec<Snapshot> = events
            .map(|(at, values)| (at, values.map(|it| Some((it?.0, at)))))
            .collect();
        let counted = rows.iter().filter_map(|row| Some(row.1[0]?.0)).collect();
        (rows.into_iter().max(), counted)
    }
}

/// The rows of a push. Each event has its own event times, and with an event key each row has its own created time.
fn pushes(has_event_key: bool, rows_max: usize) -> impl Strategy<Value = Vec<Vec<Write>>> {
    let values = prop::array::uniform3(prop::option::weighted(0.8, 1..4_i64));
    let row = (
        0..10_i64,
        0..2_i64,
        prop::sample::select(vec![0, 0, 2, 6, 30]),
        values,
        0..8,
    );
    let push = (any::<[bool; 3]>(), prop::collection::vec(row, 1..rows_max)).prop_map(move |(sent, rows)| {
        let write = |(slot, id, delay, values, kind): (i64, i64, i64, [Option<i64>; 3], i32)| Write {
            event: 2 * slot + id,
            created: 2 * slot + id + delay + i64::from(has_event_key),
            id,
            cells: COLUMNS.map(|position| sent[position].then_some(values[position])),
            is_deletion: has_event_key && kind == 0,
        };
        rows.into_iter().map(write).collect()
    });
    prop::collection::vec(push, 1..10)
}

fn check(has_event_key: bool, pushes: Vec<Vec<Write>>, times: &[i64]) -> Result<(), TestCaseError> {
    let mut card = Card::new(view(has_event_key));
    let mut model = Model {
        writes: Vec::new(),
        has_event_key,
    };
    for writes in pushes {
        let rows = writes
            .iter()
            .map(|it| incoming(it.event, it.created, it.id, it.cells));
        let deleted = (0..).zip(&writes).filter(|(_, it)| it.is_deletion);
        card.execute(push(rows.collect(), writes[0].cells, deleted.map(|(row, _)| row)));
        model.add(card.0.index, writes);
    }
    let Card(group, installed) = &card;
    let entity = EntityKey::text("c1");
    for through in (1..=group.index).map(Some).chain([None]) {
        // One reader serves all times, so that it reuses its lookups.
        let mut kept = KeptValues::new(&group.map, installed, &COLUMNS, through);
        for at in times {
            let read_time = ReadTime::Before(minute(*at));
            let as_of = AsOf { read_time, through };
            let (expected, counted) = model.read(*at, through.unwrap_or(u64::MAX));
            let found = latest_row(&group.map, &entity, installed, as_of)
                .unwrap()
                .map(|row| {
                    let row = kept.complete(&entity, &row, read_time).unwrap();
                    let values = COLUMNS.map(|it| Some((numbers(&row.values)[it]?, row.time_of(it))));
                    (row.event_time, values)
                });
            let in_micros =
                |(at, values): Snapshot| (minute(at), values.map(|it| Some((it?.0, minute(it?.1)))));
            prop_assert_eq!(found, expected.map(in_micros), "{:?}", as_of);
            let windows = read::aggregates(&group.map, installed, &entity, as_of, &[0, 1]).unwrap();
            let number = |value: &Value| value.as_number().unwrap_or(0.0) as i64;
            let expected = [counted.iter().sum(), counted.len() as i64];
            prop_assert_eq!(
                [number(&windows[0]), number(&windows[1])],
                expected,
                "{:?}",
                as_of
            );
        }
    }
    Ok(())
}

fn times() -> impl Strategy<Value = Vec<i64>> {
    let all = (0..24).chain([30, 36, 42, 60]);
    Just(all.collect::<Vec<_>>()).prop_shuffle()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn each_column_has_the_value_of_the_newest_known_row_that_wrote_it(pushes in pushes(false, 16), times in times()) {
        check(false, pushes, &times)?;
    }

    #[test]
    fn an_event_is_the_merge_of_its_known_versions(pushes in pushes(true, 5), times in times()) {
        check(true, pushes, &times)?;
    }
}
