//! Seeded sequences of writes from every origin (`docs/internals/design/ingestion.md#write-decisions`).
//!
//! Regular sequences are checked against a reference model. Irregular ones also have combinations that no node sends, schema changes,
//! retention and erasures. The decisions of both kinds are pinned by a digest, because released logs must replay identically.

mod commands;
mod model;
mod sequence;

use covey_plan::invariants::violations;
use covey_state::machine::output::{CommandOutput, encode_outcome};
use covey_state::rows::read::{self, AsOf, KeptValues, ReadTime};
use covey_state::{Change, ClusterVersion, Decision, Digest, Record, Value};

use self::commands::Driver;
use self::model::{Features, Model, Response};
use self::sequence::{CARDS, Random, Sequence};

/// The digests of the sequences below, by released cluster version. They must never change.
const RELEASED_DIGESTS: [(ClusterVersion, &str); 4] = [
    (ClusterVersion::V1, "b7bbb16640fed60a435cffc7137e3a72"),
    (ClusterVersion::V2, "df199d38cc0a1e4dd880f77b70fc110b"),
    (ClusterVersion::V3, "89a5486de73a004d642ac4413354d05f"),
    (ClusterVersion::V4, "2fbb737d2db6bbb02cce7fef83d86f23"),
];

#[test]
fn responses_and_point_in_time_reads_equal_those_of_the_model() {
    for seed in 0..4_000 {
        let sequence = Sequence::regular(seed);
        let mut driver = Driver::new(&sequence, ClusterVersion::CURRENT);
        let mut model = Model::new(sequence.shape);
        let mut random = Random::new(!seed);
        for (number, step) in sequence.steps.iter().enumerate() {
            let decision = driver.apply(step);
            let expected = model.apply(step, driver.group.index);
            let so_far = &sequence.steps[..=number];
            assert_eq!(response(decision), expected, "seed {seed}: {so_far:#?}");
            for card in 0..CARDS {
                let at = random.read_time();
                let through = random.one_in(2).then(|| random.below(driver.group.index + 1));
                assert_eq!(
                    features(&driver, card, at, through),
                    model.read(card, at, through),
                    "seed {seed}, card {card} at {at} through {through:?}: {so_far:#?}"
                );
            }
        }
        assert_eq!(violations(&driver.group.map), [], "seed {seed}");
    }
}

#[test]
fn released_cluster_versions_decide_every_sequence_as_they_did() {
    let found = RELEASED_DIGESTS.map(|(version, _)| (version, digest(version)));
    let expected = RELEASED_DIGESTS.map(|(version, digest)| (version, digest.to_owned()));
    assert_eq!(found, expected);
}

/// The part of a response that the model predicts; `None` for a derivation, which reports nothing.
fn response(decision: Decision) -> Option<Response> {
    match decision.outcome.unwrap() {
        CommandOutput::Rows {
            accepted,
            refused,
            present,
            known,
            ..
        } => {
            let mut rejected: Vec<u32> = refused.iter().map(|row| row.ordinal).collect();
            rejected.sort_unstable();
            Some(Response {
                accepted,
                present,
                rejected,
                corrected: known.corrected,
                repeated: known.repeated,
                deferred: known.deferred,
            })
        }
        CommandOutput::Done => None,
        other => panic!("{other:?} is not the response to a write"),
    }
}

fn features(driver: &Driver, card: u64, at: i64, through: Option<u64>) -> Features {
    let state = &driver.group.map;
    let entity = commands::entity(card);
    let read_time = ReadTime::Before(commands::timestamp(at));
    let as_of = AsOf { read_time, through };
    let number = |value: &Value| value.as_number().map(|number| number as i64);
    let latest = read::latest_row(state, &entity, &driver.view, as_of).unwrap();
    let latest = latest.map(|row| {
        let mut kept = KeptValues::new(state, &driver.view, &[1, 2], through);
        let row = kept.complete(&entity, &row, read_time).unwrap();
        [number(row.value(1)), number(row.value(2))]
    });
    let windows = read::aggregates(state, &driver.view, &entity, as_of, &[0, 1]).unwrap();
    Features {
        latest,
        count: number(&windows[0]).unwrap(),
        sum: number(&windows[1]).unwrap(),
    }
}

/// The hash of all responses and changes of the pinned sequences, in their order.
fn digest(version: ClusterVersion) -> String {
    let regular = (0..500).map(Sequence::regular);
    let irregular = (0..1_500).map(Sequence::irregular);
    let mut digest = Digest::of(&[]);
    for sequence in regular.chain(irregular) {
        let mut driver = Driver::new(&sequence, version);
        let mut bytes = digest.as_bytes().to_vec();
        for step in &sequence.steps {
            let decision = driver.apply(step);
            bytes.extend(encode_outcome(&decision.outcome, version));
            for change in &decision.changes {
                bytes = encode_change(bytes, change);
            }
        }
        digest = Digest::of(&bytes);
    }
    hex::encode(&digest.as_bytes()[..16])
}

fn encode_change(mut bytes: Vec<u8>, change: &Change) -> Vec<u8> {
    use covey_storage::key::encode;
    match change {
        Change::Put(key, record) => {
            bytes.push(0);
            bytes = record.encode_numbered(encode(bytes, key));
            match record {
                // Only the storage engine's own row format has these fields.
                Record::Row(row) => postcard::to_extend(&(row.producer, &row.partial), bytes).unwrap(),
                _ => bytes,
            }
        }
        Change::Delete(key) => {
            bytes.push(1);
            encode(bytes, key)
        }
        Change::DeleteRange(start, end) => {
            bytes.push(2);
            encode(encode(bytes, start), end)
        }
    }
}
