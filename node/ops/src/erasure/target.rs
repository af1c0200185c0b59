//! Resolves an erasure request's join keys to views and row keys.

use std::collections::BTreeSet;

use covey_features::group::key_to_string;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::catalog::{Column, Entity, InstalledView, JoinKey, ViewSelection};
use covey_state::entity::EntityKey;
use covey_state::{Rejection, Value};

/// The maximum number of entities per request.
const ENTITIES_MAX: usize = 1_000;

/// The entities to erase.
pub(super) struct Target {
    /// The names of the join keys.
    pub(super) names: Vec<String>,
    /// The join key names used in predictions and training sets, in the same order: the original names, and the aliases from
    /// services that read a view for several entities.
    pub(super) aliases: BTreeSet<Vec<String>>,
    /// The join keys of each entity as strings, in the order of the names.
    pub(super) keys: BTreeSet<Vec<String>>,
    /// The entities' views, with the row keys.
    pub(super) views: Vec<(InstalledView, BTreeSet<EntityKey>)>,
    /// The declared entities, with the row keys.
    pub(super) entities: Vec<(Entity, BTreeSet<EntityKey>)>,
    /// For an imported suppression list, the times after which rows are kept.
    pub(super) cutoffs: super::suppression::Cutoffs,
}

impl Target {
    /// Finds the declared entities that have exactly these join keys, and their views.
    pub(super) fn resolve(catalog: &ControlState, table: &TableRows) -> Result<Self, Failure> {
        if table.is_empty() {
            return Err(Failure::invalid("entities", "it names no entity"));
        }
        if table.len() > ENTITIES_MAX {
            let (what, limit) = ("entities that are erased at once".to_owned(), ENTITIES_MAX as u64);
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        let declared: Vec<&Entity> = catalog
            .entities
            .values()
            .filter(|entity| has_join_keys(entity, table.names()))
            .collect();
        if declared.is_empty() {
            let known = catalog.entities.values().map(|entity| {
                let names: Vec<&String> = entity.join_keys.iter().map(|key| &key.name).collect();
                format!("`{}` has {}", entity.name, quoted(&names))
            });
            let known: Vec<String> = known.collect();
            let reason = format!(
                "no entity has the join keys {}; {}",
                table.quoted_names(),
                known.join(", ")
            );
            return Err(Failure::invalid("entities", reason));
        }
        let (mut views, mut entities) = (Vec::new(), Vec::new());
        for entity in declared {
            let keys = (0..table.len()).map(|row| entity_key(&entity.join_keys, table, row));
            let keys: BTreeSet<EntityKey> = keys.collect::<Result<_, _>>()?;
            let entity_views = catalog
                .views
                .values()
                .chain(
                    catalog
                        .deleted_views
                        .iter()
                        .filter(|view| !view.loads.is_empty() && view.join_keys == entity.join_keys),
                )
                .filter(|view| view.definition.entity == entity.name);
            views.extend(entity_views.map(|view| (view.clone(), keys.clone())));
            entities.push((entity.clone(), keys));
        }
        let key_strings = |row: usize| {
            table
                .columns()
                .iter()
                .map(|column| key_to_string(&column[row]))
                .collect()
        };
        Ok(Self {
            aliases: key_aliases(catalog, table.names(), &views),
            names: table.names().to_vec(),
            keys: (0..table.len()).map(key_strings).collect(),
            views,
            entities,
            cutoffs: Default::default(),
        })
    }

    /// Describes other entities and views that may hold related data under keys that the request does not name.
    pub(super) fn related_objects(&self, catalog: &ControlState) -> Vec<String> {
        let is_named = |name: &String| self.names.contains(name);
        let mut found = Vec::new();
        for entity in catalog.entities.values() {
            let names: Vec<&String> = entity.join_keys.iter().map(|key| &key.name).collect();
            let has_some = names.iter().any(|name| is_named(name));
            if has_some && !has_join_keys(entity, &self.names) {
                let (entity, names) = (&entity.name, quoted(&names));
                found.push(format!(
                    "rows of entity `{entity}`: name all its join keys, {names}, to erase them"
                ));
            }
        }
        for view in catalog.views.values() {
            let was_named = |column: &&Column| {
                self.names
                    .iter()
                    .any(|name| name == column.last_name() || Some(name) == column.renamed_from.as_ref())
            };
            let columns: Vec<&str> = view
                .stored()
                .columns
                .iter()
                .filter(was_named)
                .map(Column::last_name)
                .collect();
            if !columns.is_empty() {
                let names: Vec<&String> = view.join_keys.iter().map(|key| &key.name).collect();
                let (view, columns, names) = (&view.definition.name, quoted(&columns), quoted(&names));
                found.push(format!(
                    "rows of view `{view}` with column {columns}: they are found by {names}"
                ));
            }
        }
        found
    }
}

/// See [`Target::aliases`].
fn key_aliases(
    catalog: &ControlState,
    names: &[String],
    views: &[(InstalledView, BTreeSet<EntityKey>)],
) -> BTreeSet<Vec<String>> {
    let is_target_view = |selection: &&ViewSelection| {
        let mut found = views.iter();
        found.any(|(view, _)| view.definition.name == selection.view)
    };
    let pinned = catalog
        .revisions
        .values()
        .flat_map(|revisions| revisions.values())
        .map(|revision| &revision.service);
    let selections = catalog
        .services
        .values()
        .chain(pinned)
        .flat_map(|service| &service.views);
    let others = selections.filter(is_target_view).map(|selection| {
        let names = names.iter().map(|name| selection.key_name(name).to_owned());
        names.collect()
    });
    others.chain([names.to_vec()]).collect()
}

fn has_join_keys(entity: &Entity, names: &[String]) -> bool {
    entity.join_keys.len() == names.len() && entity.join_keys.iter().all(|key| names.contains(&key.name))
}

/// The key of one row, in the order in which the entity declares its join keys.
fn entity_key(join_keys: &[JoinKey], table: &TableRows, row: usize) -> Result<EntityKey, Failure> {
    let part = |key: &JoinKey| {
        let value = table
            .column(&key.name)
            .map_or(&Value::Null, |column| &column[row]);
        let part = value.key_part().filter(|part| part.data_type() == key.data_type);
        part.ok_or_else(|| {
            let reason = format!("{value} in row {} is not of type {}", row + 1, key.data_type);
            Failure::invalid(format!("entities.{}", key.name), reason)
        })
    };
    Ok(EntityKey(join_keys.iter().map(part).collect::<Result<_, _>>()?))
}

#[cfg(test)]
mod tests {
    use covey_state::DataType;
    use covey_state::catalog::FeatureService;
    use covey_testkit::sample;

    use super::*;

    fn entity(name: &str, keys: &[(&str, DataType)]) -> Entity {
        let key = |(name, data_type): &(&str, DataType)| JoinKey {
            name: (*name).to_owned(),
            data_type: *data_type,
        };
        Entity {
            name: name.to_owned(),
            description: String::new(),
            join_keys: keys.iter().map(key).collect(),
            namespace: "default".to_owned(),
            annotations: Default::default(),
        }
    }

    fn catalog() -> ControlState {
        let entities = [
            entity("airport", &[("origin", DataType::String)]),
            entity(
                "route",
                &[("origin", DataType::String), ("number", DataType::Int64)],
            ),
        ];
        let view = sample::weather();
        ControlState {
            entities: entities.map(|entity| (entity.name.clone(), entity)).into(),
            views: [(view.definition.name.clone(), view)].into(),
            ..ControlState::default()
        }
    }

    fn table(columns: &[(&str, Value)]) -> TableRows {
        let (names, values): (Vec<_>, Vec<_>) = columns.iter().cloned().unzip();
        let names = names.into_iter().map(str::to_owned).collect();
        let values = values.into_iter().map(|value| vec![value]).collect();
        TableRows::new("entities", names, values).unwrap()
    }

    #[test]
    fn views_are_resolved_by_join_key_and_related_objects_are_reported() {
        let target =
            Target::resolve(&catalog(), &table(&[("origin", Value::String("JFK".to_owned()))])).unwrap();
        let (view, keys) = &target.views[0];
        assert_eq!(view.definition.name, "weather");
        assert_eq!(*keys, [EntityKey::text("JFK")].into());
        let related = target.related_objects(&catalog());
        assert_eq!(related.len(), 1);
        assert!(related[0].contains("`route`"), "{related:?}");
    }

    #[test]
    fn target_includes_every_join_key_alias() {
        let reads = |role: Option<&str>, keys: &[(&str, &str)]| ViewSelection {
            view: "weather".to_owned(),
            role: role.map(str::to_owned),
            keys: keys
                .iter()
                .map(|(key, name)| ((*key).to_owned(), (*name).to_owned()))
                .collect(),
            ..ViewSelection::default()
        };
        let service = FeatureService {
            name: "delays".to_owned(),
            description: String::new(),
            views: vec![
                reads(None, &[]),
                reads(Some("arrival"), &[("origin", "destination")]),
            ],
            request: Vec::new(),
            annotations: Default::default(),
            transformations: Vec::new(),
        };
        let mut catalog = catalog();
        catalog.services.insert(service.name.clone(), service);
        let target =
            Target::resolve(&catalog, &table(&[("origin", Value::String("JFK".to_owned()))])).unwrap();
        let names = ["destination", "origin"].map(|name| vec![name.to_owned()]);
        assert_eq!(target.aliases, names.into());
    }

    #[test]
    fn join_keys_are_accepted_in_any_order_and_validated() {
        let both = [
            ("number", Value::Int64(7)),
            ("origin", Value::String("JFK".to_owned())),
        ];
        let target = Target::resolve(&catalog(), &table(&both)).unwrap();
        assert_eq!(target.keys, [vec!["7".to_owned(), "JFK".to_owned()]].into());
        assert!(target.views.is_empty() && target.related_objects(&catalog()).len() == 1);
        let error_for = |columns: &[(&str, Value)]| {
            Target::resolve(&catalog(), &table(columns))
                .err()
                .unwrap()
                .to_string()
        };
        let unknown = error_for(&[("card", Value::Int64(1))]);
        assert!(
            unknown.contains("`card`") && unknown.contains("`airport` has `origin`"),
            "{unknown}"
        );
        let mistyped = error_for(&[("origin", Value::Int64(1))]);
        assert_eq!(
            mistyped,
            "entities.origin is invalid: 1 in row 1 is not of type string"
        );
    }
}
