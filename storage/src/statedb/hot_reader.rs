//! Cache-only reads, which fail instead of waiting for the disk.

use std::cell::Cell;
use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::key::Table;
use covey_state::machine::state_reader::VisitNewest;
use covey_state::row::Columns;
use covey_state::{Fault, Key, Record, Row, StateReader, ViewId};

use super::layout;
use super::view::GroupView;
use crate::key;

/// Reads a view's hot records. On a miss, use a [`super::Session`], which also fills the cache.
pub struct HotReader<'a>(pub(super) &'a GroupView, pub(super) Option<&'a Cell<usize>>);

/// The requested record is not in memory.
#[derive(Debug, thiserror::Error)]
#[error("record is not cached")]
struct CacheMiss;

fn cache_miss() -> Fault {
    Fault(Box::new(CacheMiss))
}

impl<'a> HotReader<'a> {
    /// Reads up to this many missing records from the database before it fails. Several readers can share the count.
    #[must_use]
    pub const fn allowing_misses(self, remaining: &'a Cell<usize>) -> Self {
        Self(self.0, Some(remaining))
    }

    /// A session for one missing record, if another miss is allowed.
    fn on_miss(&self) -> Result<super::Session<'a>, Fault> {
        let remaining = self.1.filter(|it| it.get() > 0).ok_or_else(cache_miss)?;
        remaining.set(remaining.get() - 1);
        Ok(self.0.session())
    }
}

impl StateReader for HotReader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        let stored_key = layout::stored_key(self.0.group(), key);
        let Some(value) = self.0.hot_finder()?(&stored_key) else {
            return self.on_miss()?.get(key);
        };
        let record = value.map(|value| self.0.decode(key.table(), &stored_key, &value));
        Ok(record.transpose()?)
    }

    fn scan(&self, _: &Key, _: &mut dyn FnMut(Key, Record) -> ControlFlow<()>) -> Result<(), Fault> {
        Err(cache_miss())
    }

    fn newest_rows(
        &self,
        (entities, view): (&[&EntityKey], ViewId),
        columns: Columns<'_>,
        visit: VisitNewest<'_>,
    ) -> Result<(), Fault> {
        let find = self.0.hot_finder()?;
        let mut row = Row::default();
        let mut key = layout::group_prefix(self.0.group());
        for (index, entity) in entities.iter().enumerate() {
            key.truncate(layout::PREFIX_BYTES);
            key = key::latest(key, (*entity, view));
            let Some(value) = find(&key) else {
                let missing = (&entities[index..=index], view);
                self.on_miss()?
                    .newest_rows(missing, columns, &mut |_, row| visit(index, row))?;
                continue;
            };
            if let Some(value) = &value {
                self.0.read_row(Table::Latest, &key, value, columns, &mut row)?;
            }
            visit(index, value.map(|_| &row))?;
        }
        Ok(())
    }
}
