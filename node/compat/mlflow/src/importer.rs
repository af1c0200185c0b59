//! A second mount of the API under `/import`, for `mlflow-export-import`.
//!
//! That tool registers a version only if its files are on local disk, in S3 or at `dbfs:`, and the MLflow client sends `dbfs:`
//! files to the tracking server. This mount therefore reports run directories as `dbfs:/…` and serves that scheme's four calls.
//!
//! Invariant: these URIs are never stored. The files belong to the runs, and other clients see them at `mlflow-artifacts:`.

use covey_state::tracking::RunContent;
use serde_json::{Value as Json, json};

use super::asked::Asked;
use super::files;
use super::location::{artifact_uri, in_cluster};
use super::places::{Place, plain};
use super::refused::Refused;
use super::reply::{Answer, Reply};
use super::versions;

const SCHEME: &str = "dbfs:";
/// The file that describes a model.
const DESCRIPTION: &str = "MLmodel";

/// Marks requests under `/import`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Importing;

/// Rewrites a run's artifact URI for import requests.
pub(super) fn shown(asked: &Asked, mut content: RunContent) -> RunContent {
    if asked.is_importing && content.run.files_at.is_none() {
        content.run.files_at = Some(in_cluster(SCHEME, &content.run));
    }
    content
}

/// Rewrites a version's source to a URI that all clients can read.
pub(super) async fn source(asked: &Asked, given: &str) -> Result<String, Refused> {
    let place = given.strip_prefix(SCHEME).filter(|_| asked.is_importing);
    let Some(Ok(Place::Run { id, path })) = place.map(Place::read) else {
        return Ok(given.to_owned());
    };
    let run = covey_tracking::run(&asked.context, &asked.caller, &id).await?.run;
    let files = versions::files(asked, &id, "").await?;
    let folder = meant(files.keys().map(String::as_str), &path);
    let source = format!("{}/{folder}", artifact_uri(&run));
    Ok(source.trim_end_matches('/').to_owned())
}

/// Resolves a path to a run's model directory. The tool keeps everything after the first `artifacts` in the old source, which is
/// too much of `mlflow-artifacts:/1/RUN/artifacts/model` and nothing of `runs:/RUN/model`.
fn meant<'p>(files: impl Iterator<Item = &'p str>, path: &'p str) -> &'p str {
    let folders = files.filter_map(|file| match file.rsplit_once('/') {
        Some((folder, name)) => (name == DESCRIPTION).then_some(folder),
        None => (file == DESCRIPTION).then_some(""),
    });
    let folders: Vec<&str> = folders.collect();
    let behind = path.rsplit_once("/artifacts/").map(|(_, folder)| folder);
    match (&folders[..], behind) {
        _ if folders.contains(&path) => path,
        (_, Some(folder)) if folders.contains(&folder) => folder,
        ([only], _) if path.is_empty() => only,
        _ => path,
    }
}

/// Lists a directory by full path.
pub(super) async fn list(asked: Asked) -> Answer {
    let folder = plain(asked.fields.text("path")?)?;
    let entries = files::entries(&asked, Place::read(&folder)?).await?;
    let form = |entry: &covey_state::tracking::FileEntry| {
        let path = format!("/{folder}/{}", files::name_of(&entry.path));
        json!({"path": path, "is_dir": entry.bytes.is_none(), "file_size": entry.bytes.unwrap_or(0)})
    };
    let files: Vec<Json> = entries.iter().map(form).collect();
    Ok(Reply::new(&json!({"files": files})))
}

/// Whether a path is a directory.
pub(super) async fn status(asked: Asked) -> Answer {
    let place = Place::read(asked.fields.text("path")?)?;
    let (Place::Run { path, .. } | Place::Version { path, .. }) = &place;
    let is_folder = path.is_empty() || !files::entries(&asked, place.clone()).await?.is_empty();
    if !is_folder {
        files::file(&asked.context, &asked.caller, &place).await?;
    }
    Ok(Reply::new(&json!({"is_dir": is_folder})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_of_a_model_is_found_behind_what_the_tool_has_made_of_its_path() {
        let one = ["model/MLmodel", "model/model.ubj", "notes.txt"];
        for path in ["model", "1/old/artifacts/model", ""] {
            assert_eq!(meant(one.into_iter(), path), "model", "{path}");
        }
        assert_eq!(meant(one.into_iter(), "other"), "other");
        let two = ["a/MLmodel", "b/MLmodel"];
        assert_eq!(meant(two.into_iter(), "1/old/artifacts/b"), "b");
        assert_eq!(meant(two.into_iter(), ""), "", "an ambiguous path is not resolved");
    }
}
