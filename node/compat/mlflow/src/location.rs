//! Where clients are told to keep files: in the cluster, or at the `artifact_location` of an experiment.
//!
//! Invariant: no node reads or writes at such a location. Clients go there themselves, with their own credentials.

use covey_state::tracking::{Experiment, Run, RunKind, RunSpec};

use super::asked::Asked;
use super::places::{SCHEME, plain};
use super::refused::Refused;

/// The schemes of locations. HTTP is none: clients would send their tokens for this cluster to a host that somebody else has chosen.
const STORES: [&str; 8] = ["file", "s3", "gs", "wasbs", "abfss", "hdfs", "r2", "b2"];

/// The location of a new experiment. A relative path is one below the node's folder, as MLflow has it.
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
            "give a path or a URI of {}, or leave it out to keep the files in the cluster",
            STORES.join(", ")
        )),
        None => match std::path::absolute(location) {
            Ok(path) => Ok(path.to_string_lossy().into_owned()),
            Err(_) => refuse("it is no absolute path"),
        },
    }
}

/// The root of the files of an experiment's runs.
pub(super) fn of_experiment(experiment: &Experiment) -> String {
    let here = || format!("{SCHEME}/{}", experiment.id);
    experiment.files_at.clone().unwrap_or_else(here)
}

/// Where the files of a run are.
pub(super) fn artifact_uri(run: &Run) -> String {
    run.files_at.clone().unwrap_or_else(|| in_cluster(SCHEME, run))
}

/// The folder of a run in the cluster, for clients that reach it by this scheme.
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

/// A new run with its folder at the location of its experiment, if that has one.
pub(super) async fn placed(asked: &Asked, spec: RunSpec) -> Result<RunSpec, Refused> {
    let experiment = covey_tracking::experiment(&asked.context, &asked.caller, spec.experiment).await?;
    let files_at = experiment.files_at.map(|root| below(&root, spec.kind, &spec.id));
    Ok(RunSpec { files_at, ..spec })
}

/// Whether the source of a version lies in the folder that its run has outside the cluster.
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
