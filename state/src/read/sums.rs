//! What the windows of an entity hold before their newest minutes, for a store to keep from one read to the next.
//!
//! Windows begin at whole steps, and only the rows after the last whole tile are counted one by one. So for some minutes all reads of an
//! entity have the same sums before those rows, and an event that comes on time leaves them as they are.
//!
//! Invariant: the sums count every stored row of their time, so they are right until a row or a tile of that time changes.

use std::sync::Arc;

use crate::entity::EntityKey;
use crate::id::{Timestamp, ViewId};
use crate::key::Key;
use crate::read::cover::Cover;
use crate::read::window_plan::WindowPlan;
use crate::tile::Tile;

/// For so many different selections of a view's windows an entity has sums at once.
const SELECTIONS_MAX: usize = 4;

/// The sums of one entity in one view, until the same event time. Clones share them.
#[derive(Debug, Clone, PartialEq)]
pub struct WindowSums {
    until: Timestamp,
    /// The newest first.
    selections: Arc<[Arc<Selection>]>,
}

/// The sums for windows with certain beginnings.
#[derive(Debug, PartialEq)]
struct Selection {
    /// It determines what the parts hold.
    schema_version: u32,
    begins: Vec<Timestamp>,
    /// When the last of the rows became known: the sums are valid for moments after it.
    known: Timestamp,
    /// From each beginning to the next one; none at all if there is no row.
    parts: Vec<Tile>,
}

impl WindowSums {
    /// Whose sums may count the record at a key, and the last event time in it. Sums that [reach](Self::reach) that time are wrong once
    /// the record changes.
    pub const fn counting(key: &Key) -> Option<((&EntityKey, ViewId), Timestamp)> {
        if let Key::History(entity, view, version) = key {
            Some(((entity, *view), version.0.event_time))
        } else if let Key::Tile(entity, view, hop, start) = key {
            Some(((entity, *view), start.plus_micros(hop.micros() - 1)))
        } else {
            None
        }
    }

    /// Whether they end after an event time.
    pub fn reach(&self, event_time: Timestamp) -> bool {
        event_time < self.until
    }

    /// About how much memory they take, in bytes.
    pub fn bytes(&self) -> usize {
        let of_one = |one: &Arc<Selection>| {
            let parts: usize = one.parts.iter().map(Tile::bytes).sum();
            size_of::<Selection>() + size_of_val(one.begins.as_slice()) + parts
        };
        self.selections.iter().map(of_one).sum()
    }

    /// What lies before the head of a cover in each of its parts, if that is among these sums.
    pub(super) fn parts(&self, plan: &WindowPlan<'_>, cover: &Cover) -> Option<&[Tile]> {
        let found = self.selections.iter().find(|one| one.is_for(plan, cover))?;
        let is_valid = self.until == cover.head_from() && cover.moment.knows(found.known);
        is_valid.then_some(&found.parts)
    }

    /// Sums with these parts of a cover, and with what the `earlier` ones have for other windows until the same time.
    pub(super) fn with(
        earlier: Option<Self>,
        (plan, cover): (&WindowPlan<'_>, &Cover),
        parts: Vec<Tile>,
    ) -> Self {
        let until = cover.head_from();
        let newest = Arc::new(Selection {
            schema_version: plan.installed.schema_version,
            begins: cover.begins.clone(),
            known: known_at(&parts),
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
        self.schema_version == plan.installed.schema_version && self.begins == cover.begins
    }
}

/// When the last row of these parts became known; never, if one of their tiles does not say it.
pub(super) fn known_at(parts: &[Tile]) -> Timestamp {
    let known = parts.iter().map(|part| part.known.unwrap_or(Timestamp::MAX));
    known.max().unwrap_or(Timestamp::MIN)
}
