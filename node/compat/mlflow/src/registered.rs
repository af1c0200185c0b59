//! A registered model with its versions, as MLflow sees it.
//!
//! Covey's registry holds all models, versions and aliases. MLflow's extra metadata (descriptions, tags, stages, sources) is
//! stored in notes. Covey never deletes models or versions, because deployments, pipelines and the audit trail refer to them.
//! Deleting one through MLflow hides it from MLflow clients.

use std::collections::{BTreeMap, BTreeSet};

use covey_registry::registry;
use covey_run_search::filter::Entity;
use covey_state::access::project::local_name;
use covey_state::registry::notes::Notes;
use covey_state::registry::{Model, ModelVersion};
use serde_json::{Value as Json, json};

use super::artifact_path;
use super::error::MlflowError;
use super::request::MlflowRequest;
use super::run_json::{millis, pairs};
use super::search::{Searchable, Value};

/// The stages of versions.
pub(super) const STAGES: [&str; 4] = ["None", "Staging", "Production", "Archived"];
/// The tag that marks an MLflow prompt. Models without it are not prompts.
const PROMPT_TAG: &str = "mlflow.prompt.is_prompt";

/// Note keys. The tag and alias keys are prefixes, followed by the name.
pub(super) mod note {
    /// A model's MLflow name, if it differs from Covey's.
    pub(crate) const NAME: &str = "name";
    pub(crate) const DESCRIPTION: &str = "description";
    pub(crate) const TAG: &str = "tag.";
    /// An alias's MLflow name, if it differs from Covey's.
    pub(crate) const ALIAS: &str = "alias.";
    /// A model's next version number at its last deletion. Older versions are hidden.
    pub(crate) const FIRST_VERSION: &str = "first";
    pub(crate) const DELETED: &str = "deleted";
    /// The creation time in milliseconds, if it differs from Covey's record after a re-creation or rename.
    pub(crate) const CREATED_AT: &str = "made";
    /// A version's original creator, after a rename.
    pub(crate) const CREATED_BY: &str = "maker";
    /// The model's version that most recently changed stage or was deleted.
    pub(crate) const LAST_TRANSITION: &str = "moved";
    pub(crate) const STAGE: &str = "stage";
    pub(crate) const SOURCE: &str = "source";
    pub(crate) const RUN: &str = "run_id";
    pub(crate) const RUN_LINK: &str = "run_link";
    pub(crate) const MODEL: &str = "model_id";
    /// The location of a version's files, if they are outside the cluster.
    pub(crate) const EXTERNAL_URI: &str = "elsewhere";
    /// Why a version cannot be served, or why its conversion failed.
    pub(crate) const STATUS_MESSAGE: &str = "status_message";
}

/// A model with its aliases, notes and versions.
#[derive(Debug, Clone)]
pub(super) struct RegisteredModel {
    pub(super) model: Model,
    /// Version numbers by Covey's alias name.
    pub(super) aliases: BTreeMap<String, u64>,
    notes: BTreeMap<u64, Notes>,
    /// The visible versions, oldest first.
    pub(super) versions: Vec<ModelVersion>,
}

/// A version of a registered model.
#[derive(Debug, Clone, Copy)]
pub(super) struct Version<'r> {
    pub(super) parent: &'r RegisteredModel,
    pub(super) version: &'r ModelVersion,
}

impl RegisteredModel {
    /// Loads a model by its MLflow name.
    pub(super) async fn by_name(request: &MlflowRequest, name: &str) -> Result<Self, MlflowError> {
        Self::by_stored_name(request, &request.stored_model(name), name).await
    }

    /// Loads a model by its stored name. An error calls it `name`.
    pub(super) async fn by_stored_name(
        request: &MlflowRequest,
        stored: &str,
        name: &str,
    ) -> Result<Self, MlflowError> {
        let missing = || MlflowError::not_found(format!("Registered Model with name={name} not found"));
        let found = registry::model(&request.context, &request.caller, stored).await;
        let model = found
            .map_err(MlflowError::from)
            .map_err(|error| if error.is_not_found() { missing() } else { error })?;
        let found = Self::load(request, model).await?;
        if found.is_deleted() { Err(missing()) } else { Ok(found) }
    }

    /// Loads a model's aliases, notes and versions, even if it is deleted.
    pub(super) async fn load(request: &MlflowRequest, model: Model) -> Result<Self, MlflowError> {
        let context = &request.context;
        let caller = &request.caller;
        let aliases = registry::aliases(context, caller, &model.name).await?;
        let notes = covey_tracking::notes(context, caller, &model.name).await?;
        let versions = registry::versions(context, caller, &model.name).await?;
        let mut found = Self {
            model,
            aliases,
            notes,
            versions: Vec::new(),
        };
        let first = found.first_version();
        let is_visible = |version: &ModelVersion| {
            version.number >= first && found.note(version.number, note::DELETED).is_none()
        };
        found.versions = versions.into_iter().filter(is_visible).collect();
        Ok(found)
    }

    /// The first version number since the model's last deletion.
    pub(super) fn first_version(&self) -> u64 {
        let first = self.note(0, note::FIRST_VERSION);
        first.and_then(|first| first.parse().ok()).unwrap_or(0)
    }

    /// Whether an MLflow client deleted the model and no version has been registered since.
    pub(super) fn is_deleted(&self) -> bool {
        self.note(0, note::DELETED).is_some() && self.first_version() >= self.model.next_version
    }

    /// A note on a version, or on the model itself with the number 0.
    pub(super) fn note(&self, number: u64, name: &str) -> Option<&str> {
        self.notes.get(&number)?.texts.get(name).map(String::as_str)
    }

    /// All notes on a version, or on the model itself with the number 0.
    pub(super) fn all_notes(&self, number: u64) -> BTreeMap<String, String> {
        let notes = self.notes.get(&number);
        notes.map(|notes| notes.texts.clone()).unwrap_or_default()
    }

    /// The model's MLflow name.
    pub(super) fn name(&self) -> &str {
        self.note(0, note::NAME)
            .unwrap_or_else(|| local_name(&self.model.name))
    }

    fn tags(&self, number: u64) -> BTreeMap<String, String> {
        let notes = self.notes.get(&number).into_iter().flat_map(|notes| &notes.texts);
        let tag =
            |(name, text): (&String, &String)| Some((name.strip_prefix(note::TAG)?.to_owned(), text.clone()));
        notes.filter_map(tag).collect()
    }

    /// The creation time in milliseconds.
    pub(super) fn created_millis(&self) -> i64 {
        let recorded = self.note(0, note::CREATED_AT);
        recorded
            .and_then(|created| created.parse().ok())
            .unwrap_or_else(|| millis(self.model.created_at))
    }

    /// The last update time of a version, or of the model if `number` is 0. A new version also updates the model.
    pub(super) fn updated_millis(&self, number: u64) -> i64 {
        let annotated = self.notes.get(&number).map(|notes| millis(notes.changed_at));
        let versions = self
            .versions
            .iter()
            .filter(|version| [0, version.number].contains(&number));
        let created = versions.map(|version| millis(version.created_at));
        created.chain(annotated).fold(self.created_millis(), i64::max)
    }

    /// An alias's MLflow name.
    fn alias_name<'r>(&'r self, alias: &'r str) -> &'r str {
        self.note(0, &format!("{}{alias}", note::ALIAS)).unwrap_or(alias)
    }

    pub(super) fn version(&self, number: u64) -> Result<Version<'_>, MlflowError> {
        let found = self.versions.iter().find(|version| version.number == number);
        let version = found.ok_or_else(|| {
            MlflowError::not_found(format!(
                "Model Version (name={}, version={number}) not found",
                self.name()
            ))
        })?;
        Ok(Version {
            parent: self,
            version,
        })
    }

    /// All of its versions, oldest first.
    pub(super) fn iter_versions(&self) -> impl DoubleEndedIterator<Item = Version<'_>> {
        self.versions.iter().map(|version| Version {
            parent: self,
            version,
        })
    }

    /// The newest version in each stage, or in each of these.
    pub(super) fn latest(&self, stages: &[String]) -> Vec<Version<'_>> {
        let mut seen = BTreeSet::new();
        let is_requested = |stage: &str| {
            stages.is_empty()
                || stages
                    .iter()
                    .any(|requested| requested.eq_ignore_ascii_case(stage))
        };
        let newest = self.iter_versions().rev();
        let mut latest: Vec<_> = newest
            .filter(|version| is_requested(version.stage()) && seen.insert(version.stage()))
            .collect();
        latest.reverse();
        latest
    }

    /// The model as MLflow JSON.
    pub(super) fn to_json(&self) -> Json {
        let aliases = self.aliases.iter();
        let aliases = aliases
            .map(|(alias, number)| json!({"alias": self.alias_name(alias), "version": number.to_string()}));
        json!({
            "name": self.name(),
            "creation_timestamp": self.created_millis(),
            "last_updated_timestamp": self.updated_millis(0),
            "description": self.note(0, note::DESCRIPTION).unwrap_or(&self.model.description),
            "latest_versions": self.latest(&[]).iter().map(Version::json).collect::<Vec<_>>(),
            "tags": pairs(&self.tags(0)),
            "aliases": aliases.collect::<Vec<_>>(),
        })
    }
}

impl<'r> Version<'r> {
    pub(super) fn note(&self, name: &str) -> Option<&'r str> {
        self.parent.note(self.version.number, name)
    }

    pub(super) fn stage(&self) -> &'r str {
        self.note(note::STAGE).unwrap_or(STAGES[0])
    }

    /// The creation time in milliseconds.
    pub(super) fn created_millis(&self) -> i64 {
        let recorded = self
            .note(note::CREATED_AT)
            .and_then(|created| created.parse().ok());
        recorded.unwrap_or_else(|| millis(self.version.created_at))
    }

    /// The version's creator.
    pub(super) fn created_by(&self) -> &'r str {
        self.note(note::CREATED_BY).unwrap_or(&self.version.created_by)
    }

    pub(super) fn artifact_uri(&self) -> String {
        let default_uri = || artifact_path::version_uri(&self.parent.model.name, self.version.number);
        self.note(note::EXTERNAL_URI)
            .map_or_else(default_uri, str::to_owned)
    }

    fn source(&self) -> String {
        self.note(note::SOURCE)
            .map_or_else(|| self.artifact_uri(), str::to_owned)
    }

    /// The version as MLflow JSON.
    pub(super) fn json(&self) -> Json {
        let number = self.version.number;
        let aliases = self
            .parent
            .aliases
            .iter()
            .filter(|(_, version)| **version == number);
        let aliases: Vec<&str> = aliases.map(|(alias, _)| self.parent.alias_name(alias)).collect();
        let mut tags = self.parent.tags(number);
        if let Some(typed) = self
            .version
            .spec
            .typed
            .as_ref()
            .filter(|it| !it.warnings.is_empty())
        {
            tags.insert(WARNING_TAG.to_owned(), typed.warnings.join(". "));
        }
        json!({
            "name": self.parent.name(),
            "version": number.to_string(),
            "creation_timestamp": self.created_millis(),
            "last_updated_timestamp": self.parent.updated_millis(number),
            "user_id": self.created_by(),
            "current_stage": self.stage(),
            "description": self.note(note::DESCRIPTION).unwrap_or_default(),
            "source": self.source(),
            "run_id": self.note(note::RUN).unwrap_or_default(),
            "run_link": self.note(note::RUN_LINK).unwrap_or_default(),
            "model_id": self.note(note::MODEL).unwrap_or_default(),
            "status": "READY",
            "status_message": self.note(note::STATUS_MESSAGE).unwrap_or_default(),
            "tags": pairs(&tags),
            "aliases": aliases,
        })
    }
}

/// The tag with what was ambiguous when a version was registered.
const WARNING_TAG: &str = "covey.warning";

/// A tag's value for searches.
fn tag<'r>(model: &'r RegisteredModel, number: u64, key: &str) -> Option<Value<'r>> {
    let found = model.note(number, &format!("{}{key}", note::TAG));
    if found.is_none() && key == PROMPT_TAG {
        return Some(Value::Text("false".into()));
    }
    found.map(|tag| Value::Text(tag.into()))
}

impl Searchable for RegisteredModel {
    fn value(&self, entity: Entity, key: &str) -> Option<Value<'_>> {
        match (entity, key) {
            (Entity::Tag, key) => tag(self, 0, key),
            (_, "name") => Some(Value::Text(self.name().into())),
            (_, "creation_timestamp") => Some(Value::Number(self.created_millis())),
            (_, _) => Some(Value::Number(self.updated_millis(0))),
        }
    }

    fn id(&self) -> String {
        self.model.name.clone()
    }
}

impl Searchable for Version<'_> {
    fn value(&self, entity: Entity, key: &str) -> Option<Value<'_>> {
        let number = self.version.number;
        match (entity, key) {
            (Entity::Tag, key) => tag(self.parent, number, key),
            (_, "name") => Some(Value::Text(self.parent.name().into())),
            (_, "version_number") => Some(Value::Number(i64::try_from(number).unwrap_or(i64::MAX))),
            (_, "run_id") => self.note(note::RUN).map(|run| Value::Text(run.into())),
            (_, "source_path") => Some(Value::Text(self.source().into())),
            (_, "creation_timestamp") => Some(Value::Number(self.created_millis())),
            (_, _) => Some(Value::Number(self.parent.updated_millis(number))),
        }
    }

    fn id(&self) -> String {
        format!("{}/{}", self.parent.model.name, self.version.number)
    }
}
