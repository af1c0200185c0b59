//! Finds the definitions that a view's declaration can affect, in name order.

use covey_state::catalog::{FeatureService, FeatureView, InstalledView};
use covey_state::key::Key;
use covey_state::machine::state_reader::Fault;
use covey_state::record::Record;

use crate::draft::Draft;

/// The services that read a view.
pub(super) fn services(draft: &Draft<'_>, view: &str) -> Result<Vec<FeatureService>, Fault> {
    let from = Key::Service(String::new());
    let mut found = Vec::new();
    draft.view().scan_mentions(&from, &[view], &mut |record| {
        if let Record::Service(service) = record
            && service.views.iter().any(|selection| selection.view == view)
        {
            found.push(service);
        }
    })?;
    Ok(found)
}

/// The stored views whose name or stream is the name or stream of `view`.
pub(super) fn views(draft: &Draft<'_>, view: &FeatureView) -> Result<Vec<InstalledView>, Fault> {
    let names: Vec<&str> = name_and_stream(view).collect();
    let from = Key::View(String::new());
    let mut found = Vec::new();
    draft.view().scan_mentions(&from, &names, &mut |record| {
        let Record::View(other) = record else { return };
        if name_and_stream(&other.definition).any(|name| names.contains(&name)) {
            found.push(*other);
        }
    })?;
    Ok(found)
}

fn name_and_stream(view: &FeatureView) -> impl Iterator<Item = &str> {
    std::iter::once(view.name.as_str()).chain(view.stream.as_deref())
}
