//! The Python runtime: external models whose process is the worker in the `covey` package.
//!
//! Invariants: only worker processes load Python objects. A Python model is always verified.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use covey_proto::convert::decode_typed_signature;
use covey_runtime::artifacts::Artifacts;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::ClusterFeature;
use covey_state::registry::typed::TypedSignature;
use covey_state::registry::{Artifact, VersionSpec, component};
use serde::Deserialize;

use crate::external::{Invocation, run_to_end};
use crate::import::{Import, prepare};
use crate::registry::external::{node_rejection, workdir};
use crate::verification::ExpectedOutputs;

/// The algorithm of versions that the Python runtime serves.
pub const ALGORITHM: &str = "python";
/// The required name of a Python model's description, by which an import is authorized before its files are read.
pub const DESCRIPTION_FILE: &str = "python-model.json";
/// Marks an unverified version whose MLflow model failed to convert, and returns other outputs than its model file.
pub const UNCONVERTED_FILE: &str = "covey-why-not-converted.txt";

/// The subdirectory of the data directory with the cached environments.
const ENVIRONMENTS_DIR: &str = "python-environments";
/// Prefixes the variables that only the package installer sees.
const INSTALLER_PREFIX: &str = "COVEY_INSTALLER_";
/// The subdirectory of its working directory in which a conversion stores its results.
const CONVERTED_DIR: &str = "covey-converted";

/// Whether this node can register Python models.
pub fn is_enabled(context: &Context) -> bool {
    context.config.python_runtime.is_some()
        && context
            .control
            .current()
            .version()
            .supports(ClusterFeature::ModelImports)
}

/// The invocation of a worker with these arguments.
pub(crate) fn worker(context: &Context, arguments: &[&str]) -> Result<Invocation, Failure> {
    let Some(python) = &context.config.python_runtime else {
        let hint = "use covey.start(python_runtime=True), or start every node with --python-runtime PYTHON";
        return Err(node_rejection(context, "not allowed to run Python models", hint));
    };
    let environments = std::path::absolute(context.config.store_path(ENVIRONMENTS_DIR));
    let environments =
        environments.map_err(|error| Failure::internal("locating the Python environments", error))?;
    let python = python.display().to_string();
    let environments = environments.display().to_string();
    let command = [python.as_str(), "-m", "covey.runtime", environments.as_str()];
    // Each library's thread pool would otherwise claim every CPU, and memory for each thread.
    let pools = ["OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS"];
    let mut environment: BTreeMap<String, String> =
        pools.map(|name| (name.to_owned(), "1".to_owned())).into();
    // Arrow's default allocator reserves address space, which counts against the memory limit.
    environment.insert("ARROW_DEFAULT_MEMORY_POOL".to_owned(), "system".to_owned());
    let inherited = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    for (name, value) in inherited {
        match name.as_str() {
            "PYTHONPATH" | "LD_LIBRARY_PATH" => environment.insert(name, value),
            _ if is_for_installer(&name) => environment.insert(format!("{INSTALLER_PREFIX}{name}"), value),
            _ => None,
        };
    }
    Ok(Invocation {
        command: command
            .iter()
            .chain(arguments)
            .map(|word| (*word).to_owned())
            .collect(),
        environment,
    })
}

fn is_for_installer(variable: &str) -> bool {
    variable.starts_with("PIP_")
        || variable.to_ascii_uppercase().ends_with("_PROXY")
        || ["HOME", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"].contains(&variable)
}

/// The result of a conversion. Paths are relative to its directory.
#[derive(Deserialize)]
struct Converted {
    inputs: Vec<String>,
    expected: PathBuf,
    relative_tolerance: f64,
    absolute_tolerance: f64,
    /// A model file for the native kernels.
    native: Option<PathBuf>,
    /// The files that the worker needs besides the description and the MLflow model.
    python: Vec<PathBuf>,
    /// An encoded `TypedSignature`, if the cluster can store one.
    typed_signature: Option<PathBuf>,
}

/// Replaces the model's own input names with the given ones.
fn rename_inputs(typed: &mut TypedSignature, own: &[String], given: Vec<String>) {
    let types = std::mem::take(&mut typed.inputs);
    let optional = std::mem::take(&mut typed.optional_inputs);
    for (own, given) in own.iter().zip(given) {
        typed.inputs.extend(types.get(own).map(|it| (given.clone(), *it)));
        if optional.contains(own) {
            typed.optional_inputs.push(given);
        }
    }
}

/// Converts the MLflow model in `import.files` as `log_model` would, in a worker. The verified version includes those files.
///
/// This runs the model's code, so the caller must be authorized for that.
pub async fn prepare_mlflow(
    context: &Context,
    caller: &Caller,
    mut import: Import,
) -> Result<VersionSpec, Failure> {
    let mut logged = std::mem::take(&mut import.files);
    let is_typed = context
        .control
        .current()
        .version()
        .supports(ClusterFeature::TypedModels);
    let is_bound = import.service.is_some() || import.reference.is_some() || !import.inputs.is_empty();
    let command = match (is_typed, is_bound) {
        (false, _) => "convert-untyped",
        (true, false) => "convert",
        (true, true) => "convert-bound",
    };
    let invocation = worker(context, &[command, CONVERTED_DIR])?;
    let workdir = workdir(context, &import.model, &logged.iter().collect::<Vec<_>>()).await?;
    let what = format!("converting model `{}`", import.model);
    let ended = tokio::time::timeout_at(caller.deadline, run_to_end(&what, &invocation, &workdir)).await;
    let ended = ended.map_err(|_| Failure::DeadlineExceeded { what: what.clone() })??;
    let directory = workdir.files().join(CONVERTED_DIR);
    let artifacts = context.artifacts.of(&import.model);
    let result = tokio::fs::read(directory.join("result.json")).await;
    let result = result.map_err(|_| Failure::invalid("model", format!("the conversion failed; {ended}")))?;
    let converted: Converted =
        serde_json::from_slice(&result).map_err(|error| Failure::internal(what, error))?;
    if import.inputs.is_empty() {
        import.inputs.clone_from(&converted.inputs);
    }
    if let Some(file) = &converted.typed_signature {
        let mut typed = decode_typed_signature(&read(&directory, file).await?)?;
        rename_inputs(&mut typed, &converted.inputs, component::expand(&import.inputs));
        import.typed = Some(typed);
    }
    import.expected = Some(ExpectedOutputs {
        file: store(&artifacts, &directory, &converted.expected).await?,
        relative_tolerance: converted.relative_tolerance,
        absolute_tolerance: converted.absolute_tolerance,
    });
    if let Some(native) = &converted.native {
        import.file = store(&artifacts, &directory, native).await?;
        match prepare(context, caller, import.clone()).await {
            Ok(mut spec) => {
                append_missing(&mut spec.artifacts, logged);
                return Ok(spec);
            }
            Err(failure @ Failure::Invalid { .. }) => {
                tracing::info!(model = import.model, %failure, "native conversion rejected")
            }
            Err(failure) => return Err(failure),
        }
    }
    import.file = store(&artifacts, &directory, Path::new(DESCRIPTION_FILE)).await?;
    for path in &converted.python {
        import.files.push(store(&artifacts, &directory, path).await?);
    }
    // A downloaded version that is registered again contains the files of its first conversion.
    logged.retain(|file| {
        import.artifacts().all(|(_, own)| own.name != file.name) && file.name != crate::import::PROFILE_FILE
    });
    import.files.extend(logged);
    prepare(context, caller, import).await
}

fn append_missing(files: &mut Vec<Artifact>, mut more: Vec<Artifact>) {
    more.retain(|file| files.iter().all(|own| own.name != file.name));
    files.extend(more);
}

async fn store(artifacts: &Artifacts, directory: &Path, file: &Path) -> Result<Artifact, Failure> {
    let content = read(directory, file).await?;
    artifacts.store(&file.display().to_string(), content.into()).await
}

async fn read(directory: &Path, file: &Path) -> Result<Vec<u8>, Failure> {
    let content = tokio::fs::read(directory.join(file)).await;
    content.map_err(|error| Failure::internal(format!("reading the converted `{}`", file.display()), error))
}
