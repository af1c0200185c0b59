//! Artifact locations: in the cluster, or at an experiment's `artifact_location`.
//!
//! Invariant: nodes never access an external location. Clients do so directly, with their own credentials.

use covey_state::tracking::{Experiment, Run, RunKind, RunSpec};

use super::asked::Asked;
use super::places::{SCHEME, plain};
use super::refused::Refused;

/// The allowed schemes. HTTP is excluded, because clients would send their cluster tokens to a host that another user chose.
const STORES: [&str; 8] = ["file", "s3", "gs", "wasbs", "abfss", "hdfs", "r2", "b2"];

/// Parses a new experiment's location. As in MLflow, a relative path resolves against the server's working directory.
pub(super) fn read(location: &str) -> Result<String, Refused> {
    let refuse = |why: &str| {
        Err(Refused::invalid(format!(
            "Invalid value '{location}' for parameter 'artifact_location' supplied: {why}"
        )))
    };
    if location.contains(['#', ';', '?']) || plain(location).is_err() {
        return refuse("it can't include fragments, params, a query or '..'");
    }
    match location.split_once(":/") {
        Some((scheme, _)) if STORES.contains(&scheme) => Ok(location.to_owned()),
        Some(_) => refuse(&format!(
            "use a path or a URI with one of the schemes {}, or omit it to keep the files in the cluster",
            STORES.join(", ")
        )),
        None => match std::path::absolute(location) {
            Ok(path) => Ok(path.to_string_lossy().into_owned()),
            Err(_) => refuse("it is not an absolute path"),
        },
    }
}

/// An experiment's artifact root.
pub(super) fn of_experiment(experiment: &Experiment) -> String {
    let here = || format!("{SCHEME}/{}", experiment.id);
    experiment.files_at.clone().unwrap_or_else(here)
}

/// A run's artifact URI.
pub(super) fn artifact_uri(run: &Run) -> String {
    run.files_at.clone().unwrap_or_else(|| in_cluster(SCHEME, run))
}

/// The URI of a run's in-cluster directory, with this scheme.
pub(super) fn in_cluster(scheme: &str, run: &Run) -> String {
    below(&format!("{scheme}/{}", run.experiment), run.kind, &run.id)
}

fn below(root: &str, kind: RunKind, id: &str) -> String {
    let root = root.trim_end_matches('/');
    match kind {
        RunKind::Run => format!("{root}/{id}/artifacts"),
        RunKind::Model => format!("{root}/models/{id}/artifacts"),
    }
}

/// Places a new run's artifacts under its experiment's location, if it has one.
pub(super) async fn placed(asked: &Asked, spec: RunSpec) -> Result<RunSpec, Refused> {
    let experiment = covey_tracking::experiment(&asked.context, &asked.caller, spec.experiment).await?;
    let files_at = experiment.files_at.map(|root| below(&root, spec.kind, &spec.id));
    Ok(RunSpec { files_at, ..spec })
}

/// Whether a version's source is inside the run's external artifact directory.
pub(super) fn holds(run: &Run, source: &str) -> bool {
    let local = |place: &str| place.strip_prefix("file://").unwrap_or(place).to_owned();
    let inner = |folder: &String| Some(local(source).strip_prefix(&local(folder))?.to_owned());
    let inner = run.files_at.as_ref().and_then(inner);
    inner.is_some_and(|inner| (inner.is_empty() || inner.starts_with('/')) && plain(&inner).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_location_is_a_place_outside_the_cluster() {
        for location in ["s3://bucket/runs", "file:///mnt/runs", "/mnt/runs"] {
            assert_eq!(read(location).unwrap(), location);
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
            assert!(read(location).is_err(), "{location}");
        }
    }
}
