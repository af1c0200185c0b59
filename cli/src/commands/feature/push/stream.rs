//! What a push to a stream needs in addition: the columns of all its views, and copy numbers and counts for each.

use std::collections::BTreeMap;

use covey_cli_core::error::CliError;
use covey_cli_core::output::Listing;
use covey_files::{Batch, ColumnSelection, ColumnTypes, DuplicateCounter};
use covey_proto::v1;
use covey_state::catalog::{FeatureView, stream};
use covey_state::entity::JoinKey;

/// The join keys and the declaration of a view.
type Declaration = (Vec<JoinKey>, FeatureView);

/// The views of a stream, each with the names of the columns that it takes. Empty for a push to a view.
#[derive(Clone, Default)]
pub(super) struct StreamViews(Vec<(String, Vec<String>)>);

/// The counts of each view so far.
#[derive(Debug, Default)]
pub(super) struct ViewTotals(BTreeMap<String, v1::PushedView>);

/// The declaration of the view with this name, or the combined one of the stream.
pub(super) fn destination(catalog: &v1::Catalog, name: &str) -> Result<(Declaration, StreamViews), CliError> {
    let views = catalog.views.iter().filter_map(|view| view.definition.as_ref());
    let is_view = views.clone().any(|view| view.name == name);
    let members = views.filter(|view| !name.is_empty() && !is_view && view.stream == name);
    let members: Vec<Declaration> = members
        .map(|view| declaration(catalog, view))
        .collect::<Result<_, _>>()?;
    let borrowed: Vec<_> = members
        .iter()
        .map(|(keys, view)| (keys.as_slice(), view))
        .collect();
    let Some(combined) = stream::combine(name, &borrowed) else {
        let (_, view) = crate::commands::feature::find_view(catalog, name)?;
        return Ok((declaration(catalog, view)?, StreamViews::default()));
    };
    let columns = |(keys, view): &Declaration| -> (String, Vec<String>) {
        let names = view.event_field_names(keys).into_iter().map(str::to_owned);
        (view.name.clone(), names.collect())
    };
    Ok((combined, StreamViews(members.iter().map(columns).collect())))
}

/// The types of the columns that a stream or view takes.
pub(crate) fn event_types(catalog: &v1::Catalog, name: &str) -> Result<ColumnTypes, CliError> {
    let ((keys, view), _) = destination(catalog, name)?;
    Ok(ColumnSelection::for_view(&keys, view.pushed_columns(), Vec::new()).types)
}

fn declaration(catalog: &v1::Catalog, view: &v1::FeatureView) -> Result<Declaration, CliError> {
    let entities = catalog
        .entities
        .iter()
        .filter(|entity| entity.name == view.entity);
    let keys = entities.flat_map(|entity| entity.join_keys.clone());
    let keys = keys.filter_map(|key| JoinKey::try_from(key).ok()).collect();
    let view = FeatureView::try_from(view.clone());
    let view =
        view.map_err(|error| CliError::rejected(error.to_string(), "use the release that the nodes run"))?;
    Ok((keys, view))
}

impl StreamViews {
    /// Whether the push goes to a single view.
    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The copy numbers of a batch in each view, and whether any view has one of its rows from an earlier batch.
    pub(super) fn number(
        &self,
        counter: &mut DuplicateCounter,
        batch: &Batch,
    ) -> (Vec<v1::ViewCopies>, bool) {
        let mut numbered = Vec::with_capacity(self.0.len());
        let mut repeats_earlier = false;
        for (view, columns) in &self.0 {
            let numbers = counter.number_for(view, columns, batch);
            repeats_earlier |= numbers.repeats_earlier;
            numbered.push(v1::ViewCopies {
                view: view.clone(),
                copies: numbers.copies,
            });
        }
        (numbered, repeats_earlier)
    }
}

impl ViewTotals {
    /// Adds the counts of a response.
    pub(super) fn add(&mut self, views: Vec<v1::PushedView>) {
        for counts in views {
            let total = self.0.entry(counts.view).or_default();
            total.accepted += counts.accepted;
            total.present += counts.present;
            total.refused += counts.refused;
            total.skipped += counts.skipped;
        }
    }

    /// Counts the deferred deletions that applied as accepted instead of present.
    pub(super) fn add_concluded(&mut self, views: Vec<v1::PushedView>) {
        for counts in views {
            let total = self.0.entry(counts.view).or_default();
            total.accepted += counts.accepted;
            total.present = total.present.saturating_sub(counts.accepted);
        }
    }

    /// The first view that has new dead letters.
    pub(super) fn first_with_dead_letters(&self) -> Option<&str> {
        let found = self.0.iter().find(|(_, counts)| counts.refused > 0);
        found.map(|(view, _)| view.as_str())
    }

    /// One row for each view.
    pub(super) fn listing(&self) -> Listing {
        let mut listing = Listing::new(&["view", "accepted", "present", "refused", "skipped"]);
        for (view, counts) in &self.0 {
            listing.row([
                view.clone().into(),
                counts.accepted.into(),
                counts.present.into(),
                counts.refused.into(),
                counts.skipped.into(),
            ]);
        }
        listing
    }
}
