//! Pins the definitions of feature services as revisions.

use std::collections::BTreeMap;

use covey_state::catalog::revision::ServiceRevision;
use covey_state::catalog::{FeatureService, InstalledView};
use covey_state::governance::graph::Kind;
use covey_state::key::Key;
use covey_state::record::Record;

use crate::draft::{Draft, PlanError};

/// Returns the revision with a service's current definitions, creating it if needed.
pub(crate) fn pin(draft: &mut Draft<'_>, name: &str) -> Result<u64, PlanError> {
    let service: FeatureService = draft.require(&Key::Service(name.to_owned()), "feature service", name)?;
    let mut views = BTreeMap::new();
    for name in service.views.iter().map(|selection| &selection.view) {
        let view: InstalledView = draft.require(&Key::View(name.clone()), "feature view", name)?;
        views.insert(name.clone(), view);
    }
    let current = ServiceRevision { service, views };
    let features = current.features();
    for entry in draft.list(&Key::Revision(name.to_owned(), 0))? {
        if let (Key::Revision(_, number), Record::Revision(existing)) = entry
            && existing.features() == features
        {
            return Ok(number);
        }
    }
    let counter = Key::last_number(Kind::Revision, name);
    let number = draft.get::<u64>(&counter)?.unwrap_or(0) + 1;
    draft.put(counter, number);
    draft.put(Key::Revision(name.to_owned(), number), current);
    Ok(number)
}

/// Creates the [`covey_state::catalog::revision::UPGRADE_REVISION`] of every service.
pub(crate) fn pin_all(draft: &mut Draft<'_>) -> Result<(), PlanError> {
    for (key, _) in draft.list(&Key::Service(String::new()))? {
        if let Key::Service(name) = key {
            pin(draft, &name)?;
        }
    }
    Ok(())
}
