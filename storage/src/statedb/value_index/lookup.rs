//! Reads the records that the index lists under some terms.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::ops::ControlFlow;

use covey_state::governance::erasure::index::{IndexedField, Term};
use covey_state::{Key, Record};
use rocksdb::DBRawIterator;

use super::Fields;
use super::layout::{self, FIELD_BYTES, TABLE, TERM_BYTES};
use crate::error::Error;
use crate::statedb::family;
use crate::statedb::layout::{PREFIX_BYTES, group_prefix, parse_key, stored_key};
use crate::statedb::view::GroupView;

/// An iterator over a group's index.
struct Postings<'a> {
    view: &'a GroupView,
    iterator: DBRawIterator<'a>,
}

impl GroupView {
    /// Whether this view has a complete index of these fields.
    pub fn has_index(&self, fields: &[IndexedField]) -> Result<bool, Error> {
        self.check()?;
        let indexed = Fields::read(self)?;
        Ok(fields.iter().all(|it| indexed.is_complete(it)))
    }

    /// Visits the records of `from`'s kind that have one of these terms, in key order from `from` on.
    ///
    /// # Panics
    /// Unless [`Self::has_index`] is true for the fields.
    pub fn scan_indexed(
        &self,
        terms: &[(IndexedField, BTreeSet<Term>)],
        from: &Key,
        visit: &mut dyn FnMut(Key, Record) -> ControlFlow<()>,
    ) -> Result<(), Error> {
        self.check()?;
        let group = self.group();
        let table = from.table();
        let start = stored_key(group, from).split_off(PREFIX_BYTES);
        let fields = Fields::read(self)?;
        let mut postings = Postings::new(self);
        // For each term, its next record and the beginning of its keys.
        let mut heads = BinaryHeap::new();
        for (field, terms) in terms {
            let complete = fields.find(field).filter(|(_, it)| it.next.is_none());
            let (number, _) = complete.expect("the caller has checked that the field is indexed");
            for bucket in postings.buckets(number)? {
                for term in terms {
                    let list = layout::term_start(group, number, bucket, *term);
                    heads.extend(postings.first(&list, &start)?.map(|key| Reverse((key, list))));
                }
            }
        }
        let options = self.read_options();
        let mut visited = Vec::new();
        while let Some(Reverse((key, list))) = heads.pop() {
            if key.first() != start.first() {
                break;
            }
            let after = [key.as_slice(), &[0]].concat();
            heads.extend(postings.first(&list, &after)?.map(|key| Reverse((key, list))));
            if key == visited {
                continue;
            }
            let stored = [group_prefix(group).as_slice(), &key].concat();
            visited = key;
            // A compaction may have removed an expired or dropped row before its keys in the index.
            if let Some(value) = self.read_stored(table, &stored, &options)? {
                let record = self.decode(table, &stored, &value)?;
                if visit(parse_key(group, table, &stored)?, record).is_break() {
                    break;
                }
            }
        }
        Ok(())
    }
}

impl<'a> Postings<'a> {
    fn new(view: &'a GroupView) -> Self {
        let mut options = view.read_options();
        options.set_iterate_upper_bound(layout::bounds(view.group()).end);
        let iterator = view.db().raw_iterator_cf_opt(family(view.db(), TABLE), options);
        Self { view, iterator }
    }

    /// The first key from `start` on, if it begins like the first `shared` bytes of that.
    fn seek(&mut self, start: &[u8], shared: usize) -> Result<Option<&[u8]>, Error> {
        self.iterator.seek(start);
        let status = self.iterator.status();
        status.map_err(|source| Error::from_read(|| layout::locate(self.view.group()), source))?;
        Ok(self
            .iterator
            .key()
            .filter(|key| key.starts_with(&start[..shared])))
    }

    /// The first record of a term from the key `from` on. Both keys lack the group's prefix.
    fn first(&mut self, list: &[u8], from: &[u8]) -> Result<Option<Vec<u8>>, Error> {
        let found = self.seek(&[list, from].concat(), TERM_BYTES)?;
        Ok(found.map(|key| key[TERM_BYTES..].to_vec()))
    }

    /// The buckets in which a field has keys.
    fn buckets(&mut self, field: u16) -> Result<Vec<u64>, Error> {
        let mut buckets = Vec::new();
        let mut next = Some(0);
        while let Some(from) = next {
            let start = layout::bucket_start(self.view.group(), field, from);
            let found = self.seek(&start, FIELD_BYTES)?;
            let bucket = found.and_then(|key| key[FIELD_BYTES..].first_chunk().copied());
            let bucket = bucket.map(u64::from_be_bytes);
            buckets.extend(bucket);
            next = bucket.and_then(|it| it.checked_add(1));
        }
        Ok(buckets)
    }
}
