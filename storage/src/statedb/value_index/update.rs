//! The changes of the index that follow from a batch, whichever commands have staged it.

use std::collections::BTreeSet;
use std::ops::{ControlFlow, Range};

use covey_state::key::Table;
use covey_state::{Key, RequestId};
use rocksdb::WriteBatch;

use super::Fields;
use super::layout::{self, Kind, TABLE, TERM_BYTES};
use crate::error::Error;
use crate::key::tag;
use crate::statedb::family;
use crate::statedb::layout::{PREFIX_BYTES, group_prefix, parse_key};
use crate::statedb::view::GroupView;

/// The keys of the index that a batch adds and removes.
pub(in crate::statedb) struct Update<'a> {
    fields: &'a Fields,
    /// The group before the batch.
    base: &'a GroupView,
    kinds: BTreeSet<Kind>,
    /// With their values.
    added: Vec<(Vec<u8>, Vec<u8>)>,
    removed: Vec<Vec<u8>>,
    expired: Vec<Range<Vec<u8>>>,
}

impl<'a> Update<'a> {
    /// Returns `None` if nothing is indexed.
    pub(in crate::statedb) fn new(fields: &'a Fields, base: &'a GroupView) -> Option<Self> {
        if fields.0.is_empty() {
            return None;
        }
        let kinds = fields.0.iter().flat_map(|it| layout::kinds(&it.field));
        Some(Self {
            fields,
            base,
            kinds: kinds.copied().collect(),
            added: Vec::new(),
            removed: Vec::new(),
            expired: Vec::new(),
        })
    }

    /// Replaces the records under these stored keys. `None` deletes one.
    pub(in crate::statedb) fn replace<'k>(
        &mut self,
        changes: impl Iterator<Item = (&'k (Table, Vec<u8>), Option<&'k [u8]>)>,
    ) -> Result<(), Error> {
        let mut table_keys = Vec::new();
        let mut covered = Vec::new();
        for (table_key, value) in changes {
            let (table, stored_key) = table_key;
            if !self.kinds.contains(&(*table, stored_key[PREFIX_BYTES])) {
                continue;
            }
            let key = parse_key(self.base.group(), *table, stored_key)?;
            if self.fields.0.iter().any(|it| it.field.covers(&key)) {
                table_keys.push(table_key);
                covered.push((key, value));
            }
        }
        let previous = self.base.read_many_stored(&table_keys)?;
        for (((_, stored_key), (key, value)), previous) in table_keys.into_iter().zip(covered).zip(previous) {
            if let Some(previous) = previous {
                self.removed.extend(self.postings(&key, stored_key, &previous)?.0);
            }
            if let Some(value) = value {
                let (postings, listed) = self.postings(&key, stored_key, value)?;
                self.added
                    .extend(postings.into_iter().map(|it| (it, listed.clone())));
            }
        }
        Ok(())
    }

    /// Deletes the records in a range of stored keys.
    pub(in crate::statedb) fn clear(&mut self, table: Table, range: Range<&[u8]>) -> Result<(), Error> {
        let group = self.base.group();
        let kinds: Vec<Kind> = self.kinds.iter().copied().filter(|it| it.0 == table).collect();
        for (_, tag) in kinds {
            let first_of = |tag: u8| [group_prefix(group).as_slice(), &[tag]].concat();
            let start = first_of(tag).max(range.start.to_vec());
            let end = first_of(tag + 1).min(range.end.to_vec());
            if start >= end || tag == tag::RESPONSE && self.expire_buckets(&start, &end) {
                continue;
            }
            let mut removed = Vec::new();
            self.base.scan_stored(table, &start, |stored_key, value| {
                if stored_key >= end.as_slice() {
                    return Ok(ControlFlow::Break(()));
                }
                let key = parse_key(group, table, stored_key)?;
                removed.extend(self.postings(&key, stored_key, value)?.0);
                Ok(ControlFlow::Continue(()))
            })?;
            self.removed.append(&mut removed);
        }
        Ok(())
    }

    /// Removes whole buckets of responses without reading them. Returns false if the range is another one.
    fn expire_buckets(&mut self, start: &[u8], end: &[u8]) -> bool {
        let group = self.base.group();
        let bucket_at = |stored_key| match parse_key(group, Table::Records, stored_key) {
            Ok(key @ Key::Response(_, RequestId::Unique(0, 0))) => Some(key),
            _ => None,
        };
        let Some((first, after)) = bucket_at(start).zip(bucket_at(end)) else {
            return false;
        };
        for (number, _) in self.fields.numbered().filter(|(_, it)| it.field.covers(&first)) {
            let start_of = |key| layout::bucket_start(group, number, layout::bucket_of(key));
            self.expired.push(start_of(&first)..start_of(&after));
        }
        true
    }

    /// The keys that list a record, and their value.
    fn postings(&self, key: &Key, stored_key: &[u8], value: &[u8]) -> Result<(Vec<Vec<u8>>, Vec<u8>), Error> {
        let mut postings = Vec::new();
        let record = self.base.decode(key.table(), stored_key, value)?;
        for (number, state) in self.fields.numbered().filter(|(_, it)| it.field.covers(key)) {
            for term in state.field.terms(key, &record) {
                postings.push(layout::posting(self.base.group(), number, term, key, stored_key));
            }
        }
        Ok((postings, layout::posting_value(&record)))
    }

    /// The beginnings of the removed keys, up to their terms. A purge rewrites all keys that have one, so also those removed earlier.
    pub(in crate::statedb) fn removed_terms(&self) -> BTreeSet<Vec<u8>> {
        let kept: BTreeSet<&Vec<u8>> = self.added.iter().map(|(key, _)| key).collect();
        let removed = self.removed.iter().filter(|it| !kept.contains(it));
        removed.map(|it| it[..TERM_BYTES].to_vec()).collect()
    }

    /// Adds the changes to a write. A key that is both removed and added remains.
    pub(in crate::statedb) fn write(&self, batch: &mut WriteBatch) {
        let family = family(self.base.db(), TABLE);
        for range in &self.expired {
            batch.delete_range_cf(family, &range.start, &range.end);
        }
        for key in &self.removed {
            batch.delete_cf(family, key);
        }
        for (key, value) in &self.added {
            batch.put_cf(family, key, value);
        }
    }
}
