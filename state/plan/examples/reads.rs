//! Benchmarks feature reads from a group's on-disk state, without a node.
//!
//! Run with `cargo run --release -p covey-plan --example reads`. Each read fetches 50 columns of one view or three windows of
//! another, for 1 or 100 entities. It compares the node's read path, with cached rows and sums, with the generic path that
//! decodes whole records.
#![allow(
    clippy::unwrap_used,
    clippy::print_stdout,
    reason = "a benchmark prints its results and exits on the first error"
)]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "a benchmark reads the clock"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::hint::black_box;
use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use bytes::Bytes;
use covey_plan::plan;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Column, FeatureView, InstalledView, Phase};
use covey_state::entity::{EntityKey, JoinKey};
use covey_state::row::{Columns, IncomingRow};
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{ReadTime, WindowPlan, Windows};
use covey_state::slot::Span;
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{
    ClusterVersion, Command, DataType, Fault, GroupId, Key, Position, Record, Request, RequestId,
    StateReader, Timestamp, Value, ViewId,
};
use covey_storage::statedb::{GroupState, Session};
use covey_storage::{StateDb, StateDbConfig};

/// Entities per view.
const ENTITIES: i64 = 200;
/// The time between two rows of an entity.
const ROW_INTERVAL: i64 = 20 * MINUTE;
/// The columns of the first view.
const COLUMNS: usize = 50;
/// Timestamp of all reads.
const NOW: i64 = 1_000 * DAY + 7 * HOUR + 13 * MINUTE;
/// How long each read is measured.
const MEASUREMENT_TIME: Duration = Duration::from_millis(700);

fn main() {
    let directory = tempfile::tempdir().unwrap();
    let state = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
    let mut writer = Writer {
        group: state.group(GroupId::new(1)),
        index: 0,
    };
    let wide = wide();
    let busy = busy();
    writer.execute(Command::InstallSchema(wide.clone()));
    writer.execute(Command::InstallSchema(busy.clone()));
    writer.push(&wide, (0..ENTITIES).map(|entity| (entity, NOW - HOUR)));
    for at in (NOW - 8 * DAY..NOW).step_by(ROW_INTERVAL.unsigned_abs() as usize) {
        writer.push(&busy, (0..ENTITIES).map(|entity| (entity, at + entity)));
    }
    println!("read latency in µs, p50 and p99");
    for entities in [1, 100] {
        for (name, read) in [("columns", columns as Read), ("windows", windows)] {
            let view = if name == "columns" { &wide } else { &busy };
            let in_place = measure(&writer.group, entities, &mut |session, keys| {
                read(session, view, keys);
            });
            let records = measure(&writer.group, entities, &mut |session, keys| {
                read(&Records(session), view, keys);
            });
            println!(
                "{entities:>4} × {name}: {:8.1} {:8.1}   as records: {:8.1} {:8.1}",
                in_place.0, in_place.1, records.0, records.1
            );
        }
    }
}

type Read = fn(&dyn StateReader, &InstalledView, &[EntityKey]);

/// All columns of the newest rows.
fn columns(group: &dyn StateReader, view: &InstalledView, keys: &[EntityKey]) {
    let keys: Vec<&EntityKey> = keys.iter().collect();
    let mut output: Vec<Vec<Value>> = vec![vec![Value::Null; keys.len()]; COLUMNS];
    let read = group.newest_rows((&keys, view.id), Columns::All, &mut |index, row| {
        for (column, value) in output.iter_mut().zip(&row.unwrap().values) {
            column[index] = value.clone();
        }
        Ok(())
    });
    read.unwrap();
    black_box(output);
}

/// All windows as of now.
fn windows(group: &dyn StateReader, view: &InstalledView, keys: &[EntityKey]) {
    let wanted: Vec<usize> = (0..view.definition.aggregates.len()).collect();
    let plan = WindowPlan::new(group, view, &wanted, &[]).unwrap();
    let cover = plan.cover(ReadTime::Before(Timestamp::from_micros(NOW)));
    for key in keys {
        let values = Windows::new(group, key, &plan, None).at(&cover).unwrap();
        assert!(!black_box(values)[0].is_null());
    }
}

/// Returns p50 and p99 latency in microseconds. Like a request, each read starts by opening a view of the group.
fn measure(
    group: &GroupState,
    entities: i64,
    read: &mut dyn FnMut(&Session<'_>, &[EntityKey]),
) -> (f64, f64) {
    let run_start = Instant::now();
    let mut times = Vec::new();
    let mut next = 0;
    while run_start.elapsed() < MEASUREMENT_TIME {
        let keys = (next..next + entities).map(|entity| EntityKey::integer(entity * 7 % ENTITIES));
        let keys: Vec<EntityKey> = keys.collect();
        next += entities;
        let started = Instant::now();
        let view = group.read();
        read(&view.session(), &keys);
        times.push(started.elapsed().as_secs_f64() * 1e6);
    }
    times.sort_by(f64::total_cmp);
    (times[times.len() / 2], times[times.len() * 99 / 100])
}

/// A reader that decodes every record in full.
struct Records<'a>(&'a dyn StateReader);

impl StateReader for Records<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        self.0.get(key)
    }

    fn scan(&self, from: &Key, visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        self.0.scan(from, visit)
    }
}

/// Writes to a group as a replica does when it applies its log.
struct Writer {
    group: GroupState,
    index: u64,
}

impl Writer {
    fn push(&mut self, view: &InstalledView, rows: impl Iterator<Item = (i64, i64)>) {
        let row = |(entity, at): (i64, i64)| IncomingRow {
            key: vec![Value::Int64(entity)],
            event_time: Timestamp::from_micros(at),
            created_time: Timestamp::from_micros(at),
            values: (0..view.definition.columns.len())
                .map(|column| Value::Float64((entity * 7 + at % 1_009) as f64 / 10.0 + column as f64))
                .collect(),
        };
        self.execute(Command::PushRows {
            view: view.id,
            schema_version: 1,
            rows: rows.map(row).collect(),
            faults: BTreeMap::new(),
            copies: Vec::new(),
            deleted: BTreeSet::new(),
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        });
    }

    fn execute(&mut self, command: Command) {
        self.index += 1;
        let position = Position {
            group: self.group.id(),
            index: self.index,
        };
        let request = Request {
            id: RequestId::Unique(u128::from(self.index), 0),
            at: Timestamp::from_micros(NOW),
            by: "reads".to_owned(),
            version: ClusterVersion::CURRENT,
            origin: None,
            command,
        };
        let mut batch = self.group.batch();
        let decision = plan(&batch, position, &request).unwrap();
        decision.outcome.unwrap();
        decision
            .changes
            .into_iter()
            .for_each(|change| batch.stage(change));
        batch.commit(Bytes::new()).unwrap();
    }
}

fn wide() -> InstalledView {
    installed(1, COLUMNS, Vec::new())
}

fn busy() -> InstalledView {
    let window = |function, length| Aggregate::new("c0", function, length);
    let windows = vec![
        window(Function::Mean, 3 * HOUR),
        window(Function::Max, DAY),
        window(Function::Count, 7 * DAY),
    ];
    installed(2, 1, windows)
}

fn installed(id: u32, columns: usize, aggregates: Vec<Aggregate>) -> InstalledView {
    let column = |number| Column {
        name: format!("c{number}"),
        data_type: DataType::Float64,
        nullable: false,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    InstalledView {
        id: ViewId::new(id),
        schema_version: 1,
        phase: Phase::Active,
        join_keys: vec![JoinKey {
            name: "id".to_owned(),
            data_type: DataType::Int64,
        }],
        span: Span::initial(1),
        definition: FeatureView {
            name: format!("view_{id}"),
            description: String::new(),
            entity: "thing".to_owned(),
            columns: (0..columns).map(column).collect(),
            ttl_micros: None,
            future_tolerance_micros: 0,
            retention_micros: None,
            event_key: Vec::new(),
            stream: None,
            aggregates,
            annotations: Default::default(),
            indexes: Vec::new(),
            computed: Vec::new(),
            joined: Vec::new(),
        },
        changed_at: Timestamp::from_micros(0),
        kept_since: None,
        loads: Default::default(),
        storage: None,
        succession: None,
        origins: Vec::new(),
        first_id: None,
        derived_in: None,
    }
}
