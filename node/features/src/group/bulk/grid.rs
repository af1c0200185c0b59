//! Computes the examples of a grid spine in one group, entity by entity.
//!
//! Invariant: an example and its label do not depend on which other origins are requested with it.

use std::ops::{ControlFlow, Range};

use covey_state::entity::EntityKey;
use covey_state::exact_sum::ExactSum;
use covey_state::jobs::dataset::{GridOptions, GridSpine, LabelFunction};
use covey_state::row::{Columns, RowVersion};
use covey_state::rows::read::{self, AsOf, ReadTime, Scan};
use covey_state::{Fault, Row, StateReader, Timestamp, ViewId};
use serde::{Deserialize, Serialize};

use crate::group::{ReserveMemory, spine};

/// A page ends after this many entities or cells.
const PAGE_ENTITIES_MAX: usize = 4_096;
const PAGE_CELLS_MAX: usize = 1 << 17;

/// A request for a page of entities.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GridQuery {
    pub view: ViewId,
    pub grid: GridSpine,
    /// The numbers of the requested origins; at least one.
    pub origins: Range<u64>,
    /// The position of the label column, if there is one.
    pub label: Option<usize>,
    /// The last entity of the previous page; empty for the first page.
    pub after: EntityKey,
}

/// The examples of one entity.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct GridSeries {
    pub entity: EntityKey,
    /// The label for each origin, and within it for each horizon; `None` if that is not an example, and 0 in a set without labels.
    pub cells: Vec<Option<f64>>,
    /// The newest event time before the end of the last target period.
    pub newest_event: Timestamp,
}

/// The reply to a [`GridQuery`].
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize)]
pub struct GridPage {
    /// The entities in key order.
    pub series: Vec<GridSeries>,
    /// Whether more entities may follow.
    pub has_more: bool,
}

/// What the examples need of an entity's rows.
struct Events {
    entity: EntityKey,
    /// The event times of the newest and the oldest visited row.
    newest: Timestamp,
    oldest: Timestamp,
    /// Origins after this time know one of the rows.
    known_after: Timestamp,
    /// The label column's values from the first origin on, oldest first; `None` for null.
    values: Vec<(Timestamp, Option<f64>)>,
}

impl GridSeries {
    /// The approximate size in memory.
    pub fn bytes(&self) -> u64 {
        (size_of::<Self>() + size_of_val(self.entity.0.as_slice()) + size_of_val(self.cells.as_slice()))
            as u64
    }
}

impl GridQuery {
    /// Reads a page. Rows after the log index `through` are not visible. Without `options`, the rules of cluster version 3 apply.
    pub(super) fn scan(
        &self,
        group: &dyn StateReader,
        options: Option<GridOptions>,
        through: Option<u64>,
        reserve: ReserveMemory<'_>,
    ) -> Result<GridPage, Fault> {
        let mut page = GridPage::default();
        let Some(schema) = spine::newest_schema(group, self.view)? else {
            return Ok(page);
        };
        let last_origin = self.grid.origin(self.origins.end.saturating_sub(1));
        let reach = self.label.map_or(0, |_| self.grid.reach_micros());
        let scan = Scan {
            installed: &schema,
            as_of: AsOf {
                read_time: ReadTime::Before(self.grid.until),
                through,
            },
            times: Timestamp::MIN..last_origin.plus_micros(reach).min(self.grid.until),
            columns: Columns::Only(self.label.as_slice()),
        };
        let mut cells = 0;
        let mut reserved = 0;
        while page.series.len() < PAGE_ENTITIES_MAX && cells < PAGE_CELLS_MAX {
            let after = page.series.last().map_or(&self.after, |series| &series.entity);
            let Some(events) = self.next_entity(group, &scan, after)? else {
                return Ok(page);
            };
            let bytes = size_of_val(events.values.as_slice()) as u64;
            if bytes > reserved {
                reserve(bytes - reserved)?;
                reserved = bytes;
            }
            let series = self.series(group, &scan, events, options)?;
            cells += series.cells.len();
            page.series.push(series);
        }
        page.has_more = true;
        Ok(page)
    }

    /// Reads the entity that follows `after`, back to its first row that all requested origins know.
    fn next_entity(
        &self,
        group: &dyn StateReader,
        scan: &Scan<'_>,
        after: &EntityKey,
    ) -> Result<Option<Events>, Fault> {
        let first_origin = self.grid.origin(self.origins.start);
        let mut found = None::<Events>;
        read::rows(group, scan, (after, RowVersion::OLDEST), &mut |entity, row| {
            if entity == after {
                return ControlFlow::Continue(());
            }
            let events = found.get_or_insert_with(|| Events {
                entity: entity.clone(),
                newest: row.event_time,
                oldest: row.event_time,
                known_after: Timestamp::MAX,
                values: Vec::new(),
            });
            if events.entity != *entity {
                return ControlFlow::Break(());
            }
            events.oldest = row.event_time;
            events.known_after = events.known_after.min(row.event_time.max(row.created_time));
            if events.known_after < first_origin {
                return ControlFlow::Break(());
            }
            if self.label.is_some() && row.event_time >= first_origin {
                events.values.push((row.event_time, self.value(row)));
            }
            ControlFlow::Continue(())
        })?;
        if let Some(events) = &mut found {
            events.values.reverse();
        }
        Ok(found)
    }

    /// The row's contribution to a label; `None` for null.
    fn value(&self, row: &Row) -> Option<f64> {
        let value = row.values.get(self.label?)?;
        if self.grid.function == LabelFunction::Count {
            (!value.is_null()).then_some(1.0)
        } else {
            value.as_number().filter(|number| number.is_finite())
        }
    }

    fn series(
        &self,
        group: &dyn StateReader,
        scan: &Scan<'_>,
        events: Events,
        options: Option<GridOptions>,
    ) -> Result<GridSeries, Fault> {
        let mut cells = Vec::new();
        let mut last_target = Timestamp::MAX;
        if self.label.is_some() && options.is_some_and(|it| it.skip_inactive) {
            let last = read::latest_row(group, &events.entity, scan.installed, scan.as_of)?;
            last_target = last.map_or(Timestamp::MIN, |row| row.event_time);
        }
        for origin in self.origins.clone().map(|number| self.grid.origin(number)) {
            let as_of = AsOf {
                read_time: ReadTime::Before(origin),
                ..scan.as_of
            };
            // The scan returns corrections instead of the rows that they replaced, which the origin may have known.
            let is_known = events.known_after < origin
                || (events.oldest < origin
                    && read::latest_row(group, &events.entity, scan.installed, as_of)?.is_some());
            for horizon in &self.grid.horizons {
                let target_time = self.grid.target_time(origin, *horizon);
                let is_example = is_known && target_time <= last_target;
                cells.push(if is_example { self.cell(&events.values, target_time, options) } else { None });
            }
        }
        Ok(GridSeries {
            entity: events.entity,
            cells,
            newest_event: events.newest,
        })
    }

    /// The cell of a known entity for the period that starts at `target_time`.
    fn cell(
        &self,
        values: &[(Timestamp, Option<f64>)],
        target_time: Timestamp,
        options: Option<GridOptions>,
    ) -> Option<f64> {
        if self.label.is_none() {
            return Some(0.0);
        }
        let end = self.grid.target_end(target_time);
        if !self.grid.is_complete(end) {
            return None;
        }
        let position = |time: Timestamp| values.partition_point(|(at, _)| *at < time);
        let values = &values[position(target_time)..position(end)];
        let is_missing = |options: GridOptions| match values {
            [] => options.skip_empty,
            _ => self.grid.function == LabelFunction::Sum && values.iter().all(|(_, value)| value.is_none()),
        };
        if options.is_some_and(is_missing) {
            return None;
        }
        aggregate(self.grid.function, values)
    }
}

/// The label for the values of a period, which are in time order.
fn aggregate(function: LabelFunction, values: &[(Timestamp, Option<f64>)]) -> Option<f64> {
    let numbers = || values.iter().filter_map(|(_, number)| *number);
    let sum = || {
        let mut sum = ExactSum::default();
        numbers().for_each(|number| sum.add(number));
        sum.value()
    };
    match function {
        LabelFunction::Sum => Some(sum()),
        LabelFunction::Count => Some(numbers().count() as f64),
        LabelFunction::Mean => numbers().next().map(|_| sum() / numbers().count() as f64),
        LabelFunction::Min => numbers().reduce(f64::min),
        LabelFunction::Max => numbers().reduce(f64::max),
        LabelFunction::Last => numbers().next_back(),
    }
}
