//! Artifact locations: in the cluster, or at an experiment's `artifact_location`.
//!
//! Invariant: nodes never access an external location. Clients do so directly, with their own credentials.

use covey_state::registry::tracking::{Experiment, Run, RunKind, RunSpec};

use super::artifact_path::{SCHEME, normalize_path};
use super::error::MlflowError;
use super::request::MlflowRequest;

/// The allowed schemes. HTTP is excluded, because clients would send their cluster tokens to a host that another user chose.
const ALLOWED_SCHEMES: [&str; 8] = ["file", "s3", "gs", "wasbs", "abfss", "hdfs", "r2", "b2"];

/// Parses a new experiment's location. As in MLflow, a relative path resolves against the server's working directory.
pub(super) fn parse(location: &str) -> Result<String, MlflowError> {
    let reject = |reason: &str| {
        Err(MlflowError::invalid(format!(
            "Invalid value '{location}' for parameter 'artifact_location' supplied: {reason}"
        )))
    };
    if location.contains(['#', ';', '?']) || normalize_path(location).is_err() {
        return reject("it can't include fragments, params, a query or '..'");
    }
    match location.split_once(":/") {
        Some((scheme, _)) if ALLOWED_SCHEMES.contains(&scheme) => Ok(location.to_owned()),
        Some(_) => reject(&format!(
            "use a path or a URI with one of the schemes {}, or omit it to keep the files in the cluster",
            ALLOWED_SCHEMES.join(", ")
        )),
        None => match std::path::absolute(location) {
            Ok(path) => Ok(path.to_string_lossy().into_owned()),
            Err(_) => reject("it is not an absolute path"),
        },
    }
}

/// An experiment's artifact root.
pub(super) fn experiment_root(experiment: &Experiment) -> String {
    let default_uri = || format!("{SCHEME}/{}", experiment.id);
    experiment.files_at.clone().unwrap_or_else(default_uri)
}

/// A run's artifact URI.
pub(super) fn artifact_uri(run: &Run) -> String {
    run.files_at.clone().unwrap_or_else(|| cluster_uri(SCHEME, run))
}

/// The URI of a run's in-cluster directory, with this scheme.
pub(super) fn cluster_uri(scheme: &str, run: &Run) -> String {
    run_directory(&format!("{scheme}/{}", run.experiment), run.kind, &run.id)
}

fn run_directory(root: &str, kind: RunKind, id: &str) -> String {
    let root = root.trim_end_matches('/');
    match kind {
        RunKind::Run => format!("{root}/{id}/artifacts"),
        RunKind::Model => format!("{root}/models/{id}/artifacts"),
    }
}

/// Places a new run's artifacts under its experiment's location, if it has one.
pub(super) async fn with_location(request: &MlflowRequest, spec: RunSpec) -> Result<RunSpec, MlflowError> {
    let experiment = covey_tracking::experiment(&request.context, &request.caller, spec.experiment).await?;
    let files_at = experiment
        .files_at
        .map(|root| run_directory(&root, spec.kind, &spec.id));
    Ok(RunSpec { files_at, ..spec })
}

/// Whether a version's source is inside the run's external artifact directory.
pub(super) fn contains_source(run: &Run, source: &str) -> bool {
    let local = |uri: &str| uri.strip_prefix("file://").unwrap_or(uri).to_owned();
    let relative = |directory: &String| Some(local(source).strip_prefix(&local(directory))?.to_owned());
    let relative = run.files_at.as_ref().and_then(relative);
    relative.is_some_and(|relative| {
        (relative.is_empty() || relative.starts_with('/')) && normalize_path(&relative).is_ok()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn location_must_be_outside_the_cluster() {
        for location in ["s3://bucket/runs", "file:///mnt/runs", "/mnt/runs"] {
            assert_eq!(parse(location).unwrap(), location);
        }
        for location in [
            "mlflow-artifacts:/7",
            "runs:/r1",
            "https://example.org/runs",
            " HTTP://example.org",
            "s3://b/a#x",
            "s3://b/../a",
            "/a?b",
        ] {
            assert!(parse(location).is_err(), "{location}");
        }
    }
}
