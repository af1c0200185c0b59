//! Determines the schema of a view or stream that is in use: the newest one that every data group has.

use std::sync::Arc;

use covey_cluster::Consistency;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::load::Loads;
use covey_state::catalog::{InstalledView, Phase, stream};
use covey_state::{Key, Record, Rejection, ViewId};

/// What a push or source writes to: a view, or the views of a stream.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The view. For a stream, the join keys and columns of all its views, which serve only to decode events.
    pub schema: Arc<InstalledView>,
    /// The views of a stream, by name; empty for a view.
    pub members: Vec<Arc<InstalledView>>,
}

impl Destination {
    /// A single view.
    pub(crate) const fn view(schema: Arc<InstalledView>) -> Self {
        let members = Vec::new();
        Self { schema, members }
    }

    /// The views that receive rows.
    pub(crate) fn views(&self) -> impl Iterator<Item = &InstalledView> {
        let views = if self.members.is_empty() {
            std::slice::from_ref(&self.schema)
        } else {
            self.members.as_slice()
        };
        views.iter().map(Arc::as_ref)
    }

    /// A stream with these views; `None` if there are none.
    pub fn stream(name: &str, members: Vec<Arc<InstalledView>>) -> Option<Self> {
        let declared: Vec<_> = members
            .iter()
            .map(|it| (&it.join_keys[..], &it.definition))
            .collect();
        let (join_keys, definition) = stream::combine(name, &declared)?;
        let schema = Arc::new(InstalledView {
            id: ViewId::new(0),
            schema_version: 0,
            phase: Phase::Active,
            join_keys,
            span: members.first()?.span,
            definition,
            changed_at: members.iter().map(|view| view.changed_at).max()?,
            kept_since: None,
            loads: Loads::default(),
            storage: None,
            succession: None,
            origins: Vec::new(),
            first_id: None,
            derived_in: None,
        });
        Some(Self { schema, members })
    }
}

/// The view or stream with this name. A view belongs to a stream once every data group has a schema that declares it.
pub async fn destination(ctx: &Context, caller: &Caller, name: &str) -> Result<Destination, Failure> {
    let catalog = ctx.control.current();
    if let Some(view) = catalog.views.get(name) {
        view.check_writable()?;
        return Ok(Destination::view(usable(ctx, caller, name).await?));
    }
    let declared: Vec<&InstalledView> = stream::members(catalog.views_fed_by(name), name).collect();
    if declared.is_empty() {
        return Err(ctx.control.missing("view", name));
    }
    // A stale catalog may lack some of the views.
    if !ctx.control.is_caught_up() {
        return Err(Failure::unavailable(format!("stream `{name}`")));
    }
    let mut members = Vec::with_capacity(declared.len());
    for view in declared {
        if view.phase == Phase::Active || view.schema_version > 1 {
            let view = usable(ctx, caller, &view.definition.name).await?;
            if view.definition.is_fed_by(name) {
                members.push(view);
            }
        }
    }
    let installing = || Failure::unavailable(format!("stream `{name}`, whose views are being installed,"));
    Destination::stream(name, members).ok_or_else(installing)
}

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
        (Phase::Installing, 0 | 1) if view.is_derived() => Err(Failure::unavailable(format!(
            "view `{name}`, which is being backfilled from its stream,"
        ))),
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
    let group = view.span.roots().find(|group| ctx.groups.hosts(*group));
    let group = group
        .or_else(|| view.span.roots().next())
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
