//! A second mount of the API under `/import`, for `mlflow-export-import`.
//!
//! That tool registers a version only if its files are on local disk, in S3 or at `dbfs:`, and the MLflow client sends `dbfs:`
//! files to the tracking server. This mount therefore reports run directories as `dbfs:/…` and serves that scheme's four calls.
//!
//! Invariant: these URIs are never stored. The files belong to the runs, and other clients see them at `mlflow-artifacts:`.

use covey_state::registry::tracking::RunContent;
use serde_json::{Value as Json, json};

use super::artifact_path::{ArtifactPath, normalize_path};
use super::error::MlflowError;
use super::files;
use super::location::{artifact_uri, cluster_uri};
use super::mlmodel::MLMODEL_FILE;
use super::reply::{MlflowResult, Reply};
use super::request::MlflowRequest;
use super::versions;

const SCHEME: &str = "dbfs:";

/// Marks requests under `/import`.
#[derive(Debug, Clone, Copy)]
pub(super) struct Importing;

/// Rewrites a run's artifact URI for import requests.
pub(super) fn rewrite_artifact_uri(request: &MlflowRequest, mut content: RunContent) -> RunContent {
    if request.is_importing && content.run.files_at.is_none() {
        content.run.files_at = Some(cluster_uri(SCHEME, &content.run));
    }
    content
}

/// Rewrites a version's source to a URI that all clients can read.
pub(super) async fn source(request: &MlflowRequest, uri: &str) -> Result<String, MlflowError> {
    if !request.is_importing {
        return Ok(uri.to_owned());
    }
    let artifact_path = uri.strip_prefix(SCHEME);
    let Some(Ok(ArtifactPath::Run { id, path })) = artifact_path.map(ArtifactPath::parse) else {
        return Ok(uri.to_owned());
    };
    let run = request.source_run(&id).await?.run;
    let files = versions::files(request, &id, "").await?;
    let directory = resolve_model_directory(files.keys().map(String::as_str), &path);
    let source = format!("{}/{directory}", artifact_uri(&run));
    Ok(source.trim_end_matches('/').to_owned())
}

/// Resolves a path to a run's model directory. The tool keeps everything after the first `artifacts` in the old source, which is
/// too much of `mlflow-artifacts:/1/RUN/artifacts/model` and nothing of `runs:/RUN/model`.
fn resolve_model_directory<'p>(files: impl Iterator<Item = &'p str>, path: &'p str) -> &'p str {
    let directories = files.filter_map(|file| match file.rsplit_once('/') {
        Some((directory, name)) => (name == MLMODEL_FILE).then_some(directory),
        None => (file == MLMODEL_FILE).then_some(""),
    });
    let directories: Vec<&str> = directories.collect();
    let suffix = path.rsplit_once("/artifacts/").map(|(_, directory)| directory);
    match (&directories[..], suffix) {
        _ if directories.contains(&path) => path,
        (_, Some(directory)) if directories.contains(&directory) => directory,
        ([only], _) if path.is_empty() => only,
        _ => path,
    }
}

/// Lists a directory by full path.
pub(super) async fn list(request: MlflowRequest) -> MlflowResult {
    let directory = normalize_path(request.fields.string("path")?)?;
    let entries = files::entries(&request, request.artifact_path()?).await?;
    let to_json = |entry: &covey_state::registry::tracking::FileEntry| {
        let path = format!("/{directory}/{}", files::file_name(&entry.path));
        json!({"path": path, "is_dir": entry.bytes.is_none(), "file_size": entry.bytes.unwrap_or(0)})
    };
    let files: Vec<Json> = entries.iter().map(to_json).collect();
    Ok(Reply::new(&json!({"files": files})))
}

/// Whether a path is a directory.
pub(super) async fn status(request: MlflowRequest) -> MlflowResult {
    let artifact_path = request.artifact_path()?;
    let (ArtifactPath::Run { path, .. } | ArtifactPath::Version { path, .. }) = &artifact_path;
    let is_dir = path.is_empty() || !files::entries(&request, artifact_path.clone()).await?.is_empty();
    if !is_dir {
        files::file(&request.context, &request.caller, &request.files, &artifact_path).await?;
    }
    Ok(Reply::new(&json!({"is_dir": is_dir})))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_directory_is_recovered_from_a_mangled_path() {
        let one = ["model/MLmodel", "model/model.ubj", "notes.txt"];
        for path in ["model", "1/old/artifacts/model", ""] {
            assert_eq!(resolve_model_directory(one.into_iter(), path), "model", "{path}");
        }
        assert_eq!(resolve_model_directory(one.into_iter(), "other"), "other");
        let two = ["a/MLmodel", "b/MLmodel"];
        assert_eq!(resolve_model_directory(two.into_iter(), "1/old/artifacts/b"), "b");
        assert_eq!(
            resolve_model_directory(two.into_iter(), ""),
            "",
            "an ambiguous path is not resolved"
        );
    }
}
