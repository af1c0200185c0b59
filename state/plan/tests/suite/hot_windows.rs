//! Cached window sums never change what a session reads, regardless of the entries applied in between.

use std::collections::BTreeMap;

use bytes::Bytes;
use covey_plan::plan;
use covey_state::catalog::window::{Aggregate, Function, Hop};
use covey_state::catalog::{Column, FeatureView, InstalledView, Phase};
use covey_state::entity::{EntityKey, JoinKey};
use covey_state::governance::erasure::Erasure;
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{AsOf, ReadTime, WindowPlan, Windows, aggregates};
use covey_state::slot::Span;
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{
    Change, ClusterVersion, Command, DataType, GroupId, Key, Position, Request, RequestId, StateReader,
    Timestamp, Value, ViewId,
};
use covey_storage::{GroupState, GroupView, StateDb, StateDbConfig};
use proptest::prelude::*;
use tempfile::TempDir;

const VIEW: ViewId = ViewId::new(2);
/// The start of a five-minute tile. All other times are relative to it.
const HEAD: i64 = 1_000 * DAY + 7 * HOUR + 10 * MINUTE;

const fn at(after: i64) -> Timestamp {
    Timestamp::from_micros(HEAD + after)
}

/// Payments that can be corrected, with their sums over an hour and over a week.
fn payments() -> InstalledView {
    let column = |name: &str| Column {
        name: name.to_owned(),
        data_type: DataType::Int64,
        nullable: false,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let sum = |length| Aggregate::new("amount", Function::Sum, length);
    InstalledView {
        id: VIEW,
        schema_version: 1,
        phase: Phase::Active,
        join_keys: vec![JoinKey {
            name: "id".to_owned(),
            data_type: DataType::Int64,
        }],
        span: Span::initial(1),
        definition: FeatureView {
            name: "payments".to_owned(),
            description: String::new(),
            entity: "card".to_owned(),
            columns: vec![column("payment"), column("amount")],
            ttl_micros: None,
            future_tolerance_micros: 0,
            retention_micros: None,
            event_key: vec!["payment".to_owned()],
            stream: None,
            aggregates: vec![sum(HOUR), sum(7 * DAY)],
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

/// A group that applies a log, with the payments of one card.
struct Replica {
    group: GroupState,
    index: u64,
    _files: (StateDb, TempDir),
}

impl Replica {
    fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let state = StateDb::open(&directory.path().join("state"), StateDbConfig::default()).unwrap();
        let mut replica = Self {
            group: state.group(GroupId::new(1)),
            index: 0,
            _files: (state, directory),
        };
        replica.apply(Command::InstallSchema(payments()));
        replica
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        let group = self.group.id();
        let index = self.index;
        let request = Request {
            id: RequestId::Unique(u128::from(index), 0),
            at: at(HOUR),
            by: "test".to_owned(),
            version: ClusterVersion::CURRENT,
            origin: None,
            command,
        };
        let decision = plan(&self.group.read(), Position { group, index }, &request).unwrap();
        decision.outcome.unwrap();
        apply(&self.group, decision.changes);
    }

    /// Pushes a payment with its event time, created time and amount. `None` deletes it.
    fn push(&mut self, payment: i64, (event_offset, created_offset): (i64, i64), amount: Option<i64>) {
        let row = IncomingRow {
            key: vec![Value::Int64(1)],
            event_time: at(event_offset),
            created_time: at(created_offset),
            values: vec![Value::Int64(payment), Value::Int64(amount.unwrap_or(0))],
        };
        self.apply(Command::PushRows {
            view: VIEW,
            schema_version: 1,
            rows: vec![row],
            faults: BTreeMap::new(),
            copies: Vec::new(),
            deleted: if amount.is_none() { [0].into() } else { Default::default() },
            omitted: Default::default(),
            partial: false,
            marks: RowMarks::default(),
        });
    }

    fn has_sums(&self) -> bool {
        let view = self.group.read();
        let sums = view.session().window_sums((&EntityKey::integer(1), VIEW));
        sums.unwrap().is_some()
    }
}

/// Reads windows at a point in time, asserting that cached and uncached results match.
fn read(view: &GroupView, wanted: &[usize], after: i64) -> Vec<Value> {
    let as_of = AsOf {
        read_time: ReadTime::Before(at(after)),
        through: None,
    };
    let through = |reader: &dyn StateReader| {
        aggregates(reader, &payments(), &EntityKey::integer(1), as_of, wanted).unwrap()
    };
    let values = through(&view.session());
    assert_eq!(values, through(view));
    values
}

#[test]
fn only_late_rows_invalidate_sums() {
    let mut replica = Replica::new();
    let sums = |replica: &Replica| read(&replica.group.read(), &[0, 1], MINUTE);
    replica.push(1, (-DAY, -HOUR), Some(1));
    assert!(!replica.has_sums());
    assert_eq!(sums(&replica), [0.0, 1.0].map(Value::Float64));
    replica.push(2, (0, 1), Some(10));
    assert!(replica.has_sums());
    assert_eq!(sums(&replica), [10.0, 11.0].map(Value::Float64));
    replica.push(3, (-1, 1), Some(100));
    assert!(!replica.has_sums());
    assert_eq!(sums(&replica), [110.0, 111.0].map(Value::Float64));
}

#[test]
fn deleting_a_tile_invalidates_sums() {
    let mut replica = Replica::new();
    replica.push(1, (-1, 0), Some(1));
    read(&replica.group.read(), &[0], MINUTE);
    assert!(replica.has_sums());
    let tile = Key::Tile(EntityKey::integer(1), VIEW, Hop::FiveMinutes, at(-5 * MINUTE));
    apply(&replica.group, vec![Change::Delete(tile)]);
    assert!(!replica.has_sums());
}

#[test]
fn an_erased_entity_leaves_no_sums() {
    let mut replica = Replica::new();
    replica.push(1, (-DAY, -HOUR), Some(1));
    assert_eq!(read(&replica.group.read(), &[1], MINUTE), [Value::Float64(1.0)]);
    assert!(replica.has_sums());
    replica.apply(Command::Erase(Erasure::Rows {
        view: VIEW,
        entity: EntityKey::integer(1),
    }));
    assert!(!replica.has_sums());
    assert_eq!(read(&replica.group.read(), &[1], MINUTE), [Value::Float64(0.0)]);
}

#[test]
fn historical_read_keeps_current_sums() {
    let mut replica = Replica::new();
    replica.push(1, (-2 * DAY, -2 * DAY), Some(1));
    let view = replica.group.read();
    let payments = payments();
    let card = EntityKey::integer(1);
    read(&view, &[1], MINUTE);
    let session = view.session();
    let present = session.window_sums((&card, VIEW)).unwrap().unwrap();
    let plan = WindowPlan::new(&session, &payments, &[1], &[]).unwrap();
    let mut windows = Windows::new(&session, &card, &plan, None).without_shared_cache();
    let past = windows.at(&plan.cover(ReadTime::Before(at(-DAY)))).unwrap();
    assert_eq!(past, [Value::Float64(1.0)]);
    assert_eq!(session.window_sums((&card, VIEW)).unwrap(), Some(present));
}

#[derive(Debug, Clone)]
enum Step {
    Push(i64, (i64, i64), Option<i64>),
    TakeView,
    Read(prop::sample::Index, Vec<usize>, i64),
}

fn step() -> impl Strategy<Value = Step> {
    let event_offset = prop::sample::select(vec![-3 * DAY, -2 * HOUR, -20 * MINUTE, -1, 0, 5, MINUTE]);
    let times = (event_offset, 1..3 * MINUTE)
        .prop_map(|(event_offset, late)| (event_offset, event_offset.max(-MINUTE) + late));
    let wanted = prop::sample::subsequence(vec![0, 1], 1..=2);
    let after = prop_oneof![1 => Just(0), 6 => 0..5 * MINUTE, 1 => 5 * MINUTE..6 * MINUTE];
    prop_oneof![
        2 => (0i64..8, times, prop::option::weighted(0.8, 1i64..1_000)).prop_map(|(payment, times, amount)| Step::Push(payment, times, amount)),
        3 => Just(Step::TakeView),
        9 => (any::<prop::sample::Index>(), wanted, after).prop_map(|(which, wanted, after)| Step::Read(which, wanted, after)),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn views_match_database_with_late_rows_and_updates(steps in prop::collection::vec(step(), 300)) {
        let mut replica = Replica::new();
        let mut views = vec![replica.group.read()];
        for step in steps {
            match step {
                Step::Push(payment, times, amount) => replica.push(payment, times, amount),
                Step::TakeView => views.push(replica.group.read()),
                Step::Read(which, wanted, after) => drop(read(which.get(&views[views.len().saturating_sub(3)..]), &wanted, after)),
            }
        }
    }
}

/// Stages and commits changes.
fn apply(group: &GroupState, changes: Vec<Change>) {
    let mut batch = group.batch();
    for change in changes {
        batch.stage(change);
    }
    batch.commit(Bytes::from_static(b"applied")).unwrap();
}
