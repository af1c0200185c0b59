//! Entries that combine the requests of several partitions or deployments.

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::invariants::violations;
use covey_state::machine::combined::Combined;
use covey_state::machine::output::CommandOutput;
use covey_state::monitoring::prediction_log::LogCommand;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::dead_letter::{Provenance, SourcePositions, SourceUnit, TracedPush};
use covey_state::rows::marks::RowMarks;
use covey_state::{Command, Key, Record, Rejection, Request, RequestId, Value};

use crate::suite::world::{TestGroup, is_envelope};
use crate::suite::{prediction_log, samples};

type Member = (RequestId, Command);

fn group() -> TestGroup {
    TestGroup::after([Command::InstallSchema(samples::installed(samples::payments(), 1))])
}

/// Every third of 600 payments of five cards. Many have the same time as one of another partition.
fn payments(partition: i64) -> Vec<IncomingRow> {
    let payment = |n: i64| samples::payment(&format!("c{}", n / 3 % 5), n / 2 - 400, n as f64 / 4.0);
    (partition..600).step_by(3).map(payment).collect()
}

fn provenance(partition: i64, rows: usize) -> Provenance {
    Provenance::Source(SourcePositions {
        unit: SourceUnit {
            source: "pay".to_owned(),
            source_id: 1,
            name: partition.to_string(),
            file_version: None,
        },
        positions: (0..rows as u64).collect(),
        raw: BTreeMap::new(),
        keyless: Vec::new(),
    })
}

/// A partition's first batch.
pub(crate) fn batch(partition: i64, rows: &[IncomingRow]) -> Member {
    let push = ColumnarPush {
        view: samples::VIEW,
        schema_version: 1,
        rows: PackedRows::new(rows, &[]).unwrap(),
        faults: BTreeMap::new(),
        deleted: BTreeSet::new(),
        omitted: BTreeSet::new(),
        partial: false,
        marks: RowMarks::default(),
        provenance: Some(provenance(partition, rows.len())),
    };
    let id = RequestId::Producer(format!("source/pay/1/{partition}"), 1, 0);
    (id, Command::PushColumns(Box::new(push)))
}

fn batches() -> Vec<Member> {
    (0..3).map(|it| batch(it, &payments(it))).collect()
}

/// A deployment's logged predictions.
pub(crate) fn flush(deployment: &str, number: u128) -> Member {
    let Command::Log(LogCommand::Append(mut batch)) = prediction_log::append(1 << 50, 0..5) else {
        unreachable!("it is an append");
    };
    deployment.clone_into(&mut batch.deployment);
    (
        RequestId::Unique(number, 9),
        Command::Log(LogCommand::Append(batch)),
    )
}

pub(crate) fn combine(members: &[Member]) -> Command {
    let mut members = members
        .iter()
        .map(|(id, command)| Combined::of(id, command).unwrap());
    let mut combined = members.next().unwrap();
    members.for_each(|member| combined.absorb(member).unwrap());
    Command::Combine(combined)
}

fn send_alone(group: &mut TestGroup, (id, command): &Member) -> Result<CommandOutput, Rejection> {
    let request = Request {
        id: id.clone(),
        ..group.request(command.clone())
    };
    group.apply(&request).outcome
}

/// The stored rows in order, without their log positions.
fn contents(group: &TestGroup) -> Vec<String> {
    let rows = group.history().into_iter();
    rows.map(|(entity, row)| format!("{entity:?} {:?} {:?}", row.event_time, row.values))
        .collect()
}

fn records(group: &TestGroup) -> Vec<(Key, Record)> {
    let entries = group.map.entries().filter(|(key, _)| !is_envelope(key));
    entries
        .map(|(key, record)| (key.clone(), record.clone()))
        .collect()
}

#[test]
fn merged_batches_store_the_rows_of_separate_ones_and_a_retry_stores_nothing() {
    let mut separate = group();
    let responses = batches()
        .into_iter()
        .map(|it| send_alone(&mut separate, &it).unwrap());
    let responses: Vec<_> = responses.collect();
    let mut merged = group();
    let found = merged.execute(combine(&batches()));
    assert_eq!(found, Ok(CommandOutput::Combined(responses.clone())));
    assert_eq!(contents(&merged).len(), 600);
    assert_eq!(contents(&merged), contents(&separate));
    assert!(violations(&merged.map).is_empty());

    let before = records(&merged);
    for (member, response) in batches().iter().zip(responses) {
        assert_eq!(send_alone(&mut merged, member), Ok(response));
    }
    assert!(merged.rejection(combine(&batches())).contains("is not new"));
    assert_eq!(records(&merged), before);
}

#[test]
fn an_entry_with_a_repeated_or_invalid_batch_stores_none_and_leaves_the_others_new() {
    let mut invalid = payments(1);
    invalid[7].values[0] = Value::Bool(true);
    let mut group = group();
    let members = batches();
    send_alone(&mut group, &members[0]).unwrap();
    assert!(group.rejection(combine(&members)).contains("is not new"));
    let with_invalid = [members[2].clone(), batch(1, &invalid)];
    assert!(
        group
            .rejection(combine(&with_invalid))
            .contains("a row is invalid")
    );
    for member in &with_invalid {
        send_alone(&mut group, member).unwrap();
    }
    assert_eq!(contents(&group).len(), 599);
}

#[test]
fn a_source_stores_the_same_rows_and_dead_letters_by_column_as_by_row() {
    let mut rows = payments(0);
    rows[7].values[0] = Value::Bool(true);
    for rows in [rows, payments(0)] {
        let (_, by_column) = batch(0, &rows);
        let by_row = Command::PushTraced(Box::new(TracedPush {
            view: samples::VIEW,
            schema_version: 1,
            provenance: provenance(0, rows.len()),
            rows,
            faults: BTreeMap::new(),
            copies: Vec::new(),
            deleted: BTreeSet::new(),
            omitted: BTreeSet::new(),
            partial: false,
            marks: RowMarks::default(),
        }));
        let [by_column, by_row] = [by_column, by_row].map(|command| {
            let mut group = group();
            (group.execute(command).unwrap(), records(&group))
        });
        assert_eq!(by_column, by_row);
    }
}

#[test]
fn deployments_share_an_entry_unless_one_occurs_twice() {
    let members = [flush("fraud", 1), flush("churn", 2)];
    let mut group = TestGroup::default();
    group.execute(combine(&members)).unwrap();
    for deployment in ["fraud", "churn"] {
        let key = Key::Prediction(deployment.to_owned(), "q4".to_owned());
        assert!(group.get(&key).is_some(), "{deployment}");
    }
    assert!(violations(&group.map).is_empty());

    let [mut first, second] = [3, 4]
        .map(|it| flush("fraud", it))
        .map(|(id, command)| Combined::of(&id, &command).unwrap());
    let Err(Combined::Appends(second)) = first.absorb(second) else {
        panic!("a deployment must not occur twice");
    };
    if let Combined::Appends(batches) = &mut first {
        batches.extend(second);
    }
    assert!(group.rejection(Command::Combine(first)).contains("listed twice"));
}
