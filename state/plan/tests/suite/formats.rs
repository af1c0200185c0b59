//! One encoded value of each stored kind, as written by past releases. Every later release must read them.
//!
//! `tests/golden/formats.txt` has a line for each: what it is, its kind, its format, the bytes. A line is never changed. A
//! new kind gets its lines with `UPDATE_GOLDEN=1 cargo test --workspace formats`.

mod comparisons;
mod stored_streams;
mod version_4;
mod version_5;

use std::collections::BTreeMap;
use std::fmt::Debug;

use covey_state::catalog::transformation::{Expression, Function};
use covey_state::governance::audit::Definition;
use covey_state::machine::output::{decode_outcome, encode_outcome};
use covey_state::registry::tracking::TrackingCommand;
use covey_state::{ClusterVersion, Command, Record, Request, Value};
use proptest::strategy::{Strategy, ValueTree};
use proptest::test_runner::TestRunner;

use crate::suite::generated;
use crate::suite::world::TestGroup;

const FILE: &str = "tests/golden/formats.txt";

/// Maps (category, kind, format) to the encoded bytes.
type Lines = BTreeMap<[String; 3], String>;

/// The name of an enum's variant.
fn kind(value: &impl Debug) -> String {
    let text = format!("{value:?}");
    let name = text.split([' ', '(', '{']).next();
    crate::suite::golden::with_released_names(name.unwrap_or_default())
}

/// A command's name, including the subcommand for access and tracking commands.
fn command_kind(command: &Command) -> String {
    match command {
        Command::Access(change) => format!("Access.{}", kind(change)),
        Command::Track(TrackingCommand::ChangeRun(_, change)) => format!("Track.Run.{}", kind(change)),
        Command::Track(change) => format!("Track.{}", kind(change)),
        command => kind(command),
    }
}

/// One value of each kind, in every format.
fn current_encodings() -> Lines {
    let mut lines = Lines::new();
    let mut keep = |category: &str, kind: String, format: &str, bytes: Vec<u8>| {
        let key = [category, &kind, format].map(str::to_owned);
        lines.entry(key).or_insert_with(|| hex::encode(bytes));
    };
    let mut runner = TestRunner::deterministic();
    for _ in 0..400 {
        let log = generated::log(80)
            .new_tree(&mut runner)
            .expect("logs can be generated");
        let mut world = TestGroup::default();
        for request in &log.current() {
            let outcome = world.apply(request).outcome;
            for version in [ClusterVersion::V1, ClusterVersion::V2] {
                let request = Request {
                    version,
                    ..request.clone()
                };
                let outcome_kind = match &outcome {
                    Ok(answer) => kind(answer),
                    Err(rejection) => kind(rejection),
                };
                keep(
                    "entry",
                    command_kind(&request.command),
                    &version.to_string(),
                    request.encode(),
                );
                keep(
                    "outcome",
                    outcome_kind,
                    &version.to_string(),
                    encode_outcome(&outcome, version),
                );
            }
        }
        for (_, record) in world.map.entries() {
            let positional = postcard::to_stdvec(record).expect("records can be written");
            keep("record", kind(record), "positional", positional);
            keep(
                "record",
                kind(record),
                "numbered",
                minicbor::to_vec(record).expect("records can be encoded"),
            );
        }
    }
    lines.extend(version_4::encodings());
    lines.extend(version_5::encodings());
    lines
}

fn parse(text: &str) -> Lines {
    let line = |line: &str| {
        let [category, kind, format, bytes] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("`{line}` does not have four parts");
        };
        ([category, kind, format].map(str::to_owned), bytes.to_owned())
    };
    text.lines().map(line).collect()
}

/// Decodes and re-encodes a value.
fn reencode(category: &str, format: &str, bytes: &[u8]) -> Vec<u8> {
    match (category, format) {
        ("entry", _) => Request::decode(bytes)
            .expect("old entries stay readable")
            .encode(),
        ("outcome", version) => {
            let outcome = decode_outcome(bytes).expect("old outcomes stay readable");
            encode_outcome(
                &outcome,
                ClusterVersion::new(version.parse().expect("a version is a number")),
            )
        }
        ("record", "positional") => {
            let record: Record = postcard::from_bytes(bytes).expect("old records stay readable");
            postcard::to_stdvec(&record).expect("records can be encoded")
        }
        ("record", "numbered") => {
            let record: Record = minicbor::decode(bytes).expect("old records stay readable");
            minicbor::to_vec(&record).expect("records can be encoded")
        }
        ("definition", _) => {
            let definition: Definition = minicbor::decode(bytes).expect("old definitions stay readable");
            minicbor::to_vec(&definition).expect("definitions can be encoded")
        }
        other => panic!("{other:?} is not stored"),
    }
}

#[test]
fn bytes_from_past_releases_round_trip() {
    // Tests may use the file system and the environment; the state machine under test does not.
    #[allow(clippy::disallowed_methods)]
    let mut stored = parse(&std::fs::read_to_string(FILE).unwrap_or_default());
    let now = current_encodings();
    #[allow(clippy::disallowed_methods)]
    if std::env::var("UPDATE_GOLDEN").is_ok() {
        for (key, bytes) in &now {
            stored.entry(key.clone()).or_insert_with(|| bytes.clone());
        }
        let lines = stored
            .iter()
            .map(|(key, bytes)| format!("{} {bytes}\n", key.join(" ")));
        std::fs::write(FILE, lines.collect::<String>()).expect("the golden directory can be written");
    }
    for ([category, kind, format], written) in &stored {
        let bytes = hex::decode(written).expect("bytes are in hexadecimal digits");
        let reencoded = hex::encode(reencode(category, format, &bytes));
        assert_eq!(reencoded, *written, "{category} {kind}, format {format}");
    }
    // A round trip alone would not notice two fields or variants that swap their numbers.
    for (key, bytes) in version_4::encodings().into_iter().chain(version_5::encodings()) {
        assert_eq!(stored.get(&key), Some(&bytes), "{key:?}");
    }
    let missing: Vec<_> = now.keys().filter(|key| !stored.contains_key(*key)).collect();
    assert!(missing.is_empty(), "no golden bytes for {missing:?}");
}

#[test]
fn a_stored_expression_keeps_its_meaning() {
    let ratio = [
        Expression::Feature("a".to_owned()),
        Expression::Constant(Value::Int64(2)),
    ];
    let called = [Function::Divide, Function::Hour, Function::CosineSimilarity];
    let arguments = [ratio.to_vec(), vec![Expression::Now], Vec::new()];
    let calls = called
        .into_iter()
        .zip(arguments)
        .map(|(function, arguments)| Expression::Call(function, arguments));
    let bytes = hex::decode("838203820382820181616182008182028102820382188581820280820382188980").unwrap();
    assert_eq!(
        minicbor::decode::<Vec<Expression>>(&bytes).unwrap(),
        calls.collect::<Vec<_>>()
    );
}
