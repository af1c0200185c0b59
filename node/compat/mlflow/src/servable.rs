//! Builds servable model versions from logged artifacts.
//!
//! A client logs a directory with the model in its library's format, plus the files that Python needs to load it. The Python runtime
//! converts and verifies it if possible. Otherwise a model file in a supported format is served unverified. Failing that, the files are
//! only stored, and the first explains why.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use covey_formats::Format;
use covey_registry::registry::check_cluster;
use covey_registry::scorer::{FILES_ONLY_ALGORITHM, READ_TIMEOUT, Scorer};
use covey_registry::{import, python};
use covey_runtime::error::{Failure, chain};
use covey_runtime::memory::Purpose;
use covey_state::registry::{Artifact, VersionSpec};

use super::binding::Binding;
use super::error::MlflowError;
use super::mlmodel::{MLMODEL_FILE, MlModel};
use super::names::{FILE_BYTES_MAX, escape_path};
use super::request::MlflowRequest;

/// The purpose of the reserved memory, for error messages.
const READING: Purpose = Purpose {
    what: "reading this model",
    hint: "use a smaller model",
};
/// The memory that reading a model needs for each byte of its file: the file itself, its plain form and its compiled form.
const READ_FACTOR: u64 = 4;
/// The file that says why a version cannot be served.
const UNSERVABLE_REASON_FILE: &str = "covey-why-not-served.txt";
/// Model file extensions, from most to least likely.
const EXTENSIONS: [&str; 8] = ["ubj", "xgb", "lgb", "cb", "cbm", "onnx", "json", "txt"];
/// The file stem that clients use for the model.
const STEM: &str = "model";
/// The name of the reference profile, chosen not to collide with a logged file.
const PROFILE_FILE: &str = "covey-profile.json";
/// The part of a request's time that conversion leaves for registering the version.
const REGISTRATION_TIME: Duration = Duration::from_secs(15);
/// The maximum length of a conversion error in a status message, in characters.
const REASON_CHARS_MAX: usize = 1_000;
/// The alternative to the Python runtime.
const ADVICE: &str = "Alternatively, use Covey's `log_model`, or log the model with mlflow.xgboost, mlflow.lightgbm (its \
     `booster_`), mlflow.catboost or mlflow.onnx";

/// A version to register.
pub(super) struct PreparedVersion {
    pub(super) spec: VersionSpec,
    /// Why it cannot be served, or may predict incorrectly.
    pub(super) status_message: Option<String>,
    /// The location of its files, if they are outside the cluster.
    pub(super) external_uri: Option<String>,
}

impl PreparedVersion {
    const fn new(spec: VersionSpec, status_message: Option<String>) -> Self {
        Self {
            spec,
            status_message,
            external_uri: None,
        }
    }
}

/// Prepares a version from files keyed by path.
pub(super) async fn prepare_version(
    request: &MlflowRequest,
    binding: &Binding,
    files: &BTreeMap<String, Artifact>,
) -> Result<PreparedVersion, MlflowError> {
    let mlmodel = Arc::new(read_mlmodel(request, files).await?);
    let (obstacle, has_failed) = match conversion_obstacle(request, &binding.model, &mlmodel) {
        Some(obstacle) => (obstacle, false),
        None => match convert(request, binding, files).await {
            Ok(spec) => return Ok(PreparedVersion::new(spec, None)),
            // Clients retry this error.
            Err(failure @ Failure::Busy { .. }) => return Err(failure.into()),
            Err(failure) => {
                binding.check_cause(&failure)?;
                let reason: String = chain(&failure).chars().take(REASON_CHARS_MAX).collect();
                let reason = format!("Conversion in the Python runtime failed: {reason}");
                if matches!(&failure, Failure::Invalid { field, .. } if field == "verification") {
                    return prepare_unservable(request, reason, files).await;
                }
                if let Some(key) = mlmodel.output_metadata() {
                    let reason = format!("The model file alone would ignore the metadata `{key}`. {reason}");
                    return prepare_unservable(request, reason, files).await;
                }
                (reason, true)
            }
        },
    };
    let mut paths = candidates(files.keys());
    let mut errors = Vec::new();
    paths.retain(|path| mlmodel.predicts_with(path));
    for path in paths {
        match import_file(request, binding, &mlmodel, &files[path]).await {
            Ok(spec) => {
                let spec = with_files(spec, path, files)?;
                if has_failed {
                    return prepare_unconverted(request, &mlmodel, spec, &obstacle).await;
                }
                let ignored = mlmodel.output_metadata();
                let message = ignored.map(|key| {
                    format!("The model file is served, which ignores the metadata `{key}`. {obstacle}")
                });
                return Ok(PreparedVersion::new(spec, message));
            }
            Err(failure) if failure.is_transient() => return Err(failure.into()),
            Err(failure) => {
                binding.check_cause(&failure)?;
                errors.push(format!("`{path}`: {failure}"));
            }
        }
    }
    let explanation = match errors.as_slice() {
        [] => explain_no_model(files.keys(), &obstacle),
        errors => format!(
            "no file has a model that can be served here: {}. {obstacle}. {ADVICE}",
            errors.join("; ")
        ),
    };
    prepare_unservable(request, explanation, files).await
}

/// Checks that the caller may register a copy of a version under the model `target`.
pub(super) fn check_copy(request: &MlflowRequest, spec: &VersionSpec, target: &str) -> Result<(), Failure> {
    if spec.algorithm == python::ALGORITHM {
        request.files.check_run_python(target)
    } else {
        Ok(())
    }
}

/// Prepares a version whose files are stored but cannot be served.
pub(super) async fn prepare_unservable(
    request: &MlflowRequest,
    explanation: String,
    files: &BTreeMap<String, Artifact>,
) -> Result<PreparedVersion, MlflowError> {
    let text = Bytes::from(explanation.clone());
    let store = request
        .context
        .groups
        .artifacts_of_caller(&request.caller)
        .await?;
    let mut artifacts = vec![store.store(UNSERVABLE_REASON_FILE, text).await?];
    // A downloaded version may contain a stale reason file.
    let files = files.iter().filter(|(path, _)| *path != UNSERVABLE_REASON_FILE);
    artifacts.extend(with_registry_names(files)?);
    let spec = VersionSpec {
        artifacts,
        algorithm: FILES_ONLY_ALGORITHM.to_owned(),
        ..VersionSpec::default()
    };
    Ok(PreparedVersion::new(spec, Some(explanation)))
}

/// Prepares a version that serves its model file after a failed conversion, but never in place of another output of MLflow's.
async fn prepare_unconverted(
    request: &MlflowRequest,
    mlmodel: &MlModel,
    mut spec: VersionSpec,
    reason: &str,
) -> Result<PreparedVersion, MlflowError> {
    if mlmodel.predicts_scores() && spec.classes.is_empty() {
        let message = format!("The model file is served unverified. {reason}");
        return Ok(PreparedVersion::new(spec, Some(message)));
    }
    let message = format!("The model file is served unverified, and not at /invocations. {reason}");
    let store = request
        .context
        .groups
        .artifacts_of_caller(&request.caller)
        .await?;
    let text = Bytes::from(message.clone());
    spec.artifacts
        .push(store.store(python::UNCONVERTED_FILE, text).await?);
    Ok(PreparedVersion::new(spec, Some(message)))
}

async fn read_mlmodel(
    request: &MlflowRequest,
    files: &BTreeMap<String, Artifact>,
) -> Result<MlModel, Failure> {
    let Some(file) = files.get(MLMODEL_FILE) else {
        return Ok(MlModel::default());
    };
    let context = &request.context;
    let memory = file.bytes.saturating_mul(READ_FACTOR);
    request
        .caller
        .reserve(&context.memory.requests, READING, memory)?;
    let bytes = context.artifacts.load(file).await?;
    Ok(MlModel(String::from_utf8_lossy(&bytes).into_owned()))
}

/// Why the Python runtime cannot be used; `None` if it can.
fn conversion_obstacle(request: &MlflowRequest, model: &str, mlmodel: &MlModel) -> Option<String> {
    if !mlmodel.is_from_mlflow() {
        Some("The Python runtime requires a model that MLflow saved".to_owned())
    } else if !python::is_enabled(&request.context) {
        Some("To serve it, start the nodes with --python-runtime, or use covey.start(python_runtime=True), and register it again".to_owned())
    } else if !request.files.may_run_python(model) {
        Some(format!(
            "To serve it, register it again with the permission `run model/{model}`"
        ))
    } else {
        None
    }
}

/// Converts and verifies the model in the Python runtime.
async fn convert(
    request: &MlflowRequest,
    binding: &Binding,
    files: &BTreeMap<String, Artifact>,
) -> Result<VersionSpec, Failure> {
    let mut import = binding.import(files[MLMODEL_FILE].clone());
    for (path, file) in files {
        let name = escape_path(path).replace('/', "%2F");
        if name.len() > FILE_BYTES_MAX {
            return Err(Failure::invalid(
                "files",
                format!("the path `{path}` is longer than {FILE_BYTES_MAX} bytes when escaped"),
            ));
        }
        import.files.push(Artifact { name, ..file.clone() });
    }
    let deadline = request.caller.deadline - REGISTRATION_TIME.min(request.caller.remaining() / 2);
    let caller = request.caller.attempt().with_deadline(deadline);
    let converted = Box::pin(python::prepare_mlflow(&request.context, &caller, import));
    let converted = tokio::time::timeout_at(deadline, converted).await;
    converted.map_err(|_| Failure::DeadlineExceeded {
        what: "converting the model".to_owned(),
    })?
}

/// Imports a model file without verification.
async fn import_file(
    request: &MlflowRequest,
    binding: &Binding,
    mlmodel: &Arc<MlModel>,
    file: &Artifact,
) -> Result<VersionSpec, Failure> {
    let names = input_names(request, Arc::clone(mlmodel), file).await?;
    let mut options = binding.import(file.clone());
    if options.inputs.is_empty() {
        options.inputs = names;
    }
    let caller = request.caller.attempt();
    import::prepare(&request.context, &caller, options).await
}

/// Gives an imported version all logged files, with the model file at `path` first.
fn with_files(
    spec: VersionSpec,
    path: &str,
    files: &BTreeMap<String, Artifact>,
) -> Result<VersionSpec, MlflowError> {
    let mut files = files.clone();
    // A downloaded version may contain a stale reason file.
    files.remove(python::UNCONVERTED_FILE);
    if let Some(profile) = spec.artifacts.iter().find(|it| Some(it.digest) == spec.profile) {
        files.insert(PROFILE_FILE.to_owned(), profile.clone());
    }
    let others = files.iter().filter(|(other, _)| *other != path);
    let artifacts = with_registry_names(files.get_key_value(path).into_iter().chain(others))?;
    Ok(VersionSpec { artifacts, ..spec })
}

/// Gives the files valid registry names.
fn with_registry_names<'f>(
    files: impl Iterator<Item = (&'f String, &'f Artifact)>,
) -> Result<Vec<Artifact>, MlflowError> {
    let named = |(path, file): (&String, &Artifact)| {
        let name = escape_path(path);
        if name.len() > FILE_BYTES_MAX {
            let reason = format!(
                "The path '{path}' is too long to be registered; the limit is {FILE_BYTES_MAX} bytes"
            );
            return Err(MlflowError::invalid(reason));
        }
        Ok(Artifact { name, ..file.clone() })
    };
    files.map(named).collect()
}

/// The files that may be the model, the likeliest first.
fn candidates<'f>(paths: impl Iterator<Item = &'f String>) -> Vec<&'f String> {
    let rank = |path: &'f String| {
        let name = path.rsplit('/').next()?;
        let (stem, extension) = name.rsplit_once('.')?;
        let rank = EXTENSIONS.iter().position(|known| *known == extension)?;
        let is_candidate = !["json", "txt"].contains(&extension) || stem == STEM;
        is_candidate.then_some((stem != STEM, rank, path))
    };
    let mut found: Vec<_> = paths.filter_map(rank).collect();
    found.sort_unstable();
    found.into_iter().map(|(.., path)| path).collect()
}

/// Explains why files without a model candidate cannot be served.
fn explain_no_model<'f>(mut paths: impl Iterator<Item = &'f String>, obstacle: &str) -> String {
    let is_pickle =
        |path: &&String| path.ends_with(".pkl") || path.ends_with(".joblib") || path.ends_with(".skops");
    match paths.find(is_pickle) {
        Some(path) => format!("`{path}` is a Python pickle. {obstacle}. {ADVICE}"),
        None => format!(
            "there is no XGBoost, LightGBM, CatBoost or ONNX model among its files, or custom code wraps it. {obstacle}. {ADVICE}"
        ),
    }
}

/// Checks that a file can be served as it is, and returns its input names. Libraries call unnamed inputs `f0`, `f1` and so on.
async fn input_names(
    request: &MlflowRequest,
    mlmodel: Arc<MlModel>,
    file: &Artifact,
) -> Result<Vec<String>, Failure> {
    let context = &request.context;
    let caller = &request.caller;
    check_cluster(context)?;
    // Release each candidate's memory after reading it.
    let reading = caller.attempt();
    let memory = file.bytes.saturating_mul(READ_FACTOR);
    reading.reserve(&context.memory.requests, READING, memory)?;
    let bytes = context.artifacts.load(file).await?;
    let read = move || -> Result<Vec<String>, Failure> {
        let scorer = Scorer::import(&bytes)?;
        // The directory may contain an external model descriptor, which is registered differently.
        if Format::from_name(scorer.algorithm()).is_none() {
            return Err(Failure::invalid("file", "it describes an external model"));
        }
        if let Some(difference) = mlmodel.known_difference(&bytes) {
            return Err(Failure::invalid("file", difference));
        }
        let inputs = scorer.inputs().into_iter().enumerate();
        Ok(inputs
            .map(|(position, (name, _))| name.map_or_else(|| format!("f{position}"), str::to_owned))
            .collect())
    };
    let name = format!("reading model file {}", file.digest);
    context
        .background
        .run(&name, caller.remaining().min(READ_TIMEOUT), read)
        .await?
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate_paths(paths: &[&str]) -> Vec<String> {
        let paths: Vec<String> = paths.iter().map(|path| (*path).to_owned()).collect();
        candidates(paths.iter()).into_iter().cloned().collect()
    }

    #[test]
    fn model_file_is_found_among_python_support_files() {
        let support_files = ["MLmodel", "conda.yaml", "requirements.txt", "input_example.json"];
        for model in [
            "model.ubj",
            "model.xgb",
            "model.lgb",
            "data/model.onnx",
            "model.json",
            "model.cb",
        ] {
            assert_eq!(candidate_paths(&[&support_files[..], &[model]].concat()), [model]);
        }
        assert_eq!(
            candidate_paths(&["extra.onnx", "model.lgb"]),
            ["model.lgb", "extra.onnx"]
        );
        assert!(candidate_paths(&["model.pkl", "MLmodel"]).is_empty());
    }

    #[test]
    fn pickle_error_suggests_alternatives() {
        let explanation = explain_no_model([&"MLmodel".to_owned(), &"model.pkl".to_owned()].into_iter(), "");
        assert!(
            explanation.starts_with("`model.pkl` is a Python pickle") && explanation.contains("mlflow.onnx"),
            "{explanation}"
        );
    }
}
