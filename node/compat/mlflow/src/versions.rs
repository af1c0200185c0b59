//! Versions of registered models.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_registry::registry;
use covey_run_search::filter::{self, VERSIONS};
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::registry::Artifact;
use serde_json::json;

use super::artifact_path::{ArtifactPath, Source};
use super::binding::{self, Binding};
use super::error::MlflowError;
use super::models::{annotate, candidates, mark_deleted, parse_notes, remove_aliases};
use super::registered::{RegisteredModel, STAGES, Version, note};
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, MlflowRequest};
use super::search::select;
use super::servable::{PreparedVersion, check_copy, prepare_unservable, prepare_version};
use super::{importer, location};

/// The default and maximum page sizes.
const PAGE_DEFAULT: usize = 10_000;
const PAGE_MAX: usize = 200_000;
/// The stages whose existing versions can be archived by a transition.
const ACTIVE: [&str; 2] = [STAGES[1], STAGES[2]];

/// The number of the version that a request names.
pub(super) fn number(fields: &Fields) -> Result<u64, MlflowError> {
    let text = fields.string_or_empty("version").unwrap_or_default();
    let number = fields.integer("version").map_err(|_| {
        MlflowError::invalid(format!("Parameter 'version' must be an integer, got '{text}'."))
    })?;
    let number = number.ok_or_else(|| fields.missing("version"))?;
    u64::try_from(number)
        .map_err(|_| MlflowError::not_found(format!("Model Version (version={number}) not found")))
}

async fn respond(request: &MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(request, request.fields.string("name")?).await?;
    let version = found.version(number(&request.fields)?)?;
    Ok(Reply::new(&json!({"model_version": version.json()})))
}

/// Lists a run's directory recursively, by relative path.
pub(super) async fn files(
    request: &MlflowRequest,
    id: &str,
    root: &str,
) -> Result<BTreeMap<String, Artifact>, MlflowError> {
    let context = &request.context;
    let caller = &request.caller;
    let mut directories = vec![root.to_owned()];
    let mut found = BTreeMap::new();
    while let Some(directory) = directories.pop() {
        for entry in covey_tracking::files(context, caller, id, &directory).await? {
            if entry.bytes.is_none() {
                directories.push(entry.path);
                continue;
            }
            let file = covey_tracking::file(context, caller, id, &entry.path).await?;
            let relative = entry.path.strip_prefix(root).unwrap_or(&entry.path);
            found.insert(relative.trim_start_matches('/').to_owned(), file.content);
        }
    }
    Ok(found)
}

/// Whether the source is in the external artifact directory of the requested run or logged model.
async fn is_external(request: &MlflowRequest, source: &str) -> Result<bool, MlflowError> {
    for field in ["run_id", "model_id"] {
        let Some(id) = request.fields.optional_string(field)? else {
            continue;
        };
        match request.source_run(id).await.map_err(MlflowError::from) {
            Ok(found) if location::contains_source(&found.run, source) => return Ok(true),
            Err(error) if !error.is_not_found() => return Err(error),
            Ok(_) | Err(_) => {}
        }
    }
    Ok(false)
}

/// Prepares a version of the model `target` from this source.
async fn prepare_from_source(
    request: &MlflowRequest,
    source: &str,
    target: &RegisteredModel,
) -> Result<PreparedVersion, MlflowError> {
    if is_external(request, source).await? {
        return prepare_external(request, source).await;
    }
    let (stored, name, selector) = match Source::parse(source)? {
        Source::Cluster(ArtifactPath::Run { id, path }) => {
            let found = request.source_run(&id).await;
            let found = match found.map_err(MlflowError::from) {
                Err(error) if error.is_not_found() => return prepare_external(request, source).await,
                found => found?,
            };
            if let Some(directory) = &found.run.files_at {
                return prepare_external(request, format!("{directory}/{path}").trim_end_matches('/')).await;
            }
            let files = files(request, &id, &path).await?;
            if files.is_empty() {
                return prepare_external(request, source).await;
            }
            let binding = Binding::from_tags(request, target, &found).await?;
            let mut prepared = prepare_version(request, &binding, &files).await?;
            let warning = binding.revision_warning(request, &prepared.spec).await;
            let messages = prepared.status_message.take().into_iter().chain(warning);
            prepared.status_message = messages.reduce(|first, second| format!("{first}; {second}"));
            let metrics = found.metrics.into_iter();
            let metrics = metrics.map(|point| (point.metric, point.value.get()));
            prepared.spec.metrics = metrics.filter(|(_, value)| value.is_finite()).collect();
            return Ok(prepared);
        }
        Source::External => return prepare_external(request, source).await,
        Source::Cluster(ArtifactPath::Version { model, number, .. }) => {
            (request.scope().resolve(&model).into_owned(), model, Ok(number))
        }
        Source::Version(model, selector) => (request.stored_model(&model), model, selector),
    };
    authorize_copy(request, &stored, &target.model.name)?;
    let found = RegisteredModel::by_stored_name(request, &stored, &name).await?;
    let number = selector.or_else(|alias| {
        let number = found
            .aliases
            .get(&super::names::to_internal_name(&alias))
            .copied();
        number.ok_or_else(|| MlflowError::not_found(format!("Registered model alias {alias} not found.")))
    })?;
    let version = found.version(number)?;
    check_copy(request, &version.version.spec, &target.model.name)?;
    for (key, value) in request.fields.tags()? {
        binding::check_unchanged(version, &key, &value)?;
    }
    Ok(PreparedVersion {
        spec: version.version.spec.clone(),
        status_message: version.note(note::STATUS_MESSAGE).map(str::to_owned),
        external_uri: version.note(note::EXTERNAL_URI).map(str::to_owned),
    })
}

/// Checks that the caller may copy a version between two models.
fn authorize_copy(request: &MlflowRequest, from: &str, to: &str) -> Result<(), MlflowError> {
    if !request
        .visibility
        .allows(Action::Write, &Object::named(ObjectKind::Model, from))
    {
        request.authorize_model(Action::Read, from)?;
    }
    request.files.check_model_copy(from, to)?;
    if request.owns(ObjectKind::Model, from) {
        Ok(())
    } else {
        Err(MlflowError::invalid(format!(
            "Invalid model version source: model '{from}' belongs to another project."
        )))
    }
}

/// A version without files.
async fn prepare_external(request: &MlflowRequest, source: &str) -> Result<PreparedVersion, MlflowError> {
    let reason = format!(
        "this cluster has no files at '{source}'; log the model to a run, and register it from there"
    );
    let prepared = prepare_unservable(request, reason, &BTreeMap::new()).await?;
    Ok(PreparedVersion {
        external_uri: Some(source.to_owned()),
        ..prepared
    })
}

pub(super) async fn create(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let context = &request.context;
    let caller = &request.caller;
    let name = fields.string("name")?;
    let source = &importer::source(&request, fields.string("source")?).await?;
    let mut notes = parse_notes(fields)?;
    notes.insert(note::SOURCE.to_owned(), source.clone());
    for (field, note) in [
        ("run_id", note::RUN),
        ("run_link", note::RUN_LINK),
        ("model_id", note::MODEL),
    ] {
        if let Some(text) = fields.optional_string(field)? {
            notes.insert(note.to_owned(), text.to_owned());
        }
    }
    let target = RegisteredModel::by_name(&request, name).await?;
    let PreparedVersion {
        spec,
        status_message,
        external_uri,
    } = prepare_from_source(&request, source, &target).await?;
    let model = target.model.name;
    notes.extend(status_message.map(|reason| (note::STATUS_MESSAGE.to_owned(), reason)));
    notes.extend(external_uri.map(|uri| (note::EXTERNAL_URI.to_owned(), uri)));
    let version = registry::register(context, caller, caller.next_request_id(), (&model, spec)).await?;
    annotate(&request, &model, version.number, notes, Vec::new()).await?;
    let found = RegisteredModel::by_name(&request, name).await?;
    Ok(Reply::new(
        &json!({"model_version": found.version(version.number)?.json()}),
    ))
}

pub(super) async fn get(request: MlflowRequest) -> MlflowResult {
    respond(&request).await
}

/// Changes the notes on the version that a request names.
async fn annotate_version(
    request: &MlflowRequest,
    set: BTreeMap<String, String>,
    remove: Vec<String>,
) -> Result<(), MlflowError> {
    let found = RegisteredModel::by_name(request, request.fields.string("name")?).await?;
    let version = found.version(number(&request.fields)?)?;
    let removed = remove.iter().map(|name| (name, ""));
    for (name, value) in set
        .iter()
        .map(|(name, value)| (name, value.as_str()))
        .chain(removed)
    {
        if let Some(key) = name.strip_prefix(note::TAG) {
            binding::check_unchanged(version, key, value)?;
        }
    }
    annotate(request, &found.model.name, version.version.number, set, remove).await
}

pub(super) async fn update(request: MlflowRequest) -> MlflowResult {
    if request.fields.has("description") {
        let description = request.fields.string_or_empty("description")?.to_owned();
        let set = BTreeMap::from([(note::DESCRIPTION.to_owned(), description)]);
        annotate_version(&request, set, Vec::new()).await?;
    }
    respond(&request).await
}

/// Hides a version and removes its aliases. Fails if a deployment uses one.
pub(super) async fn delete(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let deleted = found.version(number(&request.fields)?)?.version.number;
    remove_aliases(&request, &found, |number| number == deleted).await?;
    let set = BTreeMap::from([(note::DELETED.to_owned(), "true".to_owned())]);
    mark_deleted(&request, (&found.model.name, deleted), set, Vec::new()).await?;
    record_transition(&request, &found.model.name, deleted).await?;
    Ok(Reply::empty())
}

pub(super) async fn set_tag(request: MlflowRequest) -> MlflowResult {
    let key = request.fields.string("key")?;
    let value = request.fields.string_or_empty("value")?;
    let set = BTreeMap::from([(format!("{}{key}", note::TAG), value.to_owned())]);
    annotate_version(&request, set, Vec::new()).await?;
    Ok(Reply::empty())
}

pub(super) async fn delete_tag(request: MlflowRequest) -> MlflowResult {
    let key = format!("{}{}", note::TAG, request.fields.string("key")?);
    annotate_version(&request, BTreeMap::new(), vec![key]).await?;
    Ok(Reply::empty())
}

/// Records a version's stage change or deletion on the model, which advances the model's update time.
async fn record_transition(request: &MlflowRequest, model: &str, number: u64) -> Result<(), MlflowError> {
    let set = BTreeMap::from([(note::LAST_TRANSITION.to_owned(), number.to_string())]);
    annotate(request, model, 0, set, Vec::new()).await
}

/// Parses a stage name, ignoring case.
fn stage(name: &str) -> Result<&'static str, MlflowError> {
    let found = STAGES.into_iter().find(|stage| stage.eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let known = STAGES.join(", ");
        MlflowError::invalid(format!(
            "Invalid Model Version stage: {name}. Value must be one of {known}."
        ))
    })
}

pub(super) async fn transition(request: MlflowRequest) -> MlflowResult {
    let stage = stage(request.fields.string("stage")?)?;
    let archives = request.fields.flag("archive_existing_versions")?;
    if archives && !ACTIVE.contains(&stage) {
        return Err(MlflowError::invalid(format!(
            "Model version transition cannot archive existing model versions because '{stage}' is not an Active stage. \
             Valid stages are {}",
            ACTIVE.join(", ")
        )));
    }
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let moved = found.version(number(&request.fields)?)?.version.number;
    let to = |stage: &str| BTreeMap::from([(note::STAGE.to_owned(), stage.to_owned())]);
    annotate(&request, &found.model.name, moved, to(stage), Vec::new()).await?;
    record_transition(&request, &found.model.name, moved).await?;
    if archives {
        let others = found
            .iter_versions()
            .filter(|other| other.version.number != moved && other.stage() == stage);
        for other in others {
            let archived = to(STAGES[3]);
            annotate(
                &request,
                &found.model.name,
                other.version.number,
                archived,
                Vec::new(),
            )
            .await?;
        }
    }
    respond(&request).await
}

pub(super) async fn download_uri(request: MlflowRequest) -> MlflowResult {
    let found = RegisteredModel::by_name(&request, request.fields.string("name")?).await?;
    let version = found.version(number(&request.fields)?)?;
    Ok(Reply::new(&json!({"artifact_uri": version.artifact_uri()})))
}

pub(super) async fn search(request: MlflowRequest) -> MlflowResult {
    let fields = &request.fields;
    let clauses =
        filter::parse_clauses(fields.string_or_empty("filter")?, &VERSIONS).map_err(MlflowError::invalid)?;
    let order =
        filter::parse_columns(&fields.strings("order_by")?, &VERSIONS).map_err(MlflowError::invalid)?;
    let page = (
        fields.count("max_results", PAGE_DEFAULT, PAGE_MAX)?,
        fields.string_or_empty("page_token")?,
    );
    let models = candidates(&request, &clauses).await?;
    let mut all: Vec<Version<'_>> = models.iter().flat_map(RegisteredModel::iter_versions).collect();
    // The default order is most recently updated first.
    all.sort_by_cached_key(|version| {
        let number = version.version.number;
        let changed = version.parent.updated_millis(version.version.number);
        let changed = if order.is_empty() { changed } else { 0 };
        (
            Reverse(changed),
            version.parent.name().to_owned(),
            Reverse(number),
        )
    });
    let (found, next) = select(all, &clauses, &order, page)?;
    Ok(Reply::page(
        "model_versions",
        found.iter().map(Version::json),
        next,
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stage_names_are_case_insensitive() {
        assert_eq!(stage("production").unwrap(), "Production");
        assert!(stage("Live").is_err());
    }
}
