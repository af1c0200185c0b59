//! Buffers changes to a run. Its head and index entries are written once, at the end.

use std::collections::BTreeMap;

use covey_state::key::Key;
use covey_state::record::Record;
use covey_state::registry::tracking::{IndexValue, Run, RunPart};

use crate::draft::Draft;

/// An in-progress update to a run.
pub(super) struct RunEditor<'d, 'a> {
    pub(super) draft: &'d mut Draft<'a>,
    pub(super) run: Run,
    /// Index entries to add (`true`) or remove (`false`).
    index: BTreeMap<IndexValue, bool>,
}

impl<'d, 'a> RunEditor<'d, 'a> {
    pub(super) const fn new(draft: &'d mut Draft<'a>, run: Run) -> Self {
        let index = BTreeMap::new();
        Self { draft, run, index }
    }

    /// The key of one of its parts.
    pub(super) fn key(&self, part: RunPart) -> Key {
        Key::Run(self.run.id.clone(), part)
    }

    /// Stores one of its parts; `before` is the previous value.
    pub(super) fn put<T: Into<Record>>(&mut self, part: RunPart, before: Option<T>, after: T) {
        if let Some(before) = before {
            self.mark(IndexValue::of_part(&part, &before.into()), false);
        }
        let after = after.into();
        self.mark(IndexValue::of_part(&part, &after), true);
        let key = self.key(part);
        self.draft.put(key, after);
    }

    /// Removes a part; `before` is its current value.
    pub(super) fn remove_part(&mut self, part: RunPart, before: &Record) {
        self.mark(IndexValue::of_part(&part, before), false);
        let key = self.key(part);
        self.draft.delete(key);
    }

    /// Adds or removes the index entries for the current head. The last call wins.
    pub(super) fn mark_head(&mut self, is_indexed: bool) {
        self.mark(IndexValue::of_head(&self.run), is_indexed);
    }

    fn mark(&mut self, indexed: impl IntoIterator<Item = IndexValue>, is_indexed: bool) {
        self.index
            .extend(indexed.into_iter().map(|indexed| (indexed, is_indexed)));
    }

    /// Writes its head and the index changes.
    pub(super) fn store(mut self) {
        self.store_index();
        self.run.updated_at = self.draft.now;
        self.draft
            .put(Key::Run(self.run.id.clone(), RunPart::Head), self.run);
    }

    /// Deletes its head.
    pub(super) fn remove(mut self) {
        self.mark_head(false);
        self.store_index();
        self.draft.delete(Key::Run(self.run.id, RunPart::Head));
    }

    /// Writes only the index changes.
    pub(super) fn store_index(&mut self) {
        for (indexed, is_indexed) in std::mem::take(&mut self.index) {
            let key = Key::RunIndex(self.run.kind, self.run.experiment, indexed, self.run.id.clone());
            if is_indexed {
                self.draft.put(key, Record::Marker)
            } else {
                self.draft.delete(key)
            }
        }
    }
}
