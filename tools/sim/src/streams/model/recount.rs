//! Decides whether the stream and its views agree on an event, once all derivations and recoveries have ended.
//!
//! They must be explained by one version that is at least as new as every surviving copy. Usually the stream and all views show it. If
//! the stream has lost it and the views lack one of its columns, it is *kept*: exactly the views whose fields are known show it, and the
//! others show a version that is no older than what they and the stream still had.

use std::collections::{BTreeMap, BTreeSet};

use super::{Erasure, Event, Floors, Model, Version};
use crate::streams::schema::{Field, View};

/// For each declared view, the versions of an event that it has as rows.
pub(in crate::streams) type Shown = BTreeMap<View, Vec<Version>>;

/// What has become of an event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::streams) enum Fate {
    /// The stream has not lost its last version.
    Intact,
    /// The stream has a row again that it had lost.
    Rebuilt,
    /// The stream has a deletion again that it had lost.
    DeletedAgain,
    /// Only views have its last surviving version.
    Kept,
    /// No view has its last version.
    Lost,
    Erased,
    /// It was erased after the stream had lost versions of it.
    Uncertain,
}

/// One event, as all views show it.
struct Recount<'a> {
    model: &'a Model,
    event: &'a Event,
    floors: Floors,
    shown: &'a Shown,
}

/// Checks an event against the surviving copies.
pub(in crate::streams) fn check(
    model: &Model,
    id: i64,
    mut floors: Floors,
    shown: &Shown,
) -> Result<Fate, String> {
    let event = &model.events[&id];
    floors.retain(|view, floor| shown.contains_key(view) && !model.is_erased(&event.versions[*floor]));
    let recount = Recount {
        model,
        event,
        floors,
        shown,
    };
    recount.fate().ok_or_else(|| {
        format!(
            "event {id} with the versions {} (erasure: {:?}) had the copies {:?}, but is shown as {shown:?}",
            event.describe(),
            event.erasure,
            recount.floors
        )
    })
}

impl Recount<'_> {
    fn fate(&self) -> Option<Fate> {
        if self.event.erasure == Some(Erasure::Whole) {
            return self.is_absent().then_some(Fate::Erased);
        }
        if self.event.erasure == Some(Erasure::Uncertain) {
            let survivor = self.event.survivor.filter(|it| self.event.is_last(*it));
            if survivor.is_some_and(|it| self.shown[&View::ByCard] != [it]) {
                return None;
            }
            // A copy without the card may be all that is left of the event. Nothing then links it to the card.
            return (!self.shows_erased_row(has_card)).then_some(Fate::Uncertain);
        }
        let floor = self.floors.values().max().copied();
        if self.shows_erased_row(|_| true) {
            // An event that survived the erasure has no tombstone. If it then loses its later versions, an old backup of a view without
            // the card may have the erased one, and nothing links that to the card.
            let mut shown = self.shown.values().flatten();
            let is_last =
                shown.all(|it| !self.model.is_erased(&self.event.versions[*it]) || floor < Some(*it));
            let is_unlinked = self.event.is_exposed() && is_last && !self.shows_erased_row(has_card);
            return is_unlinked.then_some(Fate::Uncertain);
        }
        let mut candidates = floor.unwrap_or_default()..self.event.versions.len();
        let Some(version) = candidates.find(|it| self.is_explained_by(*it)) else {
            return (floor.is_none() && self.is_absent()).then_some(Fate::Lost);
        };
        let in_stream = self.floors.get(&View::Payments).copied();
        let is_in_views = self.shown.values().any(|it| *it == [version]);
        let fate = if in_stream == Some(version) {
            if self.event.is_last(version) { Fate::Intact } else { Fate::Lost }
        } else if self.shown[&View::Payments] == [version] {
            Fate::Rebuilt
        } else if is_in_views {
            Fate::Kept
        } else if self.event.versions[version].is_deletion && floor == Some(version) {
            Fate::DeletedAgain
        } else {
            Fate::Lost
        };
        Some(fate)
    }

    fn is_absent(&self) -> bool {
        self.shown.values().all(Vec::is_empty)
    }

    fn shows_erased_row(&self, is_selected: impl Fn(View) -> bool) -> bool {
        let is_erased = |version: &Version| self.model.is_erased(&self.event.versions[*version]);
        let mut selected = self.shown.iter().filter(|(view, _)| is_selected(**view));
        selected.any(|(_, versions)| versions.iter().any(is_erased))
    }

    /// Whether the views are as they must be if this is the last surviving version.
    fn is_explained_by(&self, version: Version) -> bool {
        let write = &self.event.versions[version];
        if self.removes(version) && self.is_absent() {
            return true;
        }
        if write.is_deletion {
            return false;
        }
        let holders = self.shown.iter().filter(|(_, it)| it.contains(&version));
        let known: BTreeSet<Field> = holders.flat_map(|(view, _)| view.fields()).collect();
        self.shown.iter().all(|(view, shown)| {
            let is_known = view.fields().all(|it| known.contains(&it));
            if is_known && *shown == Vec::from_iter(write.entity(*view).map(|_| version)) {
                return true;
            }
            let is_required = is_known && (self.event.merges_copies() || self.has_all_of(*view, version));
            !is_required && self.is_earlier_state(*view, version)
        })
    }

    /// Whether a single view that shows a version has all fields of `view`.
    fn has_all_of(&self, view: View, version: Version) -> bool {
        let mut holders = self.shown.iter().filter(|(_, it)| it.contains(&version));
        holders.any(|(holder, _)| view.fields().all(|field| holder.fields().any(|it| it == field)))
    }

    /// Whether a view that cannot have the `last` version shows a valid state from before it.
    fn is_earlier_state(&self, view: View, last: Version) -> bool {
        let mut in_stream = self.floors.get(&View::Payments).copied();
        if let [shown] = self.shown[&View::Payments][..] {
            in_stream = in_stream.max(self.event.first_version(self.event.versions[shown].amount));
        }
        let floor = in_stream.max(self.floors.get(&view).copied());
        // A later version may have taken the row from its entity, and have been lost before or after it reached the next one.
        let may_have_left = floor.is_none_or(|floor| {
            let entity = |version: Version| self.event.versions[version].entity(view);
            (floor..=last).any(|it| self.removes(it) || entity(it).is_none() || entity(it) != entity(floor))
        });
        match self.shown[&view][..] {
            [shown] => shown < last && Some(shown) >= if may_have_left { in_stream } else { floor },
            [] => may_have_left,
            _ => false,
        }
    }

    /// Whether a version leaves no row.
    fn removes(&self, version: Version) -> bool {
        let write = &self.event.versions[version];
        write.is_deletion || self.model.is_erased(write)
    }
}

fn has_card(view: View) -> bool {
    view.fields().any(|it| it == Field::Card)
}

#[cfg(test)]
mod tests {
    use covey_state::Timestamp;

    use super::*;
    use crate::streams::schema::Write;

    const VIEWS: [View; 4] = [View::Payments, View::ByCard, View::ByMerchant, View::CardNotes];

    /// Checks an event with a row, a correction and a deletion. The floors and rows are in the order of [`VIEWS`].
    fn fate(floors: [Option<Version>; 4], shown: [&[Version]; 4]) -> Option<Fate> {
        let mut model = Model::default();
        for amount in 0..3 {
            model.store(Write {
                event: 7,
                amount,
                card: 1,
                merchant: Some(1),
                event_time: Timestamp::default(),
                created_time: Timestamp::default(),
                is_deletion: amount == 2,
            });
        }
        let floors = VIEWS.into_iter().zip(floors);
        let floors = floors.filter_map(|(view, floor)| Some((view, floor?)));
        let shown = VIEWS.into_iter().zip(shown.map(<[_]>::to_vec));
        check(&model, 7, floors.collect(), &shown.collect()).ok()
    }

    #[test]
    fn a_row_whose_columns_all_survive_must_be_rebuilt() {
        let floors = [Some(0), None, Some(1), Some(1)];
        assert_eq!(fate(floors, [&[1], &[1], &[1], &[1]]), Some(Fate::Rebuilt));
        assert_eq!(fate(floors, [&[0], &[1], &[1], &[1]]), None);
        assert_eq!(fate(floors, [&[0], &[0], &[0], &[0]]), None);
    }

    #[test]
    fn a_kept_row_reaches_exactly_the_views_whose_fields_are_known() {
        let floors = [Some(0), None, None, Some(1)];
        assert_eq!(fate(floors, [&[0], &[1], &[0], &[1]]), Some(Fate::Kept));
        assert_eq!(fate(floors, [&[0], &[0], &[0], &[1]]), None);
        assert_eq!(fate(floors, [&[0], &[1], &[0, 0], &[1]]), None);
    }

    #[test]
    fn a_deletion_that_a_view_has_seen_removes_every_row() {
        let floors = [Some(1), Some(2), None, None];
        assert_eq!(fate(floors, [&[], &[], &[], &[]]), Some(Fate::DeletedAgain));
        assert_eq!(fate(floors, [&[1], &[], &[1], &[1]]), None);
    }
}
