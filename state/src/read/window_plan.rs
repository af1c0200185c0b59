//! The entity-independent part of a window read: the requested windows and the view's tile layout.

use crate::catalog::InstalledView;
use crate::key::Key;
use crate::read::Moment;
use crate::read::cover::Cover;
use crate::read::history::typed;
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
    pub(super) wanted: Vec<Option<&'a Aggregate>>,
    /// The positions of the columns that are read.
    pub(super) columns: Vec<usize>,
}

impl<'a> WindowPlan<'a> {
    /// Plans a read of the aggregates at positions `wanted`, and of the newest row's `columns`.
    pub fn new(
        view: &dyn StateReader,
        installed: &'a InstalledView,
        wanted: &[usize],
        columns: &[usize],
    ) -> Result<Self, Fault> {
        let layout = Layout::of(&installed.definition);
        let mut columns: Vec<usize> = layout.positions().chain(columns.iter().copied()).collect();
        columns.sort_unstable();
        columns.dedup();
        let aggregate = |position: &usize| installed.definition.aggregates.get(*position);
        Ok(Self {
            installed,
            layout,
            hops: kept_hops(view, installed)?,
            wanted: wanted.iter().map(aggregate).collect(),
            columns,
        })
    }

    /// The length of the longest window, in microseconds; 0 if there is none.
    pub fn reach_micros(&self) -> i64 {
        let lengths = self.wanted.iter().flatten().map(|window| window.window_micros);
        lengths.max().unwrap_or(0)
    }

    /// The scans that these windows need at a read time.
    pub fn cover(&self, moment: Moment) -> Cover {
        let windows = self.wanted.iter().flatten();
        let begins = windows.map(|window| window.span(moment.at()).tail);
        Cover::new(moment, begins.collect(), &self.hops)
    }

    /// Computes the window values from the aggregates of a cover's parts.
    pub(super) fn values(&self, cover: &Cover, mut parts: Vec<Tile>) -> Vec<Value> {
        // Merge each part with all later ones, so that it spans a whole window.
        for place in (1..parts.len()).rev() {
            let (longer, shorter) = parts.split_at_mut(place);
            longer[place - 1].merge(&shorter[0]);
        }
        let value = |wanted: &Option<&Aggregate>| {
            let window = wanted.as_ref()?;
            let begin = window.span(cover.moment.at()).tail;
            let place = cover.begins.binary_search(&begin).ok()?;
            Some(self.layout.value(window, &parts[place]))
        };
        let values = self.wanted.iter();
        values
            .map(|wanted| value(wanted).unwrap_or(Value::Null))
            .collect()
    }
}

/// A view's usable tile widths. A later version may have dropped some, which then lack the newest rows.
fn kept_hops(view: &dyn StateReader, installed: &InstalledView) -> Result<Vec<Hop>, Fault> {
    let mut hops = installed.definition.hops();
    let newest = view.get(&Key::SchemaHead(installed.id))?;
    let newest: Option<u64> = newest.map(typed).transpose()?;
    let newest = newest.and_then(|version| u32::try_from(version).ok());
    if let Some(version) = newest.filter(|version| *version != installed.schema_version)
        && let Some(record) = view.get(&Key::Schema(installed.id, version))?
    {
        let kept = typed::<InstalledView>(record)?.definition.hops();
        hops.retain(|hop| kept.contains(hop));
    }
    Ok(hops)
}
