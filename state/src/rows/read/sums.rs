//! An entity's partial window aggregates, excluding the last few minutes, which a store can cache between reads.
//!
//! Windows start on step boundaries, and the sums end at a multiple of five minutes. So for several minutes all
//! reads of an entity share the same partial sums, and on-time events do not invalidate them.
//!
//! Invariant: the sums include every stored row in their time range, so they are valid until a row or tile in that range changes.

use std::sync::Arc;

use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::rows::read::cover::Cover;
use crate::rows::read::window_plan::WindowPlan;
use crate::rows::tile::{Shape, Tile};

/// Maximum number of window selections cached per entity and view.
const SELECTIONS_MAX: usize = 4;

/// The sums of one entity in one view, all ending at the same event time. Clones share them.
#[derive(Debug, Clone, PartialEq)]
pub struct WindowSums {
    until: Timestamp,
    /// The newest first.
    selections: Arc<[Arc<Selection>]>,
}

/// The sums for one set of window starts.
#[derive(Debug, PartialEq)]
struct Selection {
    /// Determines the layout of the parts, which is the same in all schema versions.
    shape: Shape,
    starts: Vec<Timestamp>,
    /// When the last of the rows became known: the sums are valid for read times after it.
    known_at: Timestamp,
    /// One per interval between window starts.
    parts: Vec<Tile>,
}

impl WindowSums {
    /// The entity and view whose sums may include the record at `key`, and its last event time. Changing the record invalidates
    /// sums that [cover](Self::covers) that time.
    pub const fn affected_by(key: &Key) -> Option<((&EntityKey, ViewId), Timestamp)> {
        if let Key::History(entity, view, version) = key {
            Some(((entity, *view), version.0.event_time))
        } else if let Key::Tile(entity, view, hop, start) = key {
            Some(((entity, *view), start.plus_micros(hop.micros() - 1)))
        } else {
            None
        }
    }

    /// Whether they end after an event time.
    pub fn covers(&self, event_time: Timestamp) -> bool {
        event_time < self.until
    }

    /// Approximate memory use, in bytes.
    pub fn bytes(&self) -> usize {
        let selection_bytes = |selection: &Arc<Selection>| {
            let parts: usize = selection.parts.iter().map(Tile::bytes).sum();
            size_of::<Selection>() + size_of_val(selection.starts.as_slice()) + parts
        };
        self.selections.iter().map(selection_bytes).sum()
    }

    /// The cached sums for each part of a cover, excluding its head, if available.
    pub(super) fn parts(&self, plan: &WindowPlan<'_>, cover: &Cover) -> Option<&[Tile]> {
        let found = self
            .selections
            .iter()
            .find(|selection| selection.is_for(plan, cover))?;
        let is_valid = self.until == cover.head_from && cover.read_time.knows(found.known_at);
        is_valid.then_some(&found.parts)
    }

    /// Builds sums from a cover's parts, keeping other selections from `earlier` if they end at the same time.
    pub(super) fn with(
        earlier: Option<Self>,
        plan: &WindowPlan<'_>,
        cover: &Cover,
        parts: Vec<Tile>,
    ) -> Self {
        let until = cover.head_from;
        let newest = Arc::new(Selection {
            shape: plan.layout.shape(),
            starts: cover.starts.clone(),
            known_at: known_at(&parts),
            parts,
        });
        let earlier = earlier.filter(|earlier| earlier.until == until);
        let others = earlier.iter().flat_map(|earlier| earlier.selections.iter());
        let others = others.filter(|other| !other.is_for(plan, cover)).cloned();
        Self {
            until,
            selections: [newest].into_iter().chain(others).take(SELECTIONS_MAX).collect(),
        }
    }
}

impl Selection {
    fn is_for(&self, plan: &WindowPlan<'_>, cover: &Cover) -> bool {
        self.shape == plan.layout.shape() && self.starts == cover.starts
    }
}

/// When the last row of these parts became known; never, if one of their tiles does not record it.
fn known_at(parts: &[Tile]) -> Timestamp {
    let known = parts.iter().map(|part| part.known.unwrap_or(Timestamp::MAX));
    known.max().unwrap_or(Timestamp::MIN)
}
