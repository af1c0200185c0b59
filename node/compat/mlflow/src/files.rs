//! Streams uploads and downloads of the artifacts of runs, logged models and registered versions.

use std::collections::BTreeMap;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::response::Response;
use covey_auth::FileAccess;
use covey_http::idle::body_failure;
use covey_registry::registry;
use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::Key;
use covey_state::registry::Artifact;
use covey_state::registry::tracking::FileEntry;
use futures::StreamExt as _;
use serde_json::{Value as Json, json};

use super::artifact_path::{ArtifactPath, normalize_path};
use super::error::MlflowError;
use super::location::artifact_uri;
use super::logged_models::model;
use super::mlmodel::generated_files;
use super::names::{FILE_BYTES_MAX, escape_path};
use super::query::url_decode;
use super::reply::{MlflowResult, Reply};
use super::request::{Fields, FileRequest, MlflowRequest};
use super::runs::load_run;

/// A file that clients can download.
pub(super) enum File {
    Stored(Artifact),
    /// Generated from a version's record. It requires the same permissions as the version's model file.
    Generated {
        text: String,
        model: Artifact,
    },
}

impl File {
    fn bytes(&self) -> u64 {
        match self {
            Self::Stored(file) => file.bytes,
            Self::Generated { text, .. } => text.len() as u64,
        }
    }
}

/// The last path segment.
pub(super) fn file_name(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Uploads a file. Checks that the run exists before reading the body.
pub(super) async fn upload(FileRequest(request): FileRequest, body: Body) -> MlflowResult {
    let context = &request.context;
    let caller = &request.caller;
    let path = request.fields.string("path")?;
    let (id, path) = match request.artifact_path()? {
        ArtifactPath::Run { id, path } if !path.is_empty() => (id, path),
        ArtifactPath::Run { .. } => {
            return Err(MlflowError::invalid(format!(
                "Invalid path: '{path}' is a directory"
            )));
        }
        ArtifactPath::Version { .. } => {
            return Err(MlflowError::invalid(
                "The files of a registered version are immutable; register a new one",
            ));
        }
    };
    if covey_tracking::run(context, caller, &id)
        .await?
        .run
        .deleted_at
        .is_some()
    {
        let reason = format!("The run {id} must be in the 'active' state. Current state is deleted.");
        return Err(MlflowError::invalid(reason));
    }
    let name: String = escape_path(file_name(&path))
        .chars()
        .take(FILE_BYTES_MAX)
        .collect();
    let artifacts = context.artifacts.in_group(context.groups.group_of_run(&id));
    let mut upload = Upload::new(artifacts, &name);
    let mut parts = body.into_data_stream();
    while let Some(part) = parts.next().await {
        upload.push(part.map_err(body_failure)?).await?;
    }
    let content = upload.finish().await?;
    covey_tracking::put_file(context, caller, &id, &path, content).await?;
    Ok(Reply::empty())
}

/// The files of a registered version by their paths.
pub(super) async fn version_files(
    context: &Context,
    caller: &Caller,
    access: &FileAccess,
    model: &str,
    number: u64,
) -> Result<BTreeMap<String, File>, MlflowError> {
    let version = registry::version(context, caller, model, number).await?;
    let mut files = BTreeMap::new();
    if let Some(model) = version.spec.artifacts.first() {
        for (name, text) in generated_files(&version) {
            files.insert(
                name.to_owned(),
                File::Generated {
                    text,
                    model: model.clone(),
                },
            );
        }
    }
    // Clients download every file, but the example files may hold PII that the caller cannot read.
    let hidden = if access.hides_examples(&version) {
        version.spec.example_files()
    } else {
        version.spec.verification.iter().map(|it| it.file).collect()
    };
    for file in version
        .spec
        .artifacts
        .into_iter()
        .filter(|it| !hidden.contains(&it.digest))
    {
        files.insert(url_decode(&file.name)?, File::Stored(file));
    }
    Ok(files)
}

/// The file at an artifact path.
pub(super) async fn file(
    context: &Context,
    caller: &Caller,
    access: &FileAccess,
    artifact_path: &ArtifactPath,
) -> Result<File, MlflowError> {
    match artifact_path {
        ArtifactPath::Run { id, path } => Ok(File::Stored(
            covey_tracking::file(context, caller, id, path).await?.content,
        )),
        ArtifactPath::Version { model, number, path } => {
            let mut files = version_files(context, caller, access, model, *number).await?;
            let missing = || MlflowError::not_found(format!("No such artifact: '{path}'"));
            files.remove(path).ok_or_else(missing)
        }
    }
}

/// Streams a file as an attachment, so that browsers never render user-supplied HTML.
async fn send_file(
    context: &Context,
    caller: &Caller,
    access: &FileAccess,
    artifact_path: ArtifactPath,
) -> Result<Response, MlflowError> {
    let file = file(context, caller, access, &artifact_path).await?;
    let owner = match artifact_path {
        ArtifactPath::Run { id, path } => Key::RunFile(id, path),
        ArtifactPath::Version { model, number, .. } => Key::ModelVersion(model, number),
    };
    let bytes = file.bytes();
    let mut response = Response::new(match file {
        File::Stored(file) => Body::from_stream(access.download_from(&owner, file).await?),
        File::Generated { text, model } => {
            drop(access.download_from(&owner, model).await?);
            Body::from(text)
        }
    });
    let headers = response.headers_mut();
    headers.insert(CONTENT_LENGTH, bytes.into());
    for (name, value) in [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment"),
        (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    Ok(response)
}

pub(super) async fn download(FileRequest(request): FileRequest) -> Result<Response, MlflowError> {
    send_file(
        &request.context,
        &request.caller,
        &request.files,
        request.artifact_path()?,
    )
    .await
}

/// The browser download route for run artifacts.
pub(super) async fn download_run_artifact(request: MlflowRequest) -> Result<Response, MlflowError> {
    let artifact_path = ArtifactPath::Run {
        id: request.fields.run_id()?.to_owned(),
        path: normalize_path(request.fields.string("path")?)?,
    };
    send_file(&request.context, &request.caller, &request.files, artifact_path).await
}

/// The browser download route for model version artifacts.
pub(super) async fn download_version_artifact(request: MlflowRequest) -> Result<Response, MlflowError> {
    let number = request
        .fields
        .integer("version")?
        .and_then(|number| u64::try_from(number).ok());
    let artifact_path = ArtifactPath::Version {
        model: request.stored_model(request.fields.string("name")?),
        number: number.ok_or_else(|| request.fields.missing("version"))?,
        path: normalize_path(request.fields.string("path")?)?,
    };
    send_file(&request.context, &request.caller, &request.files, artifact_path).await
}

/// Deletes a file or a directory's contents.
pub(super) async fn delete(FileRequest(request): FileRequest) -> MlflowResult {
    let context = &request.context;
    let caller = &request.caller;
    let ArtifactPath::Run { id, path } = request.artifact_path()? else {
        return Err(MlflowError::invalid(
            "The files of a registered version are immutable",
        ));
    };
    let targets = match path.as_str() {
        "" => covey_tracking::files(context, caller, &id, "").await?,
        _ => vec![FileEntry { path, bytes: None }],
    };
    for entry in targets {
        covey_tracking::remove_file(context, caller, &id, &entry.path).await?;
    }
    Ok(Reply::empty())
}

/// A directory's immediate children, given the paths and sizes of all files.
fn children<'f>(files: impl Iterator<Item = (&'f str, u64)>, directory: &str) -> Vec<FileEntry> {
    let mut found = BTreeMap::new();
    for (path, bytes) in files {
        let relative = match directory {
            "" => Some(path),
            directory => path
                .strip_prefix(directory)
                .and_then(|rest| rest.strip_prefix('/')),
        };
        let Some(relative) = relative else { continue };
        let (end, bytes) = match relative.find('/') {
            Some(end) => (end, None),
            None => (relative.len(), Some(bytes)),
        };
        found.insert(&path[..path.len() - relative.len() + end], bytes);
    }
    let entry = |(path, bytes): (&str, Option<u64>)| FileEntry {
        path: path.to_owned(),
        bytes,
    };
    found.into_iter().map(entry).collect()
}

fn entry_json(path: &str, bytes: Option<u64>) -> Json {
    match bytes {
        Some(bytes) => json!({"path": path, "is_dir": false, "file_size": bytes}),
        None => json!({"path": path, "is_dir": true}),
    }
}

/// A directory's immediate children.
pub(super) async fn entries(
    request: &MlflowRequest,
    directory: ArtifactPath,
) -> Result<Vec<FileEntry>, MlflowError> {
    let context = &request.context;
    let caller = &request.caller;
    Ok(match directory {
        ArtifactPath::Run { id, path } => covey_tracking::files(context, caller, &id, &path).await?,
        ArtifactPath::Version { model, number, path } => {
            let files = version_files(context, caller, &request.files, &model, number).await?;
            children(
                files.iter().map(|(path, file)| (path.as_str(), file.bytes())),
                &path,
            )
        }
    })
}

/// Lists a directory by file name.
pub(super) async fn list(request: MlflowRequest) -> MlflowResult {
    let entries = entries(&request, request.artifact_path()?).await?;
    let files: Vec<Json> = entries
        .iter()
        .map(|entry| entry_json(file_name(&entry.path), entry.bytes))
        .collect();
    Ok(Reply::new(&json!({"files": files})))
}

/// The requested directory, which defaults to the root.
fn parse_directory(fields: &Fields, name: &str) -> Result<String, MlflowError> {
    normalize_path(fields.string_or_empty(name)?)
}

async fn list_directory(
    request: &MlflowRequest,
    run: &covey_state::registry::tracking::Run,
    directory: &str,
) -> MlflowResult {
    let entries = covey_tracking::files(&request.context, &request.caller, &run.id, directory).await?;
    let files: Vec<Json> = entries
        .iter()
        .map(|entry| entry_json(&entry.path, entry.bytes))
        .collect();
    Ok(Reply::new(
        &json!({"root_uri": artifact_uri(run), "files": files}),
    ))
}

/// Lists a run's directory by full path.
pub(super) async fn list_run_artifacts(request: MlflowRequest) -> MlflowResult {
    let found = load_run(&request).await?;
    list_directory(&request, &found.run, &parse_directory(&request.fields, "path")?).await
}

/// Lists a logged model's directory by full path.
pub(super) async fn list_model_artifacts(request: MlflowRequest) -> MlflowResult {
    let found = model(&request, request.fields.string("model_id")?).await?;
    list_directory(
        &request,
        &found.run,
        &parse_directory(&request.fields, "artifact_directory_path")?,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn directory_lists_each_child_once() {
        let files = [
            ("MLmodel", 1),
            ("data/a", 2),
            ("data/b/c", 3),
            ("data/b/d", 4),
            ("database", 5),
        ];
        let list_children = |directory| {
            let entries = children(files.into_iter(), directory).into_iter();
            entries
                .map(|entry| format!("{} {:?}", entry.path, entry.bytes))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            list_children(""),
            ["MLmodel Some(1)", "data None", "database Some(5)"]
        );
        assert_eq!(list_children("data"), ["data/a Some(2)", "data/b None"]);
        assert_eq!(list_children("MLmodel"), Vec::<String>::new());
    }
}
