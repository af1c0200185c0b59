//! Resolves an erasure request's join keys to entities, views and row keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use covey_features::group::key_to_string;
use covey_runtime::control::ControlState;
use covey_runtime::error::Failure;
use covey_runtime::rows::{TableRows, quoted};
use covey_state::access::project::{local_name, project_of};
use covey_state::catalog::{Entity, InstalledView};
use covey_state::entity::{EntityKey, JoinKey, KeyPart};
use covey_state::rows::suppression::qualified_names;
use covey_state::serving::receipt::key_digest;
use covey_state::{DataType, Rejection, Value};

use super::qualifier;
use super::suppression::Cutoffs;

/// The maximum number of entities per request.
const ENTITIES_MAX: usize = 1_000;

/// Join keys as strings, each in the same order.
pub(super) type KeyStrings = BTreeSet<Vec<String>>;

/// How a string in a request names an integer key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Spelling {
    /// In any form that a push accepts, such as `007`.
    Any,
    /// Only by its digits. The strings are stored keys, so `007` is not the entity 7.
    Stored,
}

/// The entities to erase.
pub(super) struct Target {
    /// The names of the join keys.
    pub(super) names: Vec<String>,
    /// What precedes the names in the request; see [`qualifier`].
    pub(super) qualifier: Option<String>,
    /// The join keys of each entity as strings, in the order of the names, as given and as each declared entity stores them.
    pub(super) keys: Arc<KeyStrings>,
    /// Those that the request gives.
    pub(super) given: KeyStrings,
    /// Whether the request covers all projects.
    pub(super) covers_all_projects: bool,
    spelling: Spelling,
    /// The declared entities, with the row keys.
    pub(super) entities: Vec<(Entity, BTreeSet<EntityKey>)>,
    /// The entities' views, with the row keys.
    pub(super) views: Vec<(InstalledView, BTreeSet<EntityKey>)>,
    /// By project, the names that its current and former services give the join keys, in the order of [`Self::names`].
    pub(super) aliases: BTreeMap<String, BTreeSet<Vec<String>>>,
    /// For an imported suppression list, the times after which rows are kept.
    pub(super) cutoffs: Cutoffs,
}

impl Target {
    /// Finds the entities with exactly these join keys, and their views. `project` is `None` for all projects.
    pub(super) fn resolve(
        catalog: &ControlState,
        table: &TableRows,
        project: Option<&str>,
    ) -> Result<Self, Failure> {
        Self::resolve_with(catalog, table, project, Spelling::Any)
    }

    /// Like [`Self::resolve`], for keys with this spelling.
    pub(super) fn resolve_with(
        catalog: &ControlState,
        table: &TableRows,
        project: Option<&str>,
        spelling: Spelling,
    ) -> Result<Self, Failure> {
        if table.is_empty() {
            return Err(Failure::invalid("entities", "it names no entity"));
        }
        if table.len() > ENTITIES_MAX {
            let what = "entities that are erased at once".to_owned();
            let limit = ENTITIES_MAX as u64;
            return Err(Failure::Rejected(Rejection::Limit { what, limit }));
        }
        let (qualifier, plain) = qualifier::split(catalog, table, project)?.unzip();
        let table = plain.as_ref().unwrap_or(table);
        let only = qualifier.as_deref().filter(|it| *it != qualifier::ALL);
        let declared = declared_entities(catalog, table, project, only)?;
        // Entities with the same key names may differ in the types, so the values need to fit only one of them.
        if declared
            .iter()
            .all(|entity| check_types(&entity.join_keys, table).is_err())
        {
            check_types(&declared[0].join_keys, table)?;
        }
        let key_strings = |row: usize| {
            let columns = table.columns().iter();
            columns.map(|column| key_to_string(&column[row])).collect()
        };
        let mut target = Self {
            names: table.names().to_vec(),
            qualifier,
            keys: Arc::default(),
            given: (0..table.len()).map(key_strings).collect(),
            covers_all_projects: project.is_none(),
            spelling,
            entities: Vec::new(),
            views: Vec::new(),
            aliases: BTreeMap::new(),
            cutoffs: Cutoffs::default(),
        };
        for entity in declared {
            let keys = (0..table.len()).filter_map(|row| entity_key(&entity.join_keys, table, row, spelling));
            let keys: BTreeSet<EntityKey> = keys.collect();
            let deleted = catalog.deleted_views.iter();
            let deleted = deleted.filter(|view| !view.loads.is_empty() && view.join_keys == entity.join_keys);
            let views = catalog.views.values().chain(deleted);
            let views = views.filter(|view| view.definition.entity == entity.name);
            target
                .views
                .extend(views.map(|view| (view.clone(), keys.clone())));
            target.entities.push((entity.clone(), keys));
        }
        let stored = target
            .key_types()
            .into_iter()
            .flat_map(|types| target.keys_as(&types));
        target.keys = Arc::new(stored.chain(target.given.iter().cloned()).collect());
        target.add_aliases(catalog);
        Ok(target)
    }

    /// Rejects join keys that a view computes. Its stream has no such column, and would derive the erased rows again.
    pub(super) fn check_stored_keys(&self) -> Result<(), Failure> {
        let Some((view, _)) = self.views.iter().find(|(view, _)| view.has_computed_key()) else {
            return Ok(());
        };
        let name = local_name(&view.definition.name);
        let reason = format!(
            "view `{name}` computes the join keys {}; erase by a column or the ID of its stream's events",
            quoted(&self.names)
        );
        Err(Failure::invalid("entities", reason))
    }

    /// Whether the request names one entity, so that a column's name alone does not attribute it.
    pub(super) fn is_exclusive(&self) -> bool {
        self.qualifier.as_deref().is_some_and(|it| it != qualifier::ALL)
    }

    /// The names under which the suppression list has these join keys.
    pub(super) fn listed_names(&self, names: &[String]) -> Vec<String> {
        match self.qualifier.as_deref() {
            Some(entity) if self.is_exclusive() => qualified_names(entity, names),
            _ => names.to_vec(),
        }
    }

    fn add_aliases(&mut self, catalog: &ControlState) {
        let pinned = catalog.revisions.values().flat_map(BTreeMap::values);
        for service in catalog.services.values().chain(pinned.map(|it| &it.service)) {
            for selection in &service.views {
                if self.has_view(&selection.view) && selection.element.is_none() {
                    let names = self.names.iter().map(|name| selection.key_name(name).to_owned());
                    let project = project_of(&service.name);
                    let names = names.collect::<Vec<String>>();
                    self.aliases.entry(project.to_owned()).or_default().insert(names);
                }
            }
        }
    }

    /// Whether a current or pinned view belongs to one of the entities.
    pub(super) fn owns(&self, view: &InstalledView) -> bool {
        let mut entities = self.entities.iter();
        entities
            .any(|(entity, _)| entity.name == view.definition.entity && entity.join_keys == view.join_keys)
    }

    /// Whether the view with this name belongs to one of the entities.
    pub(super) fn has_view(&self, name: &str) -> bool {
        self.views.iter().any(|(view, _)| view.definition.name == name)
    }

    /// Whether one of the entities belongs to this project.
    pub(super) fn has_project(&self, project: &str) -> bool {
        self.entities
            .iter()
            .any(|(entity, _)| project_of(&entity.name) == project)
    }

    /// Whether a column is named like a feature of one of the views, with or without a role.
    pub(super) fn is_feature(&self, column: &str) -> bool {
        let column = format!("__{column}");
        self.views
            .iter()
            .any(|(view, _)| column.contains(&format!("__{}__", local_name(&view.definition.name))))
    }

    /// The types that the entities give the join keys, each in the order of [`Self::names`].
    pub(super) fn key_types(&self) -> Vec<Vec<DataType>> {
        let mut all = Vec::new();
        for (entity, _) in &self.entities {
            let types = self.types_in(&entity.join_keys);
            if !all.contains(&types) {
                all.push(types);
            }
        }
        all
    }

    /// The types of those among these join keys that the request names, in the order of [`Self::names`].
    pub(super) fn types_in(&self, join_keys: &[JoinKey]) -> Vec<DataType> {
        let find = |name: &String| join_keys.iter().find(|key| key.name == *name);
        self.names
            .iter()
            .filter_map(find)
            .map(|key| key.data_type)
            .collect()
    }

    /// The requested keys as join keys of these types store them. A value without such a form stays as given.
    pub(super) fn keys_as(&self, types: &[DataType]) -> KeyStrings {
        let stored = |(text, data_type): (&String, &DataType)| {
            let part = key_part(text, *data_type, self.spelling);
            part.map_or_else(|| text.clone(), |part| key_to_string(&Value::from(&part)))
        };
        let keys = self.given.iter();
        keys.map(|key| key.iter().zip(types).map(stored).collect())
            .collect()
    }

    /// The digests by which receipts refer to the entities.
    pub(super) fn receipt_digests(&self) -> BTreeSet<u64> {
        let mut digests = BTreeSet::new();
        for (entity, keys) in &self.entities {
            digests.extend(keys.iter().map(|key| key_digest(&entity.name, &key_strings(key))));
        }
        digests
    }
}

/// The parts of a row key as strings.
pub(super) fn key_strings(key: &EntityKey) -> Vec<String> {
    key.0
        .iter()
        .map(|part| key_to_string(&Value::from(part)))
        .collect()
}

/// At least one entity with exactly the table's join keys, and with the name `only`.
fn declared_entities<'a>(
    catalog: &'a ControlState,
    table: &TableRows,
    project: Option<&str>,
    only: Option<&str>,
) -> Result<Vec<&'a Entity>, Failure> {
    let is_in_scope = |entity: &&Entity| project.is_none_or(|project| project_of(&entity.name) == project);
    let has_join_keys = |entity: &&Entity| {
        let keys = &entity.join_keys;
        let names = table.names();
        keys.len() == names.len()
            && keys.iter().all(|key| names.contains(&key.name))
            && only.is_none_or(|it| it == local_name(&entity.name))
    };
    let (declared, others): (Vec<&Entity>, Vec<&Entity>) = catalog
        .entities
        .values()
        .filter(is_in_scope)
        .partition(has_join_keys);
    if !declared.is_empty() {
        return Ok(declared);
    }
    let describe = |entity: &Entity| {
        let names: Vec<&String> = entity.join_keys.iter().map(|key| &key.name).collect();
        format!("`{}` has {}", local_name(&entity.name), quoted(&names))
    };
    let known: Vec<String> = others.into_iter().map(describe).collect();
    let hint = match (project, known.is_empty()) {
        (Some(project), true) => {
            format!("project `{project}` has no entities; select another one with --project")
        }
        (None, true) => "the cluster has no entities".to_owned(),
        (Some(project), false) => format!("in project `{project}`, {}", known.join(", ")),
        (None, false) => known.join(", "),
    };
    let named = only.map(|it| format!(" `{it}`")).unwrap_or_default();
    let reason = format!(
        "no entity{named} has the join keys {}; {hint}",
        table.quoted_names()
    );
    Err(Failure::invalid("entities", reason))
}

fn check_types(join_keys: &[JoinKey], table: &TableRows) -> Result<(), Failure> {
    for key in join_keys {
        for (row, value) in table.column(&key.name).unwrap_or_default().iter().enumerate() {
            let fits = match value {
                Value::String(text) => key_part(text, key.data_type, Spelling::Any).is_some(),
                other => other
                    .key_part()
                    .is_some_and(|part| part.data_type() == key.data_type),
            };
            if !fits {
                let reason = format!("{value} in row {} is not of type {}", row + 1, key.data_type);
                return Err(Failure::invalid(format!("entities.{}", key.name), reason));
            }
        }
    }
    Ok(())
}

/// The key of one row, in the order and with the types that an entity declares; `None` if a value has no such form.
fn entity_key(join_keys: &[JoinKey], table: &TableRows, row: usize, spelling: Spelling) -> Option<EntityKey> {
    let part = |key: &JoinKey| {
        key_part(
            &key_to_string(&table.column(&key.name)?[row]),
            key.data_type,
            spelling,
        )
    };
    join_keys.iter().map(part).collect::<Option<_>>().map(EntityKey)
}

/// A string as a join key of this type, if it has such a form.
fn key_part(text: &str, data_type: DataType, spelling: Spelling) -> Option<KeyPart> {
    let value = covey_files::value_from_json(&text.into(), Some(data_type)).ok()?;
    let part = value.key_part()?;
    if spelling == Spelling::Any || key_to_string(&value) == text {
        Some(part)
    } else {
        None
    }
}

#[cfg(test)]
pub(super) mod tests {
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
            events: None,
        }
    }

    /// The views `weather` of `airport`, `routes` of `route`, and `ads.weather` of `ads.airport`. Each has the join key `origin`.
    pub(in crate::erasure) fn catalog() -> ControlState {
        let origin = ("origin", DataType::String);
        let mut catalog = ControlState::default();
        for (name, entity) in [
            ("weather", entity("airport", &[origin])),
            ("routes", entity("route", &[origin, ("number", DataType::Int64)])),
            (
                "ads.weather",
                entity("ads.airport", &[("origin", DataType::Int64)]),
            ),
        ] {
            let mut view = sample::weather();
            view.definition.name = name.to_owned();
            view.definition.entity = entity.name.clone();
            view.join_keys.clone_from(&entity.join_keys);
            catalog.views.insert(name.to_owned(), view);
            catalog.entities.insert(entity.name.clone(), entity);
        }
        catalog
    }

    fn table(columns: &[(&str, Value)]) -> TableRows {
        let (names, values): (Vec<_>, Vec<_>) = columns.iter().cloned().unzip();
        let names = names.into_iter().map(str::to_owned).collect();
        let values = values.into_iter().map(|value| vec![value]).collect();
        TableRows::new("entities", names, values).unwrap()
    }

    /// The airport `JFK` of the default project.
    pub(in crate::erasure) fn airport() -> Target {
        let rows = table(&[("origin", Value::String("JFK".to_owned()))]);
        Target::resolve(&catalog(), &rows, Some("default")).unwrap()
    }

    fn views(target: &Target) -> Vec<(&str, Vec<&EntityKey>)> {
        let views = target.views.iter();
        views
            .map(|(view, keys)| (view.definition.name.as_str(), keys.iter().collect()))
            .collect()
    }

    #[test]
    fn views_are_resolved_by_join_key_within_the_project() {
        assert_eq!(views(&airport()), [("weather", vec![&EntityKey::text("JFK")])]);
        let rows = table(&[("origin", Value::Int64(7))]);
        let number = EntityKey(vec![KeyPart::Int64(7)]);
        let own = Target::resolve(&catalog(), &rows, Some("ads")).unwrap();
        assert_eq!(views(&own), [("ads.weather", vec![&number])]);
        let all = Target::resolve(&catalog(), &rows, None).unwrap();
        assert_eq!(
            views(&all),
            [
                ("ads.weather", vec![&number]),
                ("weather", vec![&EntityKey::text("7")])
            ]
        );
    }

    #[test]
    fn join_keys_are_accepted_in_any_order_and_validated() {
        let resolve =
            |columns: &[(&str, Value)]| Target::resolve(&catalog(), &table(columns), Some("default"));
        let target = resolve(&[
            ("number", Value::Int64(7)),
            ("origin", Value::String("JFK".to_owned())),
        ])
        .unwrap();
        assert_eq!(
            *target.keys,
            KeyStrings::from([vec!["7".to_owned(), "JFK".to_owned()]])
        );
        assert_eq!(target.views[0].0.definition.name, "routes");
        let error_for = |columns: &[(&str, Value)]| resolve(columns).err().unwrap().to_string();
        let unknown = error_for(&[("card", Value::Int64(1))]);
        assert!(
            unknown.contains("`card`") && unknown.matches("`airport` has `origin`").count() == 1,
            "{unknown}"
        );
        let mistyped = error_for(&[("origin", Value::Int64(1))]);
        assert_eq!(
            mistyped,
            "entities.origin is invalid: 1 in row 1 is not of type string"
        );
    }
}
