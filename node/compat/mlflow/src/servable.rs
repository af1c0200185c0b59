//! Builds servable model versions from logged artifacts.
//!
//! A client logs a directory with the model in its library's format, plus the files that Python needs to load it. If a file has a
//! supported format, the version serves that model. Otherwise the files are only stored, and the first explains why.

use std::collections::BTreeMap;

use bytes::Bytes;
use covey_formats::Format;
use covey_registry::registry::check_cluster;
use covey_registry::scorer::{FILES_ONLY_ALGORITHM, READ_TIMEOUT, Scorer};
use covey_runtime::error::Failure;
use covey_runtime::memory::Purpose;
use covey_state::registry::{Artifact, FeatureKind, SignatureField, VersionSpec};

use super::error::MlflowError;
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
/// What to do with a model that only Python can read.
const ADVICE: &str = "Log it with mlflow.xgboost, mlflow.lightgbm (its `booster_`), mlflow.catboost or mlflow.onnx and register that, or \
     serve it as an external model with `covey model import`";

/// A version to register, and why it cannot be served, if it cannot.
pub(super) struct PreparedVersion {
    pub(super) spec: VersionSpec,
    pub(super) unservable_reason: Option<String>,
    /// The location of its files, if they are outside the cluster.
    pub(super) external_uri: Option<String>,
}

/// Prepares a version from files keyed by path.
pub(super) async fn prepare_version(
    request: &MlflowRequest,
    files: BTreeMap<String, Artifact>,
) -> Result<PreparedVersion, MlflowError> {
    let mut errors = Vec::new();
    for path in candidates(files.keys()) {
        match read(request, &files[path]).await {
            Ok((algorithm, signature)) => {
                let mut spec = VersionSpec {
                    algorithm,
                    signature,
                    ..VersionSpec::default()
                };
                let first = [(path, &files[path])].into_iter();
                let others = files.iter().filter(|(other, _)| *other != path);
                spec.artifacts = with_registry_names(first.chain(others))?;
                return Ok(PreparedVersion {
                    spec,
                    unservable_reason: None,
                    external_uri: None,
                });
            }
            Err(failure) if failure.is_transient() => return Err(failure.into()),
            Err(failure) => errors.push(format!("`{path}`: {failure}")),
        }
    }
    let explanation = match errors.as_slice() {
        [] => explain_no_model(files.keys()),
        errors => format!(
            "no file has a model that can be served here: {}. {ADVICE}",
            errors.join("; ")
        ),
    };
    prepare_unservable(request, explanation, &files).await
}

/// Prepares a version whose files are stored but cannot be served.
pub(super) async fn prepare_unservable(
    request: &MlflowRequest,
    explanation: String,
    files: &BTreeMap<String, Artifact>,
) -> Result<PreparedVersion, MlflowError> {
    let text = Bytes::from(explanation.clone());
    let mut artifacts = vec![
        request
            .context
            .artifacts
            .store(UNSERVABLE_REASON_FILE, text)
            .await?,
    ];
    // A downloaded version may contain a stale reason file.
    let files = files.iter().filter(|(path, _)| *path != UNSERVABLE_REASON_FILE);
    artifacts.extend(with_registry_names(files)?);
    let spec = VersionSpec {
        artifacts,
        algorithm: FILES_ONLY_ALGORITHM.to_owned(),
        ..VersionSpec::default()
    };
    Ok(PreparedVersion {
        spec,
        unservable_reason: Some(explanation),
        external_uri: None,
    })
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
fn explain_no_model<'f>(mut paths: impl Iterator<Item = &'f String>) -> String {
    let is_pickle =
        |path: &&String| path.ends_with(".pkl") || path.ends_with(".joblib") || path.ends_with(".skops");
    match paths.find(is_pickle) {
        Some(path) => format!("`{path}` is a Python pickle, which Covey does not run. {ADVICE}"),
        None => format!("there is no XGBoost, LightGBM, CatBoost or ONNX model among its files. {ADVICE}"),
    }
}

/// The algorithm and the inputs of the model in a file.
async fn read(request: &MlflowRequest, file: &Artifact) -> Result<(String, Vec<SignatureField>), Failure> {
    let (context, caller) = (&request.context, &request.caller);
    check_cluster(context)?;
    // Release each candidate's memory after reading it.
    let reading = caller.attempt();
    let memory = file.bytes.saturating_mul(READ_FACTOR);
    reading.reserve(&context.memory.requests, READING, memory)?;
    let bytes = context.artifacts.load(file).await?;
    let read = move || {
        let scorer = Scorer::import(&bytes)?;
        let inputs = scorer.inputs().into_iter().enumerate();
        let signature = inputs.map(|(position, input)| field(position, input)).collect();
        Ok((scorer.algorithm().to_owned(), signature))
    };
    let name = format!("reading model file {}", file.digest);
    let limit = caller.remaining().min(READ_TIMEOUT);
    let found: Result<(String, Vec<SignatureField>), Failure> =
        context.background.run(&name, limit, read).await?;
    // The directory may contain an external model descriptor, which is registered differently.
    found.and_then(|(algorithm, signature)| match Format::from_name(&algorithm) {
        Some(_) => Ok((algorithm, signature)),
        None => Err(Failure::invalid("file", "it describes an external model")),
    })
}

/// A model input. Libraries name unnamed inputs `f0`, `f1` and so on.
fn field(position: usize, (name, kind): (Option<&str>, FeatureKind)) -> SignatureField {
    SignatureField {
        name: name.map_or_else(|| format!("f{position}"), str::to_owned),
        kind,
    }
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
        let explanation = explain_no_model([&"MLmodel".to_owned(), &"model.pkl".to_owned()].into_iter());
        assert!(
            explanation.starts_with("`model.pkl` is a Python pickle") && explanation.contains("mlflow.onnx"),
            "{explanation}"
        );
    }
}
