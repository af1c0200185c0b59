//! The names allowed in filters and order-by clauses, for each searchable kind.

/// The entity type of a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Entity {
    /// A metric: a number.
    Metric,
    /// A parameter: a string.
    Param,
    /// A tag: a string.
    Tag,
    /// A built-in attribute.
    Attribute,
    /// A dataset field: a string.
    Dataset,
}

/// An attribute's value type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    Number,
    /// Strings.
    Text,
}

/// The names for one searchable kind.
#[derive(Debug)]
pub struct Vocabulary {
    /// The allowed entity types.
    pub entities: &'static [Entity],
    /// The attributes, as (alias, canonical name, value type).
    pub attributes: &'static [(&'static str, &'static str, Kind)],
}

const DATASET_FIELDS: [&str; 3] = ["name", "digest", "context"];

/// Runs, and the models that they have logged.
pub const RUNS: Vocabulary = Vocabulary {
    entities: &[
        Entity::Metric,
        Entity::Param,
        Entity::Tag,
        Entity::Attribute,
        Entity::Dataset,
    ],
    attributes: &[
        ("run_id", "run_id", Kind::Text),
        ("run_name", "run_name", Kind::Text),
        ("run name", "run_name", Kind::Text),
        ("Run name", "run_name", Kind::Text),
        ("Run Name", "run_name", Kind::Text),
        ("user_id", "user_id", Kind::Text),
        ("status", "status", Kind::Text),
        ("start_time", "start_time", Kind::Number),
        ("created", "start_time", Kind::Number),
        ("Created", "start_time", Kind::Number),
        ("end_time", "end_time", Kind::Number),
        ("model_id", "run_id", Kind::Text),
        ("name", "run_name", Kind::Text),
        ("source_run_id", "source_run_id", Kind::Text),
        ("model_type", "model_type", Kind::Text),
        ("creation_time", "creation_time", Kind::Number),
        ("creation_timestamp", "creation_time", Kind::Number),
        ("last_updated_timestamp", "last_updated_timestamp", Kind::Number),
    ],
};

pub const EXPERIMENTS: Vocabulary = Vocabulary {
    entities: &[Entity::Attribute, Entity::Tag],
    attributes: &[
        ("name", "name", Kind::Text),
        ("experiment_id", "experiment_id", Kind::Text),
        ("creation_time", "creation_time", Kind::Number),
        ("last_update_time", "last_update_time", Kind::Number),
    ],
};

/// Registered models.
pub const MODELS: Vocabulary = Vocabulary {
    entities: &[Entity::Attribute, Entity::Tag],
    attributes: &[
        ("name", "name", Kind::Text),
        ("timestamp", "last_updated_timestamp", Kind::Number),
        ("creation_timestamp", "creation_timestamp", Kind::Number),
        ("last_updated_timestamp", "last_updated_timestamp", Kind::Number),
    ],
};

/// Versions of registered models.
pub const VERSIONS: Vocabulary = Vocabulary {
    entities: &[Entity::Attribute, Entity::Tag],
    attributes: &[
        ("name", "name", Kind::Text),
        ("version_number", "version_number", Kind::Number),
        ("run_id", "run_id", Kind::Text),
        ("source_path", "source_path", Kind::Text),
        ("creation_timestamp", "creation_timestamp", Kind::Number),
        ("last_updated_timestamp", "last_updated_timestamp", Kind::Number),
    ],
};

impl Entity {
    /// Its names, canonical name first.
    const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Metric => &["metric", "metrics"],
            Self::Param => &["parameter", "parameters", "param", "params"],
            Self::Tag => &["tag", "tags"],
            Self::Attribute => &["attribute", "attributes", "attr", "run"],
            Self::Dataset => &["dataset", "datasets"],
        }
    }

    /// Its name in error messages.
    pub(super) const fn name(self) -> &'static str {
        self.names()[0]
    }
}

impl Vocabulary {
    /// The entity with this name.
    pub(super) fn entity(&self, name: &str) -> Result<Entity, String> {
        let mut entities = self.entities.iter().copied();
        let found = entities.find(|entity| entity.names().contains(&name));
        found.ok_or_else(|| {
            let known = self.entities.iter().map(|entity| entity.name());
            format!(
                "Invalid entity type '{name}'. Valid values are {}",
                quote_list(known)
            )
        })
    }

    /// Resolves a key to its canonical name and value type.
    pub(super) fn resolve(&self, entity: Entity, key: &str) -> Result<(String, Kind), String> {
        match entity {
            Entity::Metric => Ok((key.to_owned(), Kind::Number)),
            Entity::Param | Entity::Tag => Ok((key.to_owned(), Kind::Text)),
            Entity::Dataset if DATASET_FIELDS.contains(&key) => Ok((key.to_owned(), Kind::Text)),
            Entity::Dataset => Err(format!(
                "Invalid dataset key '{key}' specified. Valid keys are {}",
                quote_list(DATASET_FIELDS)
            )),
            Entity::Attribute => {
                let known = self.attributes.iter().find(|(name, ..)| *name == key);
                known
                    .map(|(_, canonical, kind)| ((*canonical).to_owned(), *kind))
                    .ok_or_else(|| {
                        let names = self.attributes.iter().map(|(name, ..)| *name);
                        format!(
                            "Invalid attribute key '{key}' specified. Valid keys are {}",
                            quote_list(names)
                        )
                    })
            }
        }
    }
}

fn quote_list<'n>(names: impl IntoIterator<Item = &'n str>) -> String {
    let names: Vec<String> = names.into_iter().map(|name| format!("'{name}'")).collect();
    names.join(", ")
}
