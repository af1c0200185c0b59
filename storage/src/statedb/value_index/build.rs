//! Indexes the records from before a field was first searched. Each step stores its position, so a restart loses no work.

use std::ops::ControlFlow;

use covey_state::governance::erasure::index::IndexedField;
use rocksdb::WriteBatch;

use super::layout::{self, TABLE};
use super::{FIELDS_MAX, FieldState, Fields};
use crate::error::Error;
use crate::statedb::layout::{PREFIX_BYTES, group_prefix, parse_key};
use crate::statedb::view::GroupView;
use crate::statedb::{GroupState, family};

/// A step ends after this many records, or this many bytes of them. The group's writes wait for it.
const STEP_RECORDS: u64 = 2_048;
const STEP_BYTES: usize = 128 << 10;

/// The result of [`GroupState::build_index`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexProgress {
    /// New views have the fields.
    Complete,
    /// It has read this many records. Call it again.
    Advanced(u64),
    /// The group has no state here, or too many fields. Scan it instead.
    Unavailable,
}

impl GroupState {
    /// Takes the next step towards an index of these fields.
    pub fn build_index(&self, wanted: &[IndexedField]) -> Result<IndexProgress, Error> {
        let shared = &*self.shared;
        let group = self.id();
        let cached = shared.value_indexes.of(group);
        let mut cached = cached.lock();
        let view = self.read();
        // A split may still copy records into such a group.
        if view.applied()?.is_none() {
            return Ok(IndexProgress::Unavailable);
        }
        let mut fields = Fields::current(shared, group, &mut cached)?.clone();
        for field in wanted {
            if fields.find(field).is_none() {
                fields.0.push(FieldState {
                    field: field.clone(),
                    next: Some(vec![layout::kinds(field)[0].1]),
                });
            }
        }
        if fields.0.len() > FIELDS_MAX {
            return Ok(IndexProgress::Unavailable);
        }
        let Some(from) = wanted.iter().find_map(|it| fields.find(it)?.1.next.clone()) else {
            return Ok(IndexProgress::Complete);
        };
        let mut batch = WriteBatch::default();
        let records = step(&view, &mut fields, &from, &mut batch)?;
        fields.store(shared, group, &mut batch);
        let written = shared.db.write(batch);
        written.map_err(|source| shared.write_failed(source))?;
        *cached = Some(fields);
        Ok(IndexProgress::Advanced(records))
    }
}

/// Indexes the next records for all fields that continue at `from`, and returns their number.
fn step(view: &GroupView, fields: &mut Fields, from: &[u8], batch: &mut WriteBatch) -> Result<u64, Error> {
    let group = view.group();
    let is_due = |state: &FieldState| state.next.as_deref() == Some(from);
    let due: Vec<_> = fields.numbered().filter(|(_, it)| is_due(it)).collect();
    let kinds = layout::kinds(&due[0].1.field);
    let mut remaining = kinds.iter().skip_while(|(_, tag)| *tag != from[0]);
    let &(table, tag) = remaining.next().expect("a position is in a kind of its field");
    let mut next = remaining.next().map(|(_, tag)| vec![*tag]);
    let mut records = 0;
    let mut bytes = 0;
    let start = [&group_prefix(group), from].concat();
    let session = view.session().without_cache_fill();
    session.scan_stored(table, &start, |stored_key, value| {
        if stored_key[PREFIX_BYTES] != tag {
            return Ok(ControlFlow::Break(()));
        }
        if records == STEP_RECORDS || bytes >= STEP_BYTES {
            next = Some(stored_key[PREFIX_BYTES..].to_vec());
            return Ok(ControlFlow::Break(()));
        }
        records += 1;
        let key = parse_key(group, table, stored_key)?;
        if !due.iter().any(|(_, it)| it.field.covers(&key)) {
            return Ok(ControlFlow::Continue(()));
        }
        bytes += value.len();
        let record = view.decode(table, stored_key, value)?;
        let listed = layout::posting_value(&record);
        for (number, state) in due.iter().filter(|(_, it)| it.field.covers(&key)) {
            for term in state.field.terms(&key, &record) {
                let posting = layout::posting(group, *number, term, &key, stored_key);
                batch.put_cf(family(view.db(), TABLE), posting, &listed);
            }
        }
        Ok(ControlFlow::Continue(()))
    })?;
    for state in fields.0.iter_mut().filter(|it| is_due(it)) {
        state.next.clone_from(&next);
    }
    Ok(records)
}
