//! Finds two rows with the same identifying values, with eight bytes of memory per row.
//!
//! Equal hashes only show where to look: a second pass compares the values.

use std::collections::{BTreeSet, HashMap};
use std::hash::{BuildHasher as _, Hash as _, Hasher as _, RandomState};

use covey_values::Value;

use super::LoadError;
use super::passes::Passes;
use crate::parsing::cell;
use crate::{Batch, ColumnSelection, FileReadError};

/// The hashes grow by this many at a time, so that the reported memory is exact.
const GROWTH: usize = 1 << 16;
/// The number of repeated hashes whose rows are compared.
const SUSPECTS_MAX: usize = 64;

/// The hash of each row's identifying values.
pub(super) struct Hashes<'a> {
    /// Empty if rows may repeat.
    columns: &'a [String],
    state: RandomState,
    all: Vec<u64>,
}

impl<'a> Hashes<'a> {
    pub(super) fn new(columns: &'a [String]) -> Self {
        Self {
            columns,
            state: RandomState::new(),
            all: Vec::new(),
        }
    }

    /// Its memory once it has this many more rows.
    pub(super) const fn bytes_with(&self, rows: usize) -> u64 {
        (self.capacity_with(rows) * size_of::<u64>()) as u64
    }

    pub(super) fn add(&mut self, batch: &Batch) {
        if self.columns.is_empty() {
            return;
        }
        let hashes = self.of(batch);
        let additional = self.capacity_with(hashes.len()) - self.all.len();
        self.all.reserve_exact(additional);
        self.all.extend(hashes);
    }

    /// Rejects the first two rows that it finds to be equal.
    pub(super) fn check(
        mut self,
        passes: &mut Passes<'_>,
        selection: &ColumnSelection,
    ) -> Result<(), LoadError> {
        self.all.sort_unstable();
        let repeated = self.all.chunk_by(u64::eq).filter(|equal| equal.len() > 1);
        let suspects: BTreeSet<u64> = repeated.map(|equal| equal[0]).take(SUSPECTS_MAX).collect();
        if suspects.is_empty() {
            return Ok(());
        }
        let mut seen: HashMap<Vec<String>, String> = HashMap::new();
        for file in passes.files() {
            let mut pass = passes.open(file, selection.clone())?;
            while let Some(batch) = passes.next_valid(&mut pass)? {
                let hashes = self.of(&batch).into_iter().enumerate();
                for (row, _) in hashes.filter(|(_, hash)| suspects.contains(hash)) {
                    let place = format!("line {} of `{}`", batch.locations[row].line, pass.path);
                    let values = self.described(&batch, row);
                    if let Some(first) = seen.insert(values.clone(), place.clone()) {
                        let message = format!("{first} and {place} both have {}", values.join(", "));
                        let hint = "drop the duplicates, or name columns that identify a row";
                        return Err(FileReadError::new(message, hint).into());
                    }
                }
            }
        }
        Ok(())
    }

    const fn capacity_with(&self, rows: usize) -> usize {
        (self.all.len() + rows).next_multiple_of(GROWTH)
    }

    fn of(&self, batch: &Batch) -> Vec<u64> {
        let columns: Vec<&[Value]> = self
            .columns
            .iter()
            .filter_map(|name| batch.column(name))
            .collect();
        let hash = |row: usize| {
            let mut hasher = self.state.build_hasher();
            for column in &columns {
                column[row].content().hash(&mut hasher);
            }
            hasher.finish()
        };
        (0..batch.rows()).map(hash).collect()
    }

    fn described(&self, batch: &Batch, row: usize) -> Vec<String> {
        let describe = |name: &String| {
            Some(format!(
                "`{name}` {}",
                cell::format_value(&batch.column(name)?[row])
            ))
        };
        self.columns.iter().filter_map(describe).collect()
    }
}
