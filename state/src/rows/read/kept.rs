//! Completes the sparse rows of [partial updates](crate::partial) with the values that they keep.
//!
//! Each lookup is remembered with the range of rows and read times that it holds for. Reading an entity at many times, in either
//! order, therefore passes over its history about once.
//!
//! Invariant: a kept value comes from the newest earlier row that wrote the column and that the read sees.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::ControlFlow;

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::Timestamp;
use crate::key::Key;
use crate::machine::state_reader::{Fault, StateReader};
use crate::partial::{ColumnSet, Writer};
use crate::row::{Columns, Row, RowVersion};
use crate::rows::read::history::{History, typed};
use crate::rows::read::{AsOf, ReadTime};
use crate::rows::tie_rank::entry_index;
use crate::value::Value;

/// Finds the kept values of a view's rows. It is cheapest if the rows of one entity are adjacent.
pub struct KeptValues<'a> {
    view: &'a dyn StateReader,
    installed: &'a InstalledView,
    /// The positions of the columns to complete.
    columns: &'a [usize],
    /// Only rows up to this log index are visible; `None` for all rows.
    through: Option<u64>,
    /// The entity of the last lookup, and its current row.
    current: Option<(EntityKey, Option<Row>)>,
    /// That entity's last lookup of each column.
    lookups: BTreeMap<usize, Lookup>,
}

/// The result of a search for a column's value, from one row backwards.
#[derive(Clone)]
struct Lookup {
    /// The row that it started at.
    from: RowVersion,
    /// The row that wrote the column, and the value.
    found: Option<(RowVersion, Value)>,
    /// The earliest created time of the rows that it skipped, because the read did not know them yet.
    skipped: Option<Timestamp>,
}

impl Lookup {
    /// Whether a search from the row `from` at `read_time` has the same result.
    fn holds(&self, from: RowVersion, read_time: ReadTime) -> bool {
        let is_found =
            |(version, _): &(RowVersion, Value)| *version <= from && read_time.knows(version.created_time);
        from <= self.from
            && self.found.as_ref().is_none_or(is_found)
            && self.skipped.is_none_or(|created| !read_time.knows(created))
    }

    fn skip(&mut self, created: Option<Timestamp>) {
        self.skipped = self.skipped.into_iter().chain(created).min();
    }
}

impl<'a> KeptValues<'a> {
    /// Completes the `columns` of rows, from the rows up to the log index `through`.
    pub const fn new(
        view: &'a dyn StateReader,
        installed: &'a InstalledView,
        columns: &'a [usize],
        through: Option<u64>,
    ) -> Self {
        Self {
            view,
            installed,
            columns,
            through,
            current: None,
            lookups: BTreeMap::new(),
        }
    }

    /// The row with the values that it keeps at `read_time`. [`Row::time_of`] gives their age.
    #[inline]
    pub fn complete<'r>(
        &mut self,
        entity: &EntityKey,
        row: &'r Row,
        read_time: ReadTime,
    ) -> Result<Cow<'r, Row>, Fault> {
        let as_of = AsOf {
            read_time,
            through: self.through,
        };
        match row.sparse() {
            Some(partial) if partial.kept.is_empty() || !as_of.knows_kept_values(row) => {
                self.merge(entity, row.clone(), as_of).map(Cow::Owned)
            }
            Some(_) | None => Ok(Cow::Borrowed(row)),
        }
    }

    /// A row as scans of history show it: with the values that it keeps, unless they had expired by its event time.
    #[inline]
    pub fn for_scan<'r>(&mut self, entity: &EntityKey, row: &'r Row) -> Result<Cow<'r, Row>, Fault> {
        let mut row = self.complete(entity, row, AsOf::EVERYTHING.read_time)?;
        if let (Cow::Owned(row), Some(ttl)) = (&mut row, self.installed.definition.ttl_micros) {
            row.forget_before(row.event_time.plus_micros(-ttl));
        }
        Ok(row)
    }

    fn merge(&mut self, entity: &EntityKey, mut row: Row, as_of: AsOf) -> Result<Row, Fault> {
        if self.current.as_ref().is_none_or(|(known, _)| known != entity) {
            let current = self.view.get(&Key::Latest(entity.clone(), self.installed.id))?;
            self.current = Some((entity.clone(), current.map(typed).transpose()?));
            self.lookups.clear();
        }
        let width = self.installed.stored().columns.len();
        let columns = self.columns.iter().copied();
        let kept: ColumnSet = columns.filter(|it| *it < width && !row.writes(*it)).collect();
        self.look_up(entity, &kept, row.version(), as_of)?;
        let mut writers: BTreeMap<RowVersion, ColumnSet> = BTreeMap::new();
        for position in kept.positions() {
            let (writer, value) = self.lookups[&position].found.clone().unzip();
            row.set_value(position, value.unwrap_or(Value::Null));
            if let Some(version) = writer {
                writers.entry(version).or_default().insert(position);
            }
        }
        if let Some(partial) = &mut row.partial {
            let writers = writers.into_iter().rev().map(|(version, columns)| Writer {
                version,
                columns: Some(columns),
            });
            partial.kept = writers.collect();
        }
        Ok(row)
    }

    /// Updates the lookups of these columns, so that they hold for a search from the row `from`.
    fn look_up(
        &mut self,
        entity: &EntityKey,
        columns: &ColumnSet,
        from: RowVersion,
        as_of: AsOf,
    ) -> Result<(), Fault> {
        let read_time = as_of.read_time;
        let mut open = Vec::new();
        for position in columns.positions() {
            if self
                .lookups
                .get(&position)
                .is_some_and(|it| it.holds(from, read_time))
            {
                continue;
            }
            match self
                .current_value(position, as_of)
                .filter(|it| it.holds(from, read_time))
            {
                Some(lookup) => drop(self.lookups.insert(position, lookup)),
                None => open.push((
                    position,
                    Lookup {
                        from,
                        found: None,
                        skipped: None,
                    },
                )),
            }
        }
        if open.is_empty() {
            return Ok(());
        }
        let scope = (entity, self.installed);
        let lookups = &mut self.lookups;
        let history = History::new(self.view, scope, self.through, Columns::Only(self.columns));
        history.visit(from.event_time, AsOf::EVERYTHING.read_time, &mut |row| {
            let version = row.version();
            let is_settled = |(position, lookup): &mut (usize, Lookup)| {
                if let Some(earlier) = lookups.get(position).filter(|it| it.holds(version, read_time)) {
                    lookup.found.clone_from(&earlier.found);
                    lookup.skip(earlier.skipped);
                } else if !row.writes(*position) {
                    return false;
                } else if read_time.knows(row.created_time) {
                    lookup.found = Some((version, row.value(*position).clone()));
                } else {
                    lookup.skip(Some(row.created_time));
                    return false;
                }
                true
            };
            if version < from {
                let settled: Vec<_> = open.extract_if(.., is_settled).collect();
                lookups.extend(settled);
            }
            if open.is_empty() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        lookups.extend(open);
        Ok(())
    }

    /// The column's value in the entity's current row, which no other row has overwritten.
    fn current_value(&self, position: usize, as_of: AsOf) -> Option<Lookup> {
        let current = self.current.as_ref()?.1.as_ref()?;
        let writer = current.writer_of(position);
        writer.is_none_or(|it| as_of.knows(it)).then(|| Lookup {
            from: RowVersion::newest_at(Timestamp::MAX),
            found: writer.map(|version| (version, current.value(position).clone())),
            skipped: None,
        })
    }
}

impl AsOf {
    /// Whether the read knows every row that a merged row has values from.
    #[inline]
    pub(super) fn knows_kept_values(self, row: &Row) -> bool {
        let mut writers = row.partial.iter().flat_map(|partial| &partial.kept);
        writers.all(|writer| self.knows(writer.version))
    }

    fn knows(self, row: RowVersion) -> bool {
        self.read_time.knows(row.created_time)
            && self.through.is_none_or(|through| entry_index(row) <= through)
    }
}
