//! Partial updates: their rules by example, and random histories against a model.

mod model;

use covey_plan::invariants::violations;
use covey_state::catalog::window::Function;
use covey_state::catalog::{Column, FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::machine::output::{CommandOutput, RowWarning};
use covey_state::row::IncomingRow;
use covey_state::rows::dead_letter::{Provenance, ReplayedRow, TracedPush};
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{AsOf, KeptValues, ReadTime, latest_row};
use covey_state::time_span::{DAY, MINUTE};
use covey_state::{Command, DataType, Digest, GroupId, Key, Record, Timestamp, Value};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

/// The columns `a`, `b` and `c`. The event key `id` follows them.
const COLUMNS: [usize; 3] = [0, 1, 2];

/// For each of [`COLUMNS`]: omitted, null, or a value.
type Cells = [Option<Option<i64>>; 3];

fn view(has_event_key: bool) -> FeatureView {
    let column = |name: &str| Column {
        name: name.to_owned(),
        data_type: DataType::Int64,
        nullable: name != "id",
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let windows = [Function::Sum, Function::Count].map(|it| samples::aggregate("a", it, 20 * DAY));
    FeatureView {
        columns: ["a", "b", "c", "id"].map(column).into(),
        aggregates: windows.into(),
        event_key: if has_event_key { vec!["id".to_owned()] } else { Vec::new() },
        ..samples::payments()
    }
}

/// A time in the day before the start.
const fn minute(number: i64) -> Timestamp {
    START.plus_micros(number * MINUTE - DAY)
}

fn incoming(event: i64, created: i64, id: i64, cells: Cells) -> IncomingRow {
    let values = cells.into_iter().map(Option::flatten).chain([Some(id)]);
    IncomingRow {
        key: vec![Value::String("c1".to_owned())],
        event_time: minute(event),
        created_time: minute(created),
        values: values.map(|it| it.map_or(Value::Null, Value::Int64)).collect(),
    }
}

/// A push with the columns of `cells`, which is partial if it omits one.
fn push(rows: Vec<IncomingRow>, cells: Cells, deleted: impl IntoIterator<Item = u32>) -> Command {
    Command::PushRows {
        view: VIEW,
        schema_version: 1,
        copies: vec![1; rows.len()],
        rows,
        faults: Default::default(),
        deleted: deleted.into_iter().collect(),
        omitted: COLUMNS.into_iter().filter(|it| cells[*it].is_none()).collect(),
        partial: cells.contains(&None),
        marks: RowMarks::default(),
    }
}

fn numbers(values: &[Value]) -> [Option<i64>; 3] {
    COLUMNS.map(|position| match values.get(position) {
        Some(Value::Int64(number)) => Some(*number),
        _ => None,
    })
}

/// One entity in one view.
struct Card(TestGroup, InstalledView);

impl Card {
    fn new(view: FeatureView) -> Self {
        let installed = samples::installed(view, 1);
        Self(
            TestGroup::after([Command::InstallSchema(installed.clone())]),
            installed,
        )
    }

    fn with_required_a(has_event_key: bool) -> Self {
        let mut view = view(has_event_key);
        view.columns[0].nullable = false;
        Self::new(view)
    }

    fn execute(&mut self, command: Command) -> CommandOutput {
        let output = self.0.execute(command).unwrap();
        assert_eq!(violations(&self.0.map), []);
        output
    }

    /// Pushes a row without a created time, in which 0 stands for an omitted column. Returns what became of it.
    fn push(&mut self, at: i64, values: [i64; 3]) -> String {
        let cells = values.map(|value| (value != 0).then_some(Some(value)));
        outcome(self.execute(push(vec![incoming(at, at, 1, cells)], cells, [])))
    }

    fn read(&self, at: Timestamp) -> Option<[Option<i64>; 3]> {
        let entity = EntityKey::text("c1");
        let read_time = ReadTime::Before(at);
        let as_of = AsOf {
            read_time,
            through: None,
        };
        let row = latest_row(&self.0.map, &entity, &self.1, as_of).unwrap()?;
        let mut kept = KeptValues::new(&self.0.map, &self.1, &COLUMNS, None);
        Some(numbers(&kept.complete(&entity, &row, read_time).unwrap().values))
    }
}

fn outcome(output: CommandOutput) -> String {
    let CommandOutput::Rows {
        accepted,
        refused,
        warnings,
        ..
    } = output
    else {
        panic!("{output:?} is not the response to a push");
    };
    match (
        accepted,
        refused.first(),
        warnings.contains_key(&RowWarning::Superseded),
    ) {
        (_, Some(row), _) => row.reason.clone(),
        (0, None, true) => "superseded".to_owned(),
        (0, None, false) => "present".to_owned(),
        _ => "stored".to_owned(),
    }
}

#[test]
fn a_non_nullable_column_may_be_omitted_only_after_a_row_that_has_it() {
    for has_event_key in [false, true] {
        let mut card = Card::with_required_a(has_event_key);
        assert!(
            card.push(5, [0, 7, 0])
                .starts_with("column `a` must not be null, and has no earlier value")
        );
        assert_eq!(card.read(START), None);
        assert_eq!(card.push(3, [1, 2, 3]), "stored");
        assert_eq!(card.push(5, [0, 7, 0]), "stored");
        assert_eq!(card.read(START), Some([Some(1), Some(7), Some(3)]));
        let null = [Some(None), None, None];
        let output = card.execute(push(vec![incoming(6, 6, 1, null)], null, []));
        assert_eq!(outcome(output), "column `a` must not be null");
    }
}

#[test]
fn a_late_row_needs_a_predecessor_in_event_time() {
    let mut card = Card::with_required_a(false);
    card.push(3, [1, 2, 3]);
    card.push(9, [4, 5, 6]);
    assert!(card.push(2, [0, 7, 0]).contains("no earlier value"));
    assert_eq!(card.push(4, [0, 7, 0]), "stored");
    assert_eq!(card.read(minute(5)), Some([Some(1), Some(7), Some(3)]));
    assert_eq!(card.read(START), Some([Some(4), Some(5), Some(6)]));
}

#[test]
fn a_deleted_event_has_no_values_to_keep() {
    let mut card = Card::with_required_a(true);
    card.push(3, [1, 2, 3]);
    let cells = [None, Some(Some(7)), None];
    let rows = vec![incoming(4, 4, 1, cells), incoming(5, 5, 1, cells)];
    assert!(outcome(card.execute(push(rows, cells, [0]))).contains("no earlier value"));
    assert!(card.push(6, [0, 7, 0]).contains("no earlier value"));
    assert_eq!(card.push(7, [8, 0, 0]), "stored");
    assert_eq!(card.read(START), Some([Some(8), None, None]));
}

#[test]
fn a_repeated_row_is_reported_as_superseded_only_if_its_own_columns_were_overwritten() {
    for has_event_key in [false, true] {
        let mut card = Card::new(view(has_event_key));
        card.push(3, [1, 0, 0]);
        card.push(3, [0, 2, 0]);
        assert_eq!(card.push(3, [1, 0, 0]), "present");
        card.push(3, [5, 0, 0]);
        assert_eq!(card.push(3, [1, 0, 0]), "superseded");
        assert_eq!(card.read(START), Some([Some(5), Some(2), None]));
    }
}

#[test]
fn an_event_keeps_a_value_after_the_version_that_wrote_it_is_dropped() {
    let mut card = Card::new(view(true));
    card.push(0, [1, 2, 3]);
    let cells = |number| [None, Some(Some(number)), None];
    let rows = (1..=250).map(|number| incoming(number, number, 1, cells(number)));
    card.execute(push(rows.collect(), cells(0), []));
    assert_eq!(card.read(START), Some([Some(1), Some(250), Some(3)]));
}

#[test]
fn the_current_row_keeps_its_values_beyond_the_retention() {
    for has_event_key in [false, true] {
        let mut card = Card::new(FeatureView {
            retention_micros: Some(30 * DAY),
            ..view(has_event_key)
        });
        card.push(0, [1, 2, 3]);
        let later = 40 * 24 * 60;
        let cells = [None, Some(Some(7)), None];
        let mut request = card
            .0
            .request(push(vec![incoming(later, later, 1, cells)], cells, []));
        request.at = minute(later);
        assert_eq!(outcome(card.0.apply(&request).outcome.unwrap()), "stored");
        let Some(Record::Row(row)) = card.0.get(&Key::Latest(EntityKey::text("c1"), VIEW)) else {
            panic!("the card has no current row");
        };
        assert_eq!(numbers(&row.values), [Some(1), Some(7), Some(3)]);
        assert_eq!(row.time_of(0), minute(if has_event_key { later } else { 0 }));
    }
}

#[test]
fn erasing_earlier_rows_removes_their_values_from_the_current_row() {
    let mut card = Card::new(view(false));
    card.push(1, [1, 2, 3]);
    card.push(5, [0, 7, 0]);
    card.push(6, [0, 0, 8]);
    card.execute(Command::Erase(Erasure::RowsUntil {
        view: VIEW,
        entity: EntityKey::text("c1"),
        until: minute(1),
    }));
    assert_eq!(card.read(START), Some([None, Some(7), Some(8)]));
    assert_eq!(card.read(minute(6)), Some([None, Some(7), None]));
}

#[test]
fn a_replayed_row_is_not_dropped_in_favor_of_a_later_partial_version() {
    for (later, expected) in [([0, 7, 0], "a later partial update"), ([6, 7, 8], "superseded")] {
        let mut card = Card::new(view(true));
        let stored_at = (GroupId::new(1), (card.0.index, 0));
        card.push(5, later);
        let replayed = ReplayedRow {
            letter: Digest::of(b"letter"),
            number: 0,
            stored_at,
            producer: None,
        };
        let output = card.execute(Command::PushTraced(Box::new(TracedPush {
            view: VIEW,
            schema_version: 1,
            rows: vec![incoming(3, 3, 1, [Some(Some(1)); 3])],
            faults: Default::default(),
            copies: Vec::new(),
            deleted: Default::default(),
            omitted: Default::default(),
            partial: false,
            provenance: Provenance::Replay(vec![replayed]),
            marks: RowMarks::default(),
        })));
        let found = outcome(output);
        assert!(found.starts_with(expected), "{found}");
    }
}
