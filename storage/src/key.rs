//! Order-preserving byte encoding of the replicated map's keys.
//!
//! `[variant u8]` and then the fields, each in the memcomparable form of [`memcomparable`]. Variant numbers are on disk
//! and never change; new variants get new numbers, in the order in which [`covey_state::Key`] declares them.

pub mod memcomparable;

mod decode;
mod encode;
mod ranges;

use covey_state::Timestamp;

pub use decode::decode;
pub use encode::encode;
pub(crate) use encode::{history_start, latest};
pub(crate) use ranges::{entity_ranges, small_record_ranges};

/// Extracts the timestamp from an encoded key that ends with one.
pub(crate) fn last_time(stored: &[u8]) -> Option<Timestamp> {
    let (_, last) = stored.split_last_chunk::<8>()?;
    memcomparable::Reader::new(last)
        .i64()
        .ok()
        .map(Timestamp::from_micros)
}

/// Tags for the variants of [`covey_state::Key`] and its field types.
pub(crate) mod tag {
    pub(super) const CLOCK: u8 = 0;
    pub(super) const REQUEST: u8 = 1;
    pub(super) const REQUEST_AGE: u8 = 2;
    pub(super) const PRODUCER_FLOOR: u8 = 3;
    pub(super) const CLUSTER: u8 = 4;
    pub(super) const NODE: u8 = 5;
    pub(super) const PLACEMENT: u8 = 6;
    pub(super) const ENTITY: u8 = 7;
    pub(super) const VIEW: u8 = 8;
    pub(super) const SERVICE: u8 = 9;
    pub(super) const DEPLOYMENT: u8 = 10;
    pub(super) const MONITOR: u8 = 11;
    pub(super) const PIPELINE: u8 = 12;
    pub(super) const NAMESPACE: u8 = 13;
    pub(super) const SCHEMA: u8 = 14;
    pub(super) const SCHEMA_HEAD: u8 = 15;
    pub(super) const DEAD_LETTER: u8 = 16;
    pub(super) const MODEL: u8 = 17;
    pub(super) const MODEL_VERSION: u8 = 18;
    pub(super) const ALIAS: u8 = 19;
    pub(super) const ALIAS_MOVE: u8 = 20;
    pub(super) const DATASET: u8 = 21;
    pub(super) const JOB: u8 = 22;
    pub(super) const DRIFT_WINDOW: u8 = 23;
    pub(super) const DRIFT_FLUSH: u8 = 24;
    pub(super) const DRIFT_REPORT: u8 = 25;
    pub(super) const ALERT: u8 = 26;
    pub(super) const PREDICTION: u8 = 27;
    pub(crate) const OUTCOME: u8 = 28;
    pub(super) const PIPELINE_RUN: u8 = 29;
    pub(crate) const LATEST: u8 = 30;
    pub(crate) const HISTORY: u8 = 31;
    pub(super) const TILE: u8 = 32;
    pub(super) const DRIFT_BOOK: u8 = 33;
    pub(super) const DRIFT_OPEN: u8 = 34;
    pub(super) const PREDICTION_AGE: u8 = 35;
    pub(super) const OPEN_JOB: u8 = 36;
    pub(super) const OPEN_RUN: u8 = 37;
    pub(super) const PLAIN: u8 = 38;
    pub(crate) const RESPONSE: u8 = 39;
    pub(super) const DUE: u8 = 40;
    pub(crate) const REPLACED: u8 = 50;
    pub(super) const EVENT: u8 = 51;
    pub(super) const REPLACEMENT: u8 = 52;
    pub(crate) const SERVED: u8 = 41;
    pub(super) const EARLY_LABEL: u8 = 42;
    pub(super) const ROLE: u8 = 43;
    pub(super) const ROLE_BINDING: u8 = 44;
    pub(super) const TOKEN: u8 = 45;
    pub(super) const ACCESS_SETTINGS: u8 = 46;
    pub(super) const AUDIT: u8 = 47;
    pub(super) const AUDIT_BOOK: u8 = 48;
    pub(super) const AUDIT_COUNT: u8 = 49;
    pub(super) const EXPERIMENT: u8 = 53;
    pub(super) const EXPERIMENT_NAME: u8 = 54;
    pub(super) const NEXT_EXPERIMENT: u8 = 55;
    pub(super) const RUN: u8 = 56;
    pub(super) const RUN_FILE: u8 = 57;
    pub(super) const RUN_POINT: u8 = 58;
    pub(super) const RUN_INDEX: u8 = 59;
    pub(super) const NOTES: u8 = 60;
    pub(super) const ALERT_RULE: u8 = 61;
    pub(super) const STORED_ROWS: u8 = 62;
    pub(super) const DERIVED: u8 = 63;
    pub(super) const SOURCE: u8 = 64;
    pub(super) const SOURCE_MARK: u8 = 65;
    pub(super) const RETIRED: u8 = 66;
    pub(super) const REVISION: u8 = 67;
    pub(super) const DELETED_VIEW: u8 = 68;
    pub(super) const BACKFILL: u8 = 69;
    pub(super) const LAST_NUMBER: u8 = 70;
    pub(super) const OMISSIONS: u8 = 71;
    pub(super) const DRIFT_SEGMENT: u8 = 72;
    pub(super) const PAIR_SET: u8 = 75;
    pub(super) const SCORE_PAIR: u8 = 76;
    pub(super) const LOG_CHANGES: u8 = 78;
    pub(super) const LETTER_COUNTS: u8 = 81;
    pub(super) const RECEIPT: u8 = 82;
    pub(super) const COLUMNAR: u8 = 83;
    pub(super) const SHARD: u8 = 130;
    pub(super) const SLOT_TABLE: u8 = 131;
    pub(super) const SUPPRESSION_LIST: u8 = 132;
    pub(crate) const SUPPRESSION: u8 = 133;
    pub(super) const PROJECT: u8 = 134;
    pub(super) const SHARE: u8 = 135;
    pub(super) const DELETED_PROJECT: u8 = 136;
    pub(super) const PROTECTED_ALIAS: u8 = 137;
    pub(super) const DELETED_VERSIONS: u8 = 138;
    pub(super) const USAGE: u8 = 139;
    pub(super) const OUTBOX: u8 = 140;
    pub(super) const CATALOG_FLOOR: u8 = 141;
    pub(super) const DERIVATION: u8 = 142;
    pub(super) const SKIPPED: u8 = 143;
    pub(super) const ERASURE: u8 = 144;

    pub(super) const REQUEST_UNIQUE: u8 = 0;
    pub(super) const REQUEST_PRODUCER: u8 = 1;

    pub(super) const PARTS_END: u8 = 0;
    pub(super) const PART_INT64: u8 = 1;
    pub(super) const PART_STRING: u8 = 2;

    pub(super) const DUE_RESPONSES: u8 = 0;
    pub(super) const DUE_EARLY_RESPONSES: u8 = 1;
    pub(super) const DUE_PRODUCER: u8 = 2;
    pub(super) const DUE_DEAD_LETTERS: u8 = 3;
    pub(super) const DUE_JOB: u8 = 4;
    pub(super) const DUE_PIPELINE_RUN: u8 = 5;
    pub(super) const DUE_SERVED: u8 = 6;
    pub(super) const DUE_EARLY_LABELS: u8 = 7;
    pub(super) const DUE_AUDIT_COUNTS: u8 = 8;
    pub(super) const DUE_AUDIT: u8 = 9;
    pub(super) const DUE_TOKEN: u8 = 10;
    pub(super) const DUE_EXPERIMENT: u8 = 11;
    pub(super) const DUE_RUN: u8 = 12;
    pub(super) const DUE_STORED_ROWS: u8 = 13;
    pub(super) const DUE_SCORE_PAIRS: u8 = 14;
    pub(super) const DUE_RECEIPTS: u8 = 23;

    pub(super) const PART_HEAD: u8 = 0;
    pub(super) const PART_PARAM: u8 = 1;
    pub(super) const PART_TAG: u8 = 2;
    pub(super) const PART_METRIC: u8 = 3;
    pub(super) const PART_DATASET: u8 = 4;
    pub(super) const PART_MODEL_INPUT: u8 = 5;
    pub(super) const PART_MODEL_OUTPUT: u8 = 6;

    pub(super) const KIND_RUN: u8 = 0;
    pub(super) const KIND_MODEL: u8 = 1;

    pub(super) const INDEXED_STARTED: u8 = 0;
    pub(super) const INDEXED_METRIC: u8 = 1;
    pub(super) const INDEXED_TEXT: u8 = 2;

    pub(super) const FIELD_PARAM: u8 = 0;
    pub(super) const FIELD_TAG: u8 = 1;
    pub(super) const FIELD_ATTRIBUTE: u8 = 2;
    pub(super) const FIELD_DATASET: u8 = 3;

    pub(super) const HOP_FIVE_MINUTES: u8 = 0;
    pub(super) const HOP_HOUR: u8 = 1;
    pub(super) const HOP_DAY: u8 = 2;
    pub(super) const HOP_FIFTEEN_SECONDS: u8 = 3;
    pub(super) const HOP_SECOND: u8 = 4;
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use covey_state::registry::tracking::{IndexValue, MetricValue, RunKind, RunPart, TextField};
    use covey_state::{Key, Timestamp};

    use super::{decode, encode};

    #[test]
    fn run_keys_preserve_order_and_round_trip() {
        let at = Timestamp::from_micros;
        let text = str::to_owned;
        let run = |part| Key::Run(text("r1"), part);
        let index = |indexed| Key::RunIndex(RunKind::Run, 3, indexed, text("r1"));
        let point = |metric, at, step, value| {
            Key::RunPoint(text("r1"), text(metric), (at, step, MetricValue::new(value)))
        };
        let sorted = [
            Key::Experiment(3),
            Key::ExperimentName(text("owls")),
            Key::NextExperiment,
            run(RunPart::Head),
            run(RunPart::Param(text("lr"))),
            run(RunPart::Tag(text("team"))),
            run(RunPart::Metric(text("auc"))),
            run(RunPart::Dataset(text("flights"), text("1"))),
            run(RunPart::ModelInput(text("m-1"))),
            run(RunPart::ModelOutput(text("m-1"))),
            Key::Run(text("r1\0"), RunPart::Head),
            Key::RunFile(text("r1"), text("model/a")),
            Key::first_point(text("r1")),
            point("auc", at(-5), 9, 0.5),
            point("auc", at(5), -9, 0.5),
            point("auc", at(5), 9, -0.5),
            point("auc", at(5), 9, f64::NAN),
            index(IndexValue::Started(Reverse(at(9)))),
            index(IndexValue::Started(Reverse(at(-9)))),
            index(IndexValue::Metric(text("auc"), MetricValue::new(-1.0))),
            index(IndexValue::Metric(text("auc"), MetricValue::new(0.0))),
            index(IndexValue::Text(TextField::Param, text("lr"), text("1"))),
            index(IndexValue::Text(TextField::Attribute, text("name"), text("1"))),
            Key::RunIndex(
                RunKind::Model,
                0,
                IndexValue::Started(Reverse(at(1))),
                text("m-1"),
            ),
            Key::Notes(text("fraud"), 2),
            Key::AlertRule(text("slow")),
            Key::Derived(text("ratio"), text("cards__amount")),
            Key::Source(text("lake")),
            Key::SourceMark(text("lake"), text("a.csv")),
            Key::SourceMark(text("lake\0"), text("")),
            Key::Retired(covey_state::ViewId::new(3)),
            Key::Revision("risk".to_owned(), 2),
            Key::DeletedView(covey_state::ViewId::new(3)),
            Key::Backfill(covey_state::ViewId::new(3)),
            Key::LastNumber("model/risk".to_owned()),
            Key::Omissions(covey_state::ViewId::new(3)),
            Key::LetterCounts(covey_state::ViewId::new(3)),
            Key::Receipt(Timestamp::from_micros(5), covey_state::Digest::of(b"letter")),
            Key::Columnar(covey_state::ViewId::new(3)),
            Key::Shard,
            Key::SlotTable,
            Key::SuppressionList,
            Key::Suppression(covey_state::Digest::of(b"entity")),
            Key::Project(text("risk")),
            Key::Share(text("risk.cards")),
            Key::DeletedProject(text("ads")),
            Key::ProtectedAlias(text("fraud"), text("champion")),
            Key::DeletedVersions(text("fraud")),
            Key::Usage(text("model/fraud")),
            Key::Outbox(covey_state::ViewId::new(3), 7),
            Key::CatalogFloor(covey_state::ViewId::new(3)),
            Key::Derivation(covey_state::ViewId::new(4), covey_state::ViewId::new(3)),
            Key::Skipped(17),
            Key::Erasure(text("e1")),
        ];
        assert!(sorted.is_sorted_by(|one, two| one < two));
        let stored = sorted.each_ref().map(|key| encode(Vec::new(), key));
        assert!(stored.is_sorted_by(|one, two| one < two));
        assert_eq!(stored.map(|bytes| decode(&bytes).unwrap()), sorted);
    }
}
