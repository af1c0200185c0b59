//! The entity-independent part of a window read: the requested windows and the view's tile layout.

use crate::catalog::InstalledView;
use crate::key::Key;
use crate::read::ReadTime;
use crate::read::cover::Cover;
use crate::read::history::typed;
use crate::record::Record;
use crate::state_reader::{Fault, StateReader};
use crate::tile::{Layout, Tile};
use crate::value::Value;
use crate::window::{Aggregate, Hop};

/// The requested windows of a view, and the metadata to compute them.
pub struct WindowPlan<'a> {
    pub(super) installed: &'a InstalledView,
    /// The tile layout.
    pub(super) layout: Layout<'a>,
    /// The view's tile widths, narrowest first.
    pub(super) hops: Vec<Hop>,
    pub(super) requested: Vec<Option<&'a Aggregate>>,
    /// The positions of the columns that are read.
    pub(super) columns: Vec<usize>,
}

impl<'a> WindowPlan<'a> {
    /// Plans a read of the aggregates at positions `requested`, and of the newest row's `columns`.
    pub fn new(
        view: &dyn StateReader,
        installed: &'a InstalledView,
        requested: &[usize],
        columns: &[usize],
    ) -> Result<Self, Fault> {
        let aggregate = |position: &usize| installed.stored().aggregates.get(*position);
        let layout = Layout::of(installed.stored()).retain(requested.iter().filter_map(aggregate));
        let mut columns: Vec<usize> = layout.positions().chain(columns.iter().copied()).collect();
        columns.sort_unstable();
        columns.dedup();

        Ok(Self {
            installed,
            layout,
            hops: maintained_hops(view, installed)?,
            requested: requested.iter().map(aggregate).collect(),
            columns,
        })
    }

    /// The length of the longest window, in microseconds; 0 if there is none.
    pub fn lookback_micros(&self) -> i64 {
        let lengths = self.requested.iter().flatten().map(|window| window.window_micros);
        lengths.max().unwrap_or(0)
    }

    /// The scans that these windows need at a read time.
    pub fn cover(&self, read_time: ReadTime) -> Cover {
        let windows = self.requested.iter().flatten();
        let starts = windows.map(|window| window.span(read_time.at()).tail);
        Cover::new(read_time, starts.collect(), &self.hops)
    }

    /// Computes the window values from the aggregates of a cover's parts.
    pub(super) fn values(&self, cover: &Cover, mut parts: Vec<Tile>) -> Vec<Value> {
        // Merge each part with all later ones, so that it spans a whole window.
        for index in (1..parts.len()).rev() {
            let (longer, shorter) = parts.split_at_mut(index);
            longer[index - 1].merge(&shorter[0]);
        }
        let value = |requested: &Option<&Aggregate>| {
            let window = requested.as_ref()?;
            let start = window.span(cover.read_time.at()).tail;
            let index = cover.starts.binary_search(&start).ok()?;
            Some(self.layout.value(window, &parts[index]))
        };
        let values = self.requested.iter();
        values
            .map(|requested| value(requested).unwrap_or(Value::Null))
            .collect()
    }
}

/// A view's usable tile widths. Those that a later version dropped, or that are being backfilled, lack rows.
fn maintained_hops(view: &dyn StateReader, installed: &InstalledView) -> Result<Vec<Hop>, Fault> {
    let mut hops = installed.stored().hops();
    let newest = view.get(&Key::SchemaHead(installed.id))?;
    let newest: Option<u64> = newest.map(typed).transpose()?;
    let newest = newest.and_then(|version| u32::try_from(version).ok());
    if let Some(version) = newest.filter(|version| *version != installed.schema_version)
        && let Some(record) = view.get(&Key::Schema(installed.id, version))?
    {
        let maintained = typed::<InstalledView>(record)?.stored().hops();
        hops.retain(|hop| maintained.contains(hop));
    }
    if newest > Some(1)
        && let Some(Record::Backfill(cursor)) = view.get(&Key::Backfill(installed.id))?
    {
        hops.retain(|hop| !cursor.new_hops.contains(hop));
    }
    Ok(hops)
}
