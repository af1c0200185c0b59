//! Authorizes the views that are derived from a stored stream. They receive its past events, so declaring one reads them.

use covey_auth::{PiiPolicy, Visibility};
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::governance::lifecycle::Declarations;

/// Rejects a view that begins to take a field which the caller may not read in the stream.
pub(super) fn check(
    catalog: &ControlState,
    declared: &Declarations,
    visibility: &Visibility,
    pii_policy: &PiiPolicy,
) -> Result<(), Failure> {
    for view in declared.views.iter().filter(|it| !it.stores_stream()) {
        let stream = view.stream.as_ref().and_then(|name| catalog.views.get(name));
        let Some(stream) = stream.filter(|it| it.definition.stores_stream()) else {
            continue;
        };
        let (name, stored) = (&stream.definition.name, catalog.views.get(&view.name));
        let entity = declared
            .entities
            .iter()
            .find(|it| it.name == view.entity)
            .or_else(|| catalog.entities.get(&view.entity));
        let entity = entity.filter(|_| stored.is_none());
        let mut fields: Vec<&str> = entity
            .iter()
            .flat_map(|it| &it.join_keys)
            .map(|key| key.name.as_str())
            .collect();
        for column in &view.columns {
            let taken = stored.and_then(|it| {
                Some((
                    it,
                    it.column(&column.name)
                        .or_else(|| it.column(view.former_name(column)?))?
                        .1,
                ))
            });
            let source = |view, column| stream.source_of(view, column).map(|(field, _)| field);
            if taken.is_none_or(|(stored, taken)| source(&stored.definition, taken) != source(view, column)) {
                fields.extend([column.name.as_str()].into_iter().chain(view.former_name(column)));
            }
        }
        if stored.is_none() || !fields.is_empty() {
            visibility.require(Action::Read, Object::named(ObjectKind::View, name.clone()))?;
        }
        let mut columns = fields.into_iter().filter_map(|field| stream.column(field));
        if let Some((_, column)) = columns.find(|(_, it)| pii_policy.hides_in_view(name, &it.name)) {
            let reason = format!(
                "it would receive the PII column `{0}`: only users who may read column/{name}__{0} may declare it",
                column.name
            );
            return Err(pii_policy.deny_change(ObjectKind::View, &view.name, reason));
        }
    }
    Ok(())
}
