//! The keys of the index, which have a value only for a block. They follow the keys of all groups:
//!
//! `[group with its top bit set][1][field u16][bucket u64][term u32][the record's key]`
//!
//! The bucket is 0, except for cached responses. Those expire by bucket, and so do their keys here.

use std::ops::Range;

use covey_state::governance::erasure::index::{IndexedField, Term};
use covey_state::key::Table;
use covey_state::rows::history::HistoryEntry;
use covey_state::{GroupId, Key, Record, Timestamp};

use crate::error::DataLocation;
use crate::key::tag;
use crate::statedb::layout::{PREFIX_BYTES, group_prefix, table_name};

/// The table of the index. Its compaction filter removes the keys of expired and dropped rows.
pub(in crate::statedb) const TABLE: Table = Table::History;

/// Distinguishes the prefix of an index from that of its group.
const INDEX_BIT: u8 = 0x80;
const FIELDS: u8 = 0;
const POSTINGS: u8 = 1;

/// The length of a key up to its bucket, and up to the record's key.
pub(super) const FIELD_BYTES: usize = PREFIX_BYTES + 1 + size_of::<u16>();
pub(super) const TERM_BYTES: usize = FIELD_BYTES + size_of::<u64>() + size_of::<u32>();

/// A kind of record: its table, and the first byte of its keys.
pub(super) type Kind = (Table, u8);

/// The kinds of records that a field covers, in key order.
pub(super) const fn kinds(field: &IndexedField) -> &'static [Kind] {
    match field {
        IndexedField::Event(..) => &[(Table::Latest, tag::LATEST), (Table::History, tag::REPLACED)],
        IndexedField::EventHistory(..) => &[(Table::History, tag::HISTORY)],
        IndexedField::LoggedKeys | IndexedField::LoggedColumn(_) => &[(Table::Records, tag::SERVED)],
        IndexedField::Outcomes => &[(Table::Records, tag::OUTCOME)],
        IndexedField::Receipts => &[(Table::Records, tag::RESPONSE)],
        IndexedField::SuppressionChanges => &[(Table::Records, tag::SUPPRESSION)],
    }
}

fn prefix(group: GroupId, part: u8) -> Vec<u8> {
    let mut key = group_prefix(group);
    key[0] |= INDEX_BIT;
    key.push(part);
    key
}

/// All keys of a group's index.
pub(in crate::statedb) fn bounds(group: GroupId) -> Range<Vec<u8>> {
    prefix(group, FIELDS)..prefix(group, POSTINGS + 1)
}

pub(super) fn fields_key(group: GroupId) -> Vec<u8> {
    prefix(group, FIELDS)
}

pub(super) fn bucket_of(key: &Key) -> u64 {
    match key {
        Key::Response(start, _) => response_bucket(*start),
        _ => 0,
    }
}

/// The buckets have the order of their times.
pub(super) const fn response_bucket(start: Timestamp) -> u64 {
    start.micros().cast_unsigned() ^ (1 << 63)
}

pub(super) fn bucket_start(group: GroupId, field: u16, bucket: u64) -> Vec<u8> {
    let mut key = prefix(group, POSTINGS);
    key.extend_from_slice(&field.to_be_bytes());
    key.extend_from_slice(&bucket.to_be_bytes());
    key
}

pub(super) fn term_start(group: GroupId, field: u16, bucket: u64, term: Term) -> Vec<u8> {
    let mut key = bucket_start(group, field, bucket);
    key.extend_from_slice(&term.0.to_be_bytes());
    key
}

/// The key that lists a record under a term.
pub(super) fn posting(group: GroupId, field: u16, term: Term, key: &Key, stored_key: &[u8]) -> Vec<u8> {
    let mut posting = term_start(group, field, bucket_of(key), term);
    posting.extend_from_slice(&stored_key[PREFIX_BYTES..]);
    posting
}

/// The value of the keys that list a record. A block has the time of its newest row there, so that they expire together.
pub(super) fn posting_value(record: &Record) -> Vec<u8> {
    match HistoryEntry::of(record) {
        Ok(block @ HistoryEntry::Block(_)) => block.newest_time().micros().to_be_bytes().to_vec(),
        Ok(HistoryEntry::Row(_)) | Err(_) => Vec::new(),
    }
}

/// The time in a [`posting_value`], if it has one.
pub(in crate::statedb) fn newest_listed(value: &[u8]) -> Option<Timestamp> {
    let micros = i64::from_be_bytes(value.try_into().ok()?);
    Some(Timestamp::from_micros(micros))
}

/// The stored key of the record that a key of the index lists; `None` for any other key.
pub(in crate::statedb) fn indexed_key(posting: &[u8]) -> Option<Vec<u8>> {
    if posting.first()? & INDEX_BIT == 0 || posting.get(PREFIX_BYTES) != Some(&POSTINGS) {
        return None;
    }
    let mut key = [&posting[..PREFIX_BYTES], posting.get(TERM_BYTES..)?].concat();
    key[0] &= !INDEX_BIT;
    Some(key)
}

pub(super) fn locate(group: GroupId) -> DataLocation {
    DataLocation::State {
        group,
        table: table_name(TABLE),
        key: "value index".to_owned(),
    }
}
