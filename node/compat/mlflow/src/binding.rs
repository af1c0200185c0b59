//! The tags that bind a new version to a feature service, input names and a drift reference.
//!
//! Invariant: they are read only at registration, so later edits never change a version's inputs.

use std::collections::BTreeMap;

use covey_registry::import::Import;
use covey_registry::stale_inputs;
use covey_runtime::error::Failure;
use covey_state::access::ObjectKind;
use covey_state::catalog::revision::ServiceRef;
use covey_state::registry::tracking::RunContent;
use covey_state::registry::{Artifact, VersionSpec};

use super::artifact_path::normalize_path;
use super::error::MlflowError;
use super::registered::{RegisteredModel, Version, note};
use super::request::MlflowRequest;

const SERVICE: &str = "covey.service";
const SERVICE_REVISION: &str = "covey.service_revision";
const INPUTS: &str = "covey.inputs";
const REFERENCE: &str = "covey.reference";
const MASKED_INPUTS: &str = "covey.masked_inputs";
const TAGS: [&str; 5] = [SERVICE, SERVICE_REVISION, INPUTS, REFERENCE, MASKED_INPUTS];

/// The import options of a new version.
pub(super) struct Binding {
    pub(super) model: String,
    /// The tags that apply.
    tags: BTreeMap<&'static str, String>,
    /// The stored name of the service.
    service: Option<String>,
    revision: Option<u64>,
    inputs: Vec<String>,
    masked_inputs: Vec<String>,
    reference: Option<Artifact>,
}

impl Binding {
    /// Takes each tag from the first that has it: the version, the logged model, the run, the registered model. An empty value
    /// turns a tag off. `source` is the run or logged model with the files.
    pub(super) async fn from_tags(
        request: &MlflowRequest,
        model: &RegisteredModel,
        source: &RunContent,
    ) -> Result<Self, MlflowError> {
        let parent = match &source.run.source {
            Some(id) => optional(request.source_run(id).await)?,
            None => None,
        };
        let runs: Vec<&RunContent> = std::iter::once(source).chain(&parent).collect();
        let own = request.fields.tags()?;
        let mut tags: BTreeMap<&'static str, String> = BTreeMap::new();
        for key in TAGS {
            let value = own
                .get(key)
                .or_else(|| runs.iter().find_map(|run| run.tags.get(key)));
            let value = value
                .map(String::as_str)
                .or_else(|| model.note(0, &format!("{}{key}", note::TAG)));
            tags.extend(value.filter(|it| !it.is_empty()).map(|it| (key, it.to_owned())));
        }
        let revision = tags.get(SERVICE_REVISION).map(|text| {
            text.parse::<u64>()
                .map_err(|_| invalid(SERVICE_REVISION, text, "expected a revision number"))
        });
        let revision = revision.transpose()?;
        let service = tags
            .get(SERVICE)
            .map(|name| request.scope().resolve(name).into_owned());
        if let Some(name) = &service {
            request.files.check_read_service(name)?;
            let service = ServiceRef {
                revision,
                ..ServiceRef::current(name)
            };
            let control = &request.context.control;
            let found = control.current().definitions(service).map(drop);
            found.map_err(|failure| match control.adjust_not_found(failure) {
                failure if failure.is_transient() => MlflowError::from(failure),
                failure => invalid(SERVICE, name, &failure.to_string()),
            })?;
        }
        let names = |tag: &str| tags.get(tag).map(|text| parse_inputs(tag, text)).transpose();
        let inputs = names(INPUTS)?;
        let masked_inputs = names(MASKED_INPUTS)?;
        let reference = match tags.get(REFERENCE) {
            Some(path) => Some(find_reference(request, &runs, path).await?),
            None => None,
        };
        Ok(Self {
            model: model.model.name.clone(),
            tags,
            service,
            revision,
            inputs: inputs.unwrap_or_default(),
            masked_inputs: masked_inputs.unwrap_or_default(),
            reference,
        })
    }

    /// The import of a model file with these options.
    pub(super) fn import(&self, file: Artifact) -> Import {
        let mut import = Import::new(self.model.clone(), file);
        import.service.clone_from(&self.service);
        import.service_revision = self.revision;
        import.inputs.clone_from(&self.inputs);
        import.masked_inputs.clone_from(&self.masked_inputs);
        import.reference.clone_from(&self.reference);
        import
    }

    /// A warning if the tags name no revision, and the version may need an earlier one.
    pub(super) async fn revision_warning(
        &self,
        request: &MlflowRequest,
        spec: &VersionSpec,
    ) -> Option<String> {
        if self.revision.is_some() {
            return None;
        }
        let is_visible = |name: &str| request.visibility.lists(ObjectKind::Dataset, name);
        stale_inputs::warning(&request.context, &request.caller, spec, &is_visible).await
    }

    /// Rejects the registration if the tags caused this failure.
    pub(super) fn check_cause(&self, failure: &Failure) -> Result<(), MlflowError> {
        let is_cause = matches!(failure, Failure::Invalid { field, .. } if TAGS.contains(&format!("covey.{field}").as_str()));
        if !is_cause || self.tags.is_empty() {
            return Ok(());
        }
        let tags: Vec<String> = self
            .tags
            .iter()
            .map(|(key, value)| format!("{key}='{value}'"))
            .collect();
        Err(MlflowError::invalid(format!(
            "The model does not match the tags {}: {failure}",
            tags.join(", ")
        )))
    }
}

/// Rejects a change to one of these tags on an existing version or its copy, where it would have no effect.
pub(super) fn check_unchanged(version: Version<'_>, key: &str, value: &str) -> Result<(), MlflowError> {
    let is_same = version.note(&format!("{}{key}", note::TAG)).unwrap_or_default() == value;
    if is_same || !TAGS.contains(&key) {
        return Ok(());
    }
    let reason = "the inputs of a version are immutable; register the logged model again with this tag, or set the deployment's service";
    Err(invalid(key, value, reason))
}

/// Parses a JSON list, or names separated by commas. The client formats a Python list as `['a', 'b']`.
fn parse_inputs(tag: &str, text: &str) -> Result<Vec<String>, MlflowError> {
    let names: Vec<String> = if text.starts_with('[') {
        serde_json::from_str(text)
            .or_else(|_| serde_json::from_str(&text.replace('\'', "\"")))
            .unwrap_or_default()
    } else {
        text.split(',').map(|name| name.trim().to_owned()).collect()
    };
    if names.is_empty() || names.iter().any(String::is_empty) {
        Err(invalid(
            tag,
            text,
            "expected names separated by commas, or a JSON list",
        ))
    } else {
        Ok(names)
    }
}

/// Finds a Parquet artifact by its path in one of these runs, or by a `runs:/` URI.
async fn find_reference(
    request: &MlflowRequest,
    runs: &[&RunContent],
    uri: &str,
) -> Result<Artifact, MlflowError> {
    let (ids, path): (Vec<&str>, &str) = match uri.strip_prefix("runs:/").and_then(|it| it.split_once('/')) {
        Some((id, path)) => (vec![id], path),
        None => (runs.iter().map(|it| it.run.id.as_str()).collect(), uri),
    };
    let path = normalize_path(path).map_err(|error| invalid(REFERENCE, uri, error.reason()))?;
    if !path.ends_with(".parquet") {
        return Err(invalid(
            REFERENCE,
            uri,
            "expected the path of a .parquet artifact",
        ));
    }
    for id in ids {
        if optional(request.source_run(id).await)?.is_none() {
            continue;
        }
        if let Some(file) =
            optional(covey_tracking::file(&request.context, &request.caller, id, &path).await)?
        {
            return Ok(file.content);
        }
    }
    Err(invalid(
        REFERENCE,
        uri,
        "the run has no such artifact; log it before registering the model",
    ))
}

fn optional<T>(result: Result<T, Failure>) -> Result<Option<T>, MlflowError> {
    match result.map_err(MlflowError::from) {
        Err(error) if error.is_not_found() => Ok(None),
        result => result.map(Some),
    }
}

fn invalid(tag: &str, value: &str, reason: &str) -> MlflowError {
    MlflowError::invalid(format!("Invalid value '{value}' for tag '{tag}': {reason}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_are_a_list_or_separated_by_commas() {
        for text in ["a, b c", r#"["a", "b c"]"#, "['a', 'b c']"] {
            assert_eq!(parse_inputs(INPUTS, text).unwrap(), ["a", "b c"], "{text}");
        }
        for text in ["a,,b", "[a", "[]", "[1]"] {
            assert!(parse_inputs(INPUTS, text).is_err(), "{text}");
        }
    }
}
