//! Determines the schema of a view that is in use: the newest one that every data group has.

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::{InstalledView, Phase};
use covey_state::{Key, Record, Rejection};

/// The schema for writing and reading rows of a view.
///
/// While a new version is being installed, this is the previous one. A new view cannot be used until its first version is
/// installed.
pub async fn usable(ctx: &Context, caller: &Caller, name: &str) -> Result<Arc<InstalledView>, Failure> {
    let catalog = ctx.control.current();
    let view = catalog
        .views
        .get(name)
        .ok_or_else(|| ctx.control.missing("view", name))?;
    match (view.phase, view.schema_version) {
        (Phase::Active, _) => Ok(Arc::new(view.clone())),
        (Phase::Installing, 0 | 1) => Err(Failure::unavailable(format!(
            "view `{name}`, whose schema is being installed,"
        ))),
        (Phase::Installing, newest) => {
            let mut previous = version(ctx, caller, view, newest - 1).await?;
            Arc::make_mut(&mut previous).loads = view.loads.clone();
            Ok(previous)
        }
    }
}

/// A version of a view's schema, as stored in the groups of its namespace.
pub async fn version(
    ctx: &Context,
    caller: &Caller,
    view: &InstalledView,
    schema_version: u32,
) -> Result<Arc<InstalledView>, Failure> {
    if schema_version < view.loads.since_version {
        return Err(Failure::Rejected(Rejection::WrongState {
            kind: "feature view".to_owned(),
            name: format!("{} version {schema_version}", view.definition.name),
            state: format!(
                "gone: its rows were replaced by those of version {}",
                view.loads.since_version
            ),
            hint: "build a new version of anything derived from them".to_owned(),
        }));
    }
    let group = view.span.iter().find(|group| ctx.groups.hosts(*group));
    let group = group
        .or_else(|| view.span.iter().next())
        .expect("a namespace has groups");
    let key = Key::Schema(view.id, schema_version);
    match ctx.groups.get(caller, group, key, Consistency::Local).await? {
        Some(Record::View(view)) => Ok(view.into()),
        _ => Err(Failure::not_found(
            "schema version",
            format!("{} version {schema_version}", view.id),
        )),
    }
}
