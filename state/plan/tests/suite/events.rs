//! Duplicated, corrected, moved and deleted events, checked against a reference model that lists all versions.

mod uploads;

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use covey_plan::invariants::violations;
use covey_state::catalog::window::{Aggregate, Function};
use covey_state::catalog::{Column, FeatureView};
use covey_state::entity::EntityKey;
use covey_state::machine::output::{CommandOutput, KnownEvents, RowWarning};
use covey_state::row::IncomingRow;
use covey_state::rows::marks::RowMarks;
use covey_state::rows::read::{AsOf, ReadTime, WindowPlan, Windows, latest_row};
use covey_state::time_span::{DAY, HOUR, MINUTE};
use covey_state::{Command, DataType, Timestamp, Value};

use crate::suite::samples;
use crate::suite::world::{START, TestGroup};

const FUNCTIONS: [Function; 8] = [
    Function::Count,
    Function::Sum,
    Function::Min,
    Function::Max,
    Function::Last,
    Function::Variance,
    Function::DistinctCount,
    Function::Quantile,
];

/// Payments that are identified by their id, with windows of each kind of hop, and one that begins within a tile.
fn view() -> FeatureView {
    let column = |name: &str, data_type| Column {
        name: name.to_owned(),
        data_type,
        nullable: false,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    };
    let windows = [
        (HOUR, None),
        (DAY, None),
        (20 * DAY, None),
        (2 * DAY, Some(MINUTE)),
    ];
    let aggregates = windows.into_iter().flat_map(|(window, step_micros)| {
        FUNCTIONS.map(|function| Aggregate {
            step_micros,
            quantile_permille: if function == Function::Quantile { 500 } else { 0 },
            ..samples::aggregate("amount", function, window)
        })
    });
    FeatureView {
        columns: vec![
            column("payment_id", DataType::Int64),
            column("amount", DataType::Int64),
        ],
        aggregates: aggregates.collect(),
        event_key: vec!["payment_id".to_owned()],
        ..samples::payments()
    }
}

#[derive(Debug, Clone)]
struct EventReport {
    payment: i64,
    /// Microseconds before the start.
    ago: i64,
    /// The delay from event time to created time, if the row has one.
    late: Option<i64>,
    amount: i64,
    deleted: bool,
}

fn event_report() -> impl Strategy<Value = EventReport> {
    let ago = prop::sample::select(vec![
        0,
        1,
        5 * MINUTE,
        6 * MINUTE,
        2 * HOUR,
        DAY,
        3 * DAY,
        15 * DAY,
    ]);
    let late = prop::option::of(prop::sample::select(vec![1, MINUTE, 3 * HOUR, 2 * DAY]));
    (0i64..4, ago, late, 1i64..4, prop::bool::weighted(0.2)).prop_map(
        |(payment, ago, late, amount, deleted)| EventReport {
            payment,
            ago,
            late,
            amount,
            deleted,
        },
    )
}

/// One version of an event in the model.
#[derive(Debug, Clone)]
struct Version {
    event_time: Timestamp,
    created_time: Timestamp,
    position: (u64, u32),
    amount: i64,
    deleted: bool,
}

/// The order of versions.
type Rank = (Timestamp, (u64, u32));

/// All versions by payment, in the order in which they arrived.
#[derive(Default)]
struct ReferenceModel(BTreeMap<i64, Vec<Version>>);

impl ReferenceModel {
    fn current(versions: &[Version]) -> Option<&Version> {
        versions
            .iter()
            .max_by_key(|version| (version.created_time, version.position))
    }

    /// Whether a deletion without a created time precedes a report that is already stored after a deletion.
    fn repeats_deletion(&self, report: &EventReport, later: &[EventReport]) -> bool {
        let mut versions = self.0.get(&report.payment).cloned().unwrap_or_default();
        versions.sort_by_key(|version| (version.created_time, version.position));
        let next = later
            .iter()
            .find(|it| (it.payment, it.late, it.deleted) == (report.payment, None, false));
        let is_reported = |version: &Version| {
            next.is_some_and(|it| it.amount == version.amount && row(it).event_time == version.event_time)
        };
        let mut recreated = versions.iter().skip_while(|version| !version.deleted);
        report.deleted && report.late.is_none() && recreated.any(|it| !it.deleted && is_reported(it))
    }

    /// `reached` is the version of the command's previous report without a created time.
    fn apply(
        &mut self,
        report: &EventReport,
        position: (u64, u32),
        reached: &mut Option<Rank>,
        is_repeat: bool,
    ) -> bool {
        let row = row(report);
        let versions = self.0.entry(report.payment).or_default();
        let equal = versions.iter().filter(|it| {
            it.deleted == report.deleted
                && (it.deleted || (it.event_time, it.amount) == (row.event_time, report.amount))
        });
        let mut ranks = equal.map(|it| (it.created_time, it.position));
        let known = if report.late.is_some() {
            ranks.any(|it| it.0 == row.created_time)
        } else {
            let found = ranks.filter(|it| Some(*it) >= *reached).min();
            let current = Self::current(versions);
            let is_new =
                report.deleted && reached.is_none() && !is_repeat && current.is_some_and(|it| !it.deleted);
            let created = current.map_or(row.created_time, |it| it.created_time.max(row.created_time));
            let has_several = versions.len() + usize::from(found.is_none()) > 1;
            let repeated = if is_new { None } else { found };
            *reached = has_several.then_some(repeated.unwrap_or((created, position)));
            repeated.is_some()
        };
        if known {
            return false;
        }
        let last = Self::current(versions).map_or(Timestamp::MIN, |last| last.created_time);
        versions.push(Version {
            event_time: row.event_time,
            created_time: match report.late {
                Some(_) => row.created_time,
                None => row.created_time.max(last),
            },
            position,
            amount: report.amount,
            deleted: report.deleted,
        });
        true
    }

    /// The versions that a read sees, the newest last.
    fn as_of(&self, at: Timestamp, through: Option<u64>) -> Vec<Version> {
        let mut visible: Vec<Version> = Vec::new();
        for versions in self.0.values() {
            let is_visible = |version: &&Version| {
                version.created_time < at && through.is_none_or(|through| version.position.0 <= through)
            };
            let known: Vec<Version> = versions.iter().filter(is_visible).cloned().collect();
            visible.extend(
                Self::current(&known)
                    .filter(|version| !version.deleted && version.event_time < at)
                    .cloned(),
            );
        }
        visible.sort_by_key(|version| (version.event_time, version.created_time, version.position));
        visible
    }
}

fn row(report: &EventReport) -> IncomingRow {
    let event_time = START.plus_micros(-report.ago);
    IncomingRow {
        key: vec![Value::String("c1".to_owned())],
        event_time,
        created_time: event_time.plus_micros(report.late.unwrap_or(0)),
        values: vec![Value::Int64(report.payment), Value::Int64(report.amount)],
    }
}

fn expected(visible: &[Version], function: Function, tail: Timestamp) -> Value {
    let inside = visible.iter().filter(|version| version.event_time >= tail);
    let amounts: Vec<f64> = inside.clone().map(|version| version.amount as f64).collect();
    let number = |number: Option<f64>| number.map_or(Value::Null, Value::Float64);
    match function {
        Function::Count => Value::Int64(amounts.len() as i64),
        Function::Sum => Value::Float64(amounts.iter().sum()),
        Function::Min => number(amounts.iter().copied().reduce(f64::min)),
        Function::Max => number(amounts.iter().copied().reduce(f64::max)),
        Function::Last => number(amounts.last().copied()),
        Function::Variance => {
            let count = amounts.len() as f64;
            let (sum, squares) = amounts.iter().fold((0.0, 0.0), |(sum, squares), amount| {
                (sum + amount, squares + amount * amount)
            });
            number((count > 1.0).then(|| (count * squares - sum * sum) / (count * (count - 1.0))))
        }
        Function::DistinctCount => {
            let amounts = inside.map(|version| version.amount);
            Value::Int64(amounts.collect::<BTreeSet<i64>>().len() as i64)
        }
        Function::Quantile => {
            let mut sorted = amounts;
            sorted.sort_by(f64::total_cmp);
            let position = sorted.len().div_ceil(2).checked_sub(1);
            number(position.map(|position| sorted[position]))
        }
        _ => unreachable!("the view has no such window"),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn each_event_counts_once_in_the_version_known_at_read_time(
        tellings in prop::collection::vec(event_report(), 1..25),
        per_command in 1usize..6,
        reads in prop::collection::vec((0i64..4 * DAY, prop::option::of(0u64..12)), 1..20),
    ) {
        let installed = samples::installed(
            FeatureView { future_tolerance_micros: 10 * DAY, ..view() },
            1,
        );
        let mut world = TestGroup::after([Command::InstallSchema(installed.clone())]);
        let mut account = ReferenceModel::default();
        for part in tellings.chunks(per_command) {
            let index = world.index + 1;
            let rows: Vec<IncomingRow> = part.iter().map(row).collect();
            let mut present = 0;
            let mut superseded = BTreeMap::new();
            let mut reached: BTreeMap<i64, Option<Rank>> = BTreeMap::new();
            let repeats: Vec<bool> = part.iter().enumerate().map(|(at, it)| account.repeats_deletion(it, &part[at..])).collect();
            for ((ordinal, is_repeat), (telling, row)) in (0..).zip(&repeats).zip(part.iter().zip(&rows)) {
                let is_known = !account.apply(telling, (index, ordinal), reached.entry(telling.payment).or_default(), *is_repeat);
                present += u32::from(is_known);
                let current = ReferenceModel::current(&account.0[&telling.payment]).unwrap();
                let is_current = current.deleted == telling.deleted && (current.deleted || (current.event_time, current.amount) == (row.event_time, telling.amount));
                let is_superseded = is_known && !is_current && telling.late.is_none();
                superseded.insert(telling.payment, is_superseded.then_some(ordinal));
            }
            let deleted = (0..).zip(part).filter(|(_, telling)| telling.deleted);
            let command = Command::PushRows {
                view: samples::VIEW,
                schema_version: 1,
                rows,
                faults: BTreeMap::new(),
                copies: Vec::new(),
                deleted: deleted.map(|(ordinal, _)| ordinal).collect::<BTreeSet<u32>>(),
                omitted: BTreeSet::new(),
                partial: false,
                marks: RowMarks::default(),
            };
            let accepted = u32::try_from(part.len()).unwrap_or(0) - present;
            let superseded: Vec<u32> = superseded.into_values().flatten().collect();
            let count = u32::try_from(superseded.len()).unwrap();
            let warnings = superseded.into_iter().min().map(|first| (RowWarning::Superseded, (count, first))).into_iter().collect();
            prop_assert_eq!(world.execute(command), Ok(CommandOutput::Rows { accepted, refused: Vec::new(), present, warnings, known: KnownEvents::default() }));
            let violations = violations(&world.map);
            prop_assert!(violations.is_empty(), "{:?}", violations);
        }
        let card = EntityKey::text("c1");
        let wanted: Vec<usize> = (0..installed.definition.aggregates.len()).collect();
        let plan = WindowPlan::new(&world.map, &installed, &wanted, &[]).expect("in-memory reads cannot fail");
        // Each reader is reused across read times.
        let mut readers: BTreeMap<Option<u64>, Windows<'_>> = BTreeMap::new();
        for (ahead, through) in reads {
            let at = START.plus_micros(ahead - 2 * DAY);
            let as_of = AsOf { read_time: ReadTime::Before(at), through };
            let counting = account.as_of(at, through);
            let found = latest_row(&world.map, &card, &installed, as_of).expect("in-memory reads cannot fail");
            let amount = found.map(|row| row.values[1].clone());
            prop_assert_eq!(amount, counting.last().map(|version| Value::Int64(version.amount)));
            let reader = readers.entry(through);
            let reader = reader.or_insert_with(|| Windows::new(&world.map, &card, &plan, through));
            let values = reader.at(&plan.cover(as_of.read_time)).expect("in-memory reads cannot fail");
            for (value, aggregate) in values.iter().zip(&installed.definition.aggregates) {
                let expected = expected(&counting, aggregate.function, aggregate.span(at).tail);
                prop_assert_eq!(value, &expected, "{} as of {:?}", aggregate.name(), as_of);
            }
        }
    }
}
