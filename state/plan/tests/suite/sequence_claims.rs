//! A producer's sequence number belongs to the rows that first claim it.

use covey_state::machine::output::CommandOutput;
use covey_state::rows::sequence_claim::RowsDigest;
use covey_state::{Command, Request, RequestId, Value};

use crate::suite::world::TestGroup;

fn digest(columns: &[(&str, &[Value])]) -> RowsDigest {
    RowsDigest::new(b"shape", columns.iter().copied())
}

fn texts(values: [&str; 2]) -> [Value; 2] {
    values.map(|text| Value::String(text.to_owned()))
}

/// The digest of nulls, numbers and strings. Its stored sample pins the checksums.
pub(crate) fn every_kind() -> RowsDigest {
    digest(&[
        ("amount", &[Value::Null, Value::Float64(1.5)]),
        ("card", &texts(["a", "bc"])),
    ])
}

#[test]
fn every_claim_on_a_number_returns_the_first_one() {
    let mut group = TestGroup::default();
    let mut claim = |sequence, rows: &RowsDigest| {
        let request = Request {
            id: RequestId::Producer("till".to_owned(), sequence, 0),
            ..group.request(Command::ClaimSequence(rows.clone()))
        };
        match group.apply(&request).outcome {
            Ok(CommandOutput::SequenceClaim(claim)) => claim,
            other => panic!("{other:?} is not a claim"),
        }
    };
    let other = digest(&[("card", &texts(["x", "y"]))]);
    let first = claim(7, &every_kind());
    assert_eq!(first.rows, every_kind());
    assert_eq!(claim(7, &other), first);
    let next = claim(8, &other);
    assert_eq!(next.rows, other);
    assert!(next.at > first.at);
}

#[test]
fn rows_match_if_their_shape_and_their_common_columns_do() {
    let amounts = [Value::Null, Value::Float64(1.5)];
    let cards = texts(["a", "bc"]);
    let first = every_kind();
    assert!(first.matches(&digest(&[("card", &cards), ("amount", &amounts)])));
    let wider = digest(&[("card", &cards), ("amount", &amounts), ("shop", &cards)]);
    assert!(first.matches(&wider) && wider.matches(&first));

    let zero = [Value::Float64(0.0), Value::Float64(1.5)];
    for changed in [
        digest(&[("card", &cards), ("amount", &zero)]),
        digest(&[("card", &texts(["ab", "c"])), ("amount", &amounts)]),
        digest(&[("card", &texts(["bc", "a"])), ("amount", &amounts)]),
        RowsDigest::new(
            b"other",
            [("card", &cards[..]), ("amount", &amounts[..])].into_iter(),
        ),
    ] {
        assert!(!first.matches(&changed), "{changed:?}");
    }
}

#[test]
fn a_change_anywhere_in_a_long_column_is_found() {
    let values: Vec<Value> = (0..10_000).map(Value::Int64).collect();
    for row in [0, 5_000, 9_999] {
        let mut changed = values.clone();
        changed[row] = Value::Int64(-1);
        assert!(
            !digest(&[("id", &values)]).matches(&digest(&[("id", &changed)])),
            "row {row}"
        );
    }
}
