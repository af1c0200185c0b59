//! A derived view orders simultaneous events by rank and then by ID, whatever their arrival and however often its log restarts.

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::invariants::violations;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::PackedRows;
use covey_state::rows::derivation::{DerivedRows, LogTime, StreamCommand};
use covey_state::rows::read::{AsOf, ColumnarReader, ReadTime, Sweep, WindowPlan, aggregates, latest_row};
use covey_state::time_span::{DAY, HOUR, SECOND};
use covey_state::{ClusterVersion, Command, DataType, Key, Request, RequestId, Row, Timestamp, Value};
use proptest::prelude::*;

use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

/// IDs with their ranks in release 0.4, which a separate implementation has computed. An integer below 2^23 is its own rank.
const INTEGERS: [(i64, u32); 9] = [
    (5, 5),
    (16_054_816, 5),
    (-4_263_577, 5),
    (9_007_199_256_588_550, 5),
    (-58_299_025, 8_388_607),
    (32_233_231, 8_388_607),
    (77_767_977, 0),
    (0, 0),
    (22_342_559, 41),
];
const STRINGS: [(&str, u32); 9] = [
    ("p967", 4_447_706),
    ("p55689", 4_447_706),
    ("p102273", 4_447_706),
    ("p33", 6_683_259),
    ("p140727", 6_683_259),
    ("p36", 6_449_478),
    ("p134701", 6_449_478),
    ("a", 5_649_802),
    ("b", 4_661_439),
];
/// Enough further integer IDs for tiles and blocks.
const CROWD: std::ops::Range<i64> = 10..50;
/// A restarted log continues near here. The low 40 bits of its index are about to wrap around.
const RESTART: u64 = (1_637 << 40) - 3;
/// The positions of the view's aggregates.
const LAST: usize = 0;
const ALL: [usize; 3] = [LAST, 1, 2];

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Id {
    Integer(i64),
    String(&'static str),
}

/// Times are in seconds. Each version has its own amount.
#[derive(Debug, Clone, Copy)]
struct Version {
    time: i64,
    created: i64,
    is_deletion: bool,
}

#[derive(Debug, Clone)]
struct Payment {
    id: Id,
    rank: u32,
    /// In the order in which the stream received them. Created times do not decrease.
    versions: Vec<Version>,
}

/// How many versions of each payment have been delivered.
type Delivered = BTreeMap<usize, usize>;

#[derive(Debug, Clone)]
enum Step {
    /// Payments, each with a number of versions, in one log entry.
    Deliver(Vec<(usize, usize)>),
    /// The log continues this much later, and at least at [`RESTART`].
    Restart(u64),
}

/// The current row's amount, and the [`flattened`] values of the aggregates.
type Features = (Value, Vec<Value>);

/// One card in a derived view.
struct Card {
    payments: Vec<Payment>,
    delivered: Delivered,
    view: InstalledView,
    group: TestGroup,
    version: ClusterVersion,
}

impl Id {
    fn value(&self) -> Value {
        match self {
            Self::Integer(number) => Value::Int64(*number),
            Self::String(text) => Value::String((*text).to_owned()),
        }
    }
}

fn at(seconds: i64) -> Timestamp {
    START.plus_micros(seconds * SECOND - HOUR)
}

fn amount(payment: usize, version: usize) -> Value {
    Value::Float64((10 * payment + version) as f64)
}

fn key() -> EntityKey {
    EntityKey::text("c1")
}

fn view(id_type: DataType) -> InstalledView {
    let mut columns = samples::payments().columns;
    columns.truncate(2);
    columns[1].name = "id".to_owned();
    columns[1].data_type = id_type;
    columns[1].nullable = false;
    columns[1].rules.clear();
    let aggregate = |function| samples::aggregate("amount", function, 30 * DAY);
    let list = Aggregate {
        count: 64,
        ..aggregate(Function::LastN)
    };
    let definition = FeatureView {
        columns,
        event_key: vec!["id".to_owned()],
        stream: Some("stream".to_owned()),
        aggregates: vec![aggregate(Function::Last), aggregate(Function::First), list],
        ..samples::payments()
    };
    InstalledView {
        derived_in: Some(1),
        ..samples::installed(definition, 1)
    }
}

/// Before each created time but the first, and after all of them.
fn read_times() -> [ReadTime; 4] {
    [2, 3, 4, 100].map(|seconds| ReadTime::Before(at(seconds)))
}

impl Card {
    fn new(payments: Vec<Payment>, version: ClusterVersion) -> Self {
        let view = view(payments[0].id.value().data_type().unwrap());
        Self {
            group: TestGroup::at_version(version, [Command::InstallSchema(view.clone())]),
            delivered: Delivered::new(),
            payments,
            view,
            version,
        }
    }

    fn execute(&mut self, command: StreamCommand) -> CommandOutput {
        let request = Request {
            id: RequestId::Unique(self.group.index.into(), 1),
            version: self.version,
            ..TestGroup::default().request(Command::Stream(command))
        };
        self.group.apply(&request).outcome.unwrap()
    }

    fn step(&mut self, step: &Step) {
        match step {
            Step::Restart(distance) => self.group.index = self.group.index.max(RESTART) + distance,
            Step::Deliver(payments) => self.deliver(payments),
        }
    }

    fn deliver(&mut self, payments: &[(usize, usize)]) {
        let mut rows = Vec::new();
        let mut deleted = BTreeSet::new();
        let mut states = Vec::new();
        let mut seen = BTreeSet::new();
        for &(number, count) in payments {
            let number = number % self.payments.len();
            if !seen.insert(number) {
                continue;
            }
            let payment = &self.payments[number];
            let versions = &payment.versions[..count.min(payment.versions.len())];
            for (position, version) in versions.iter().enumerate() {
                if versions
                    .get(position + 1)
                    .is_some_and(|next| next.created == version.created)
                {
                    continue;
                }
                if version.is_deletion {
                    deleted.insert(rows.len() as u32);
                }
                rows.push(IncomingRow {
                    key: vec![Value::String("c1".to_owned())],
                    event_time: at(version.time),
                    created_time: at(version.created),
                    values: vec![amount(number, position), payment.id.value()],
                });
                states.push(LogTime {
                    time: START,
                    index: versions.len() as u64,
                });
            }
            let known = self.delivered.entry(number).or_default();
            *known = versions.len().max(*known);
        }
        self.execute(StreamCommand::Derive(Box::new(DerivedRows {
            view: VIEW,
            schema_version: 1,
            catalog: LogTime::default(),
            rows: PackedRows::new(&rows, &[]).unwrap(),
            deleted,
            states,
            deletions: None,
        })));
    }

    /// Repairs these payments in one entry, and returns the number of changed events.
    fn repair(&mut self, payments: impl Iterator<Item = usize>) -> u64 {
        let id = |number: usize| EntityKey(vec![self.payments[number].id.value().key_part().unwrap()]);
        let events = payments.map(|number| (key(), id(number))).collect();
        match self.execute(StreamCommand::RepairOrder(VIEW, events)) {
            CommandOutput::Number(changed) => changed,
            other => panic!("{other:?}"),
        }
    }

    /// Sorts the versions that the stream had at the read time.
    fn expected(&self, read_time: ReadTime) -> Features {
        let mut rows = Vec::new();
        for (&number, &count) in &self.delivered {
            let payment = &self.payments[number];
            let known = payment.versions[..count]
                .iter()
                .rposition(|it| at(it.created) < read_time.at());
            if let Some(position) = known.filter(|it| !payment.versions[*it].is_deletion) {
                let version = payment.versions[position];
                let order = (version.time, version.created, payment.rank, &payment.id);
                rows.push((order, amount(number, position)));
            }
        }
        rows.sort_by(|one, other| other.0.cmp(&one.0));
        let amounts: Vec<Value> = rows.into_iter().map(|(_, amount)| amount).collect();
        let last = amounts.first().cloned().unwrap_or(Value::Null);
        let first = amounts.last().cloned().unwrap_or(Value::Null);
        (last.clone(), [last, first].into_iter().chain(amounts).collect())
    }

    fn all_expected(&self) -> Vec<Features> {
        read_times().map(|it| self.expected(it)).into()
    }

    /// Reads at each of [`read_times`], and asserts that the kernels agree.
    fn read(&self, through: Option<u64>) -> Vec<Features> {
        let read = |read_time| {
            let as_of = AsOf { read_time, through };
            let row = latest_row(&self.group.map, &key(), &self.view, as_of).unwrap();
            let values = aggregates(&self.group.map, &self.view, &key(), as_of, &ALL).unwrap();
            (amount_of(row.as_ref()), flattened(&values))
        };
        let features: Vec<Features> = read_times().map(read).into();
        assert_eq!(read(ReadTime::Now(at(100))), features[3]);
        // These kernels decline a read from before a replacement.
        for first in 0..features.len() - 1 {
            if let Some(swept) = self.sweep(&read_times()[first..], through) {
                assert_eq!(swept, features[first..]);
            }
            if let Some(last) = self.columnar(&read_times()[first..], through) {
                let expected = features[first..]
                    .iter()
                    .map(|(row, values)| (row.clone(), values[LAST].as_number()));
                assert_eq!(last, expected.collect::<Vec<_>>());
            }
        }
        features
    }

    fn sweep(&self, read_times: &[ReadTime], through: Option<u64>) -> Option<Vec<Features>> {
        let plan = WindowPlan::new(&self.group.map, &self.view, &ALL, &[0]).unwrap();
        let mut features = Vec::new();
        let sweep = Sweep::read(&self.group.map, &key(), &plan, read_times, through);
        let visited = sweep.unwrap()?.visit(&mut |_, row, values| {
            features.push((amount_of(row), flattened(values)));
            Ok(())
        });
        visited.unwrap();
        Some(features)
    }

    /// The current row's amount, and [`LAST`].
    fn columnar(&self, read_times: &[ReadTime], through: Option<u64>) -> Option<Vec<(Value, Option<f64>)>> {
        let plan = WindowPlan::new(&self.group.map, &self.view, &[LAST], &[0]).unwrap();
        let mut reader = ColumnarReader::new(&self.group.map, &plan, through, 0)
            .unwrap()
            .unwrap();
        let mut rows = Vec::new();
        let is_read = reader.read(
            &key(),
            read_times.iter().copied(),
            Some(&mut |reads, row| {
                rows.extend(std::iter::repeat_n(amount_of(row), reads.len()));
                Ok(())
            }),
        );
        if !is_read.unwrap() {
            return None;
        }
        let columns = reader.finish();
        let last = columns[0].iter().map(|it| Some(*it).filter(|it| !it.is_nan()));
        Some(rows.into_iter().zip(last).collect())
    }

    /// Asserts that reads at earlier log positions still have their results.
    fn assert_rebuilds(&self, earlier: &[(u64, Vec<Features>)]) {
        for (index, features) in earlier {
            assert_eq!(&self.read(Some(*index)), features, "at log index {index}");
        }
        assert!(
            violations(&self.group.map).is_empty(),
            "{:?}",
            violations(&self.group.map)
        );
    }
}

fn amount_of(row: Option<&Row>) -> Value {
    row.map_or(Value::Null, |row| row.values[0].clone())
}

fn flattened(values: &[Value]) -> Vec<Value> {
    let elements = |value: &Value| match value {
        Value::List(list) => list.values().collect(),
        other => vec![other.clone()],
    };
    values.iter().flat_map(elements).collect()
}

fn ids(are_strings: bool) -> Vec<(Id, u32)> {
    if are_strings {
        return STRINGS.map(|(id, rank)| (Id::String(id), rank)).into();
    }
    let crowd = CROWD.map(|id| (id, id as u32));
    let all = INTEGERS.into_iter().chain(crowd);
    all.map(|(id, rank)| (Id::Integer(id), rank)).collect()
}

/// Payments with one version each, at these times.
fn simple(ids: Vec<(Id, u32)>, time: impl Fn(usize) -> i64) -> Vec<Payment> {
    let payment = |(number, (id, rank))| Payment {
        id,
        rank,
        versions: vec![Version {
            time: time(number),
            created: 1,
            is_deletion: false,
        }],
    };
    ids.into_iter().enumerate().map(payment).collect()
}

fn payments() -> impl Strategy<Value = Vec<Payment>> {
    let time = prop_oneof![4 => Just(0), 1 => -2..2_i64];
    let created = prop_oneof![3 => Just(1), 2 => 1..4_i64];
    let version =
        (time, created, prop::bool::weighted(0.15)).prop_map(|(time, created, is_deletion)| Version {
            time,
            created,
            is_deletion,
        });
    let histories = prop::collection::vec(prop::collection::vec(version, 1..4), ids(false).len());
    (any::<bool>(), histories).prop_map(|(are_strings, histories)| {
        let payment = |((id, rank), mut versions): ((Id, u32), Vec<Version>)| {
            versions.sort_by_key(|it| it.created);
            Payment { id, rank, versions }
        };
        ids(are_strings).into_iter().zip(histories).map(payment).collect()
    })
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let colliding = prop::collection::vec((0..INTEGERS.len(), 1..4_usize), 1..4);
    let crowd = Just((0..ids(false).len()).map(|it| (it, 1)).collect::<Vec<_>>()).prop_shuffle();
    let distance = prop_oneof![Just(0), 0..1_u64 << 44];
    let step = prop_oneof![
        10 => colliding.prop_map(Step::Deliver),
        1 => crowd.prop_map(Step::Deliver),
        3 => distance.prop_map(Step::Restart),
    ];
    prop::collection::vec(step, 1..14)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn order_depends_only_on_rank_and_id(payments in payments(), steps in steps()) {
        let mut card = Card::new(payments, ClusterVersion::V5);
        let mut earlier = Vec::new();
        for step in &steps {
            card.step(step);
            prop_assert_eq!(card.read(None), card.all_expected());
            earlier.push((card.group.index, card.all_expected()));
        }
        prop_assert_eq!(card.repair(0..card.payments.len()), 0);
        card.assert_rebuilds(&earlier);
    }

    #[test]
    fn repair_orders_the_rows_of_version_4_despite_concurrent_writes(
        payments in payments(),
        (before, during, after) in (steps(), steps(), steps()),
        page in 1..20_usize,
    ) {
        let mut card = Card::new(payments, ClusterVersion::V4);
        let mut earlier = Vec::new();
        for step in &before {
            card.step(step);
            earlier.push((card.group.index, card.read(None)));
        }
        card.version = ClusterVersion::V5;
        let all: Vec<usize> = (0..card.payments.len()).collect();
        let mut during = during.iter().take(3);
        for page in all.chunks(page) {
            during.next().into_iter().for_each(|step| card.step(step));
            card.repair(page.iter().copied());
        }
        prop_assert_eq!(card.read(None), card.all_expected());
        for step in &after {
            card.step(step);
            prop_assert_eq!(card.read(None), card.all_expected());
        }
        card.assert_rebuilds(&earlier);
    }
}

#[test]
fn every_kernel_reads_ties_from_before_and_after_a_restore() {
    let mut card = Card::new(simple(ids(false), |_| 0), ClusterVersion::V5);
    let crowd = INTEGERS.len()..card.payments.len();
    let mut earlier = Vec::new();
    for remainder in 0..3 {
        let part: Vec<_> = crowd
            .clone()
            .filter(|it| it % 3 == remainder)
            .map(|it| (it, 1))
            .collect();
        card.deliver(&part);
        earlier.push((card.group.index, card.all_expected()));
        card.step(&Step::Restart((1 << 41) - 9));
    }
    card.deliver(&[(6, 1)]);
    for (index, _) in &earlier {
        assert!(card.sweep(&read_times(), Some(*index)).is_some());
        assert!(card.columnar(&read_times(), Some(*index)).is_some());
    }
    card.assert_rebuilds(&earlier);
    // Without collisions, no row is stored twice.
    assert_eq!(card.group.get(&Key::Replacement(key(), VIEW)), None);
}

#[test]
fn version_4_orders_by_arrival_after_a_restore_and_the_repair_changes_only_tied_events() {
    // Only the first three payments are simultaneous, and the others are earlier.
    let ids = ids(false).split_off(INTEGERS.len());
    let time = |number: usize| if number < 3 { 0 } else { -(number as i64) };
    let mut card = Card::new(simple(ids, time), ClusterVersion::V4);
    card.step(&Step::Restart(0));
    for number in (0..10).rev() {
        card.deliver(&[(number, 1)]);
    }
    assert_eq!(card.read(None)[3].0, amount(0, 0));
    assert!(
        card.group
            .history()
            .iter()
            .all(|(_, row)| row.log_index <= card.group.index)
    );
    card.version = ClusterVersion::V5;
    assert_eq!(card.repair(0..10), 3);
    assert_eq!(card.read(None)[3].0, amount(2, 0));
    assert_eq!(card.repair(0..10), 0);
}
