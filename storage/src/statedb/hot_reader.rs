//! Cache-only reads, which fail instead of waiting for the disk.

use std::ops::ControlFlow;

use covey_state::entity::EntityKey;
use covey_state::key::Table;
use covey_state::machine::state_reader::VisitNewest;
use covey_state::row::Columns;
use covey_state::{Fault, Key, Record, Row, StateReader, ViewId};

use super::layout;
use super::view::GroupView;

/// Reads a view's hot records. On a miss, use a [`super::Session`], which also fills the cache.
pub struct HotReader<'a>(pub(super) &'a GroupView);

/// The requested record is not in memory.
#[derive(Debug, thiserror::Error)]
#[error("record is not cached")]
struct CacheMiss;

fn cache_miss() -> Fault {
    Fault(Box::new(CacheMiss))
}

impl StateReader for HotReader<'_> {
    fn get(&self, key: &Key) -> Result<Option<Record>, Fault> {
        let stored_key = layout::stored_key(self.0.group(), key);
        let value = self.0.hot_finder()?(&stored_key).ok_or_else(cache_miss)?;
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
        let (find, mut row) = (self.0.hot_finder()?, Row::default());
        for (index, entity) in entities.iter().enumerate() {
            let key = layout::stored_key(self.0.group(), &Key::Latest((*entity).clone(), view));
            let value = find(&key).ok_or_else(cache_miss)?;
            if let Some(value) = &value {
                self.0.read_row(Table::Latest, &key, value, columns, &mut row)?;
            }
            visit(index, value.map(|_| &row))?;
        }
        Ok(())
    }
}
