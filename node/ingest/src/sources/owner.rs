//! The permissions that a source needs from its owner. They are those needed to declare it.

use std::collections::BTreeSet;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_sources::Address;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::governance::lineage::Owner;
use covey_state::rows::source::{Source, SourceRecord};

/// The permissions that running a source requires.
pub fn permissions(context: &Context, source: &Source) -> Vec<(Action, Object)> {
    let roots = super::locations::of_project(context, source);
    // The reader checks symlinks.
    let is_own = |location: &str| {
        let address = location.parse::<Address>();
        address.is_ok_and(|address| roots.iter().any(|root| address.is_written_within(root)))
    };
    let mut needed = vec![(Action::Write, Object::named(ObjectKind::View, &source.view))];
    if !addresses(source).all(is_own) {
        needed.push((Action::Alter, Object::all(ObjectKind::Cluster)));
    }
    needed
}

/// Fails with [`Failure::Denied`] while a source is paused because its owner has lost access.
pub fn check_owner(context: &Context, record: &SourceRecord) -> Result<(), Failure> {
    match &record.owner {
        Some(owner) => context.check_owner(Some(owner), &permissions(context, &record.source)),
        None => Ok(()),
    }
}

/// The columns of a stored stream that a source's owner reads as null.
pub(crate) fn masked_columns(
    context: &Context,
    record: &SourceRecord,
    view: &InstalledView,
) -> BTreeSet<String> {
    let definition = &view.definition;
    let Some(owner) = &record.owner else {
        return BTreeSet::new();
    };
    if !context.checks_owners() || !definition.stores_stream() {
        return BTreeSet::new();
    }
    let control = context.control.current();
    let principal = owner.principal();
    let mut masked = BTreeSet::new();
    for column in &definition.columns {
        let sources = control
            .lineage()
            .pii_sources(Owner::View(&definition.name), &column.name);
        let mut objects = sources
            .iter()
            .map(|it| Object::named(ObjectKind::Column, it.to_string()));
        if objects.any(|it| !control.access.rules.allows(&principal, Action::Read, &it)) {
            masked.insert(column.name.clone());
        }
    }
    masked
}

/// Rejects a change of a source's addresses that its owner could not make.
pub(super) async fn check_change(context: &Context, caller: &Caller, next: &Source) -> Result<(), Failure> {
    if !context.checks_owners() {
        return Ok(());
    }
    match super::find(context, caller, &next.name).await? {
        Some(stored) if addresses(&stored.source).ne(addresses(next)) => {
            context.check_owner(stored.owner.as_ref(), &permissions(context, next))
        }
        Some(_) | None => Ok(()),
    }
}

/// The paths and URLs that a source reads.
fn addresses(source: &Source) -> impl Iterator<Item = &str> {
    let catalog = source.options.catalog.as_ref().map(|it| it.url.as_str());
    let all = [
        Some(source.from.as_str()),
        catalog,
        source.options.schema_registry.as_deref(),
    ];
    all.into_iter().flatten().filter(|it| !it.is_empty())
}
