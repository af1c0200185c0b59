//! Streams uploads and downloads of the artifacts of runs, logged models and registered versions.

use std::collections::BTreeMap;

use axum::Extension;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_LENGTH, CONTENT_TYPE, X_CONTENT_TYPE_OPTIONS};
use axum::http::{Extensions, HeaderValue};
use axum::response::Response;
use covey_auth::FileAccess;
use covey_http::front::Guard;
use covey_http::idle::broken;
use covey_registry::registry;
use covey_runtime::artifacts::Upload;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_state::Key;
use covey_state::registry::Artifact;
use covey_state::tracking::FileEntry;
use futures::StreamExt as _;
use serde_json::{Value as Json, json};

use super::asked::{Asked, Fields};
use super::location::artifact_uri;
use super::logged_models::model;
use super::names::{FILE_BYTES_MAX, escaped, own};
use super::places::{Place, plain};
use super::query::decoded;
use super::refused::Refused;
use super::reply::{Answer, Reply};
use super::runs::run_of;

/// The last path segment.
pub(super) fn name_of(path: &str) -> &str {
    path.rsplit('/').next().unwrap_or_default()
}

/// Uploads a file. Checks that the run exists before reading the body.
pub(super) async fn upload(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<String>,
    body: Body,
) -> Answer {
    let (id, path) = match Place::read(&path)? {
        Place::Run { id, path } if !path.is_empty() => (id, path),
        Place::Run { .. } => return Err(Refused::invalid(format!("Invalid path: '{path}' is a directory"))),
        Place::Version { .. } => {
            return Err(Refused::invalid(
                "The files of a registered version are immutable; register a new one",
            ));
        }
    };
    if covey_tracking::run(&context, &caller, &id)
        .await?
        .run
        .deleted_at
        .is_some()
    {
        let reason = format!("The run {id} must be in the 'active' state. Current state is deleted.");
        return Err(Refused::invalid(reason));
    }
    let name: String = escaped(name_of(&path)).chars().take(FILE_BYTES_MAX).collect();
    let mut upload = Upload::of_run(context.artifacts.clone(), &name);
    let mut parts = body.into_data_stream();
    while let Some(part) = parts.next().await {
        upload.push(part.map_err(broken)?).await?;
    }
    let content = upload.finish().await?;
    covey_tracking::put_file(&context, &caller, (&id, &path), content).await?;
    Ok(Reply::empty())
}

/// The files of a registered version by their paths.
pub(super) async fn of_version(
    context: &Context,
    caller: &Caller,
    (model, number): (&str, u64),
) -> Result<BTreeMap<String, Artifact>, Refused> {
    let version = registry::version(context, caller, model, number).await?;
    let files = version.spec.artifacts.into_iter();
    files.map(|file| Ok((decoded(&file.name)?, file))).collect()
}

/// The file at an artifact path.
pub(super) async fn file(context: &Context, caller: &Caller, place: &Place) -> Result<Artifact, Refused> {
    match place {
        Place::Run { id, path } => Ok(covey_tracking::file(context, caller, id, path).await?.content),
        Place::Version { model, number, path } => {
            let mut files = of_version(context, caller, (model, *number)).await?;
            let missing = || Refused::missing(format!("No such artifact: '{path}'"));
            files.remove(path).ok_or_else(missing)
        }
    }
}

/// Streams a file as an attachment, so that browsers never render user-supplied HTML.
async fn sent(
    context: &Context,
    caller: &Caller,
    access: &FileAccess,
    place: Place,
) -> Result<Response, Refused> {
    let file = file(context, caller, &place).await?;
    let owner = match place {
        Place::Run { id, path } => Key::RunFile(id, path),
        Place::Version { model, number, .. } => Key::ModelVersion(model, number),
    };
    let bytes = file.bytes;
    let mut response = Response::new(Body::from_stream(access.download_from(&owner, file).await?));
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

pub(super) async fn download(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<String>,
    extensions: Extensions,
) -> Result<Response, Refused> {
    sent(
        &context,
        &caller,
        &Guard::files(&extensions)?,
        Place::read(&path)?,
    )
    .await
}

/// The browser download route for run artifacts.
pub(super) async fn of_run(asked: Asked) -> Result<Response, Refused> {
    let place = Place::Run {
        id: asked.fields.run_id()?.to_owned(),
        path: plain(asked.fields.text("path")?)?,
    };
    sent(&asked.context, &asked.caller, &asked.files, place).await
}

/// The browser download route for model version artifacts.
pub(super) async fn of_registered(asked: Asked) -> Result<Response, Refused> {
    let number = asked
        .fields
        .number("version")?
        .and_then(|number| u64::try_from(number).ok());
    let place = Place::Version {
        model: own(asked.fields.text("name")?),
        number: number.ok_or_else(|| asked.fields.missing("version"))?,
        path: plain(asked.fields.text("path")?)?,
    };
    sent(&asked.context, &asked.caller, &asked.files, place).await
}

/// Deletes a file or a directory's contents.
pub(super) async fn delete(
    State(context): State<Context>,
    Extension(caller): Extension<Caller>,
    Path(path): Path<String>,
) -> Answer {
    let Place::Run { id, path } = Place::read(&path)? else {
        return Err(Refused::invalid("The files of a registered version are immutable"));
    };
    let gone = match path.as_str() {
        "" => covey_tracking::files(&context, &caller, &id, "").await?,
        _ => vec![FileEntry { path, bytes: None }],
    };
    for entry in gone {
        covey_tracking::remove_file(&context, &caller, &id, &entry.path).await?;
    }
    Ok(Reply::empty())
}

/// A directory's immediate children, given the paths and sizes of all files.
fn below<'f>(files: impl Iterator<Item = (&'f str, u64)>, folder: &str) -> Vec<FileEntry> {
    let mut found = BTreeMap::new();
    for (path, bytes) in files {
        let inner = match folder {
            "" => Some(path),
            folder => path.strip_prefix(folder).and_then(|rest| rest.strip_prefix('/')),
        };
        let Some(inner) = inner else { continue };
        let (end, bytes) = match inner.find('/') {
            Some(end) => (end, None),
            None => (inner.len(), Some(bytes)),
        };
        found.insert(&path[..path.len() - inner.len() + end], bytes);
    }
    let entry = |(path, bytes): (&str, Option<u64>)| FileEntry {
        path: path.to_owned(),
        bytes,
    };
    found.into_iter().map(entry).collect()
}

fn form(path: &str, bytes: Option<u64>) -> Json {
    match bytes {
        Some(bytes) => json!({"path": path, "is_dir": false, "file_size": bytes}),
        None => json!({"path": path, "is_dir": true}),
    }
}

/// A directory's immediate children.
pub(super) async fn entries(asked: &Asked, folder: Place) -> Result<Vec<FileEntry>, Refused> {
    let (context, caller) = (&asked.context, &asked.caller);
    Ok(match folder {
        Place::Run { id, path } => covey_tracking::files(context, caller, &id, &path).await?,
        Place::Version { model, number, path } => {
            let files = of_version(context, caller, (&model, number)).await?;
            below(
                files.iter().map(|(path, file)| (path.as_str(), file.bytes)),
                &path,
            )
        }
    })
}

/// Lists a directory by file name.
pub(super) async fn list(asked: Asked) -> Answer {
    let entries = entries(&asked, Place::read(asked.fields.any_text("path")?)?).await?;
    let files: Vec<Json> = entries
        .iter()
        .map(|entry| form(name_of(&entry.path), entry.bytes))
        .collect();
    Ok(Reply::new(&json!({"files": files})))
}

/// The requested directory, which defaults to the root.
fn folder(fields: &Fields, name: &str) -> Result<String, Refused> {
    plain(fields.any_text(name)?)
}

async fn listed(asked: &Asked, run: &covey_state::tracking::Run, folder: &str) -> Answer {
    let entries = covey_tracking::files(&asked.context, &asked.caller, &run.id, folder).await?;
    let files: Vec<Json> = entries
        .iter()
        .map(|entry| form(&entry.path, entry.bytes))
        .collect();
    Ok(Reply::new(
        &json!({"root_uri": artifact_uri(run), "files": files}),
    ))
}

/// Lists a run's directory by full path.
pub(super) async fn list_of_run(asked: Asked) -> Answer {
    let found = run_of(&asked).await?;
    listed(&asked, &found.run, &folder(&asked.fields, "path")?).await
}

/// Lists a logged model's directory by full path.
pub(super) async fn list_of_model(asked: Asked) -> Answer {
    let found = model(&asked, asked.fields.text("model_id")?).await?;
    listed(
        &asked,
        &found.run,
        &folder(&asked.fields, "artifact_directory_path")?,
    )
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_has_its_files_and_folders_once() {
        let files = [
            ("MLmodel", 1),
            ("data/a", 2),
            ("data/b/c", 3),
            ("data/b/d", 4),
            ("database", 5),
        ];
        let in_folder = |folder| {
            let entries = below(files.into_iter(), folder).into_iter();
            entries
                .map(|entry| format!("{} {:?}", entry.path, entry.bytes))
                .collect::<Vec<_>>()
        };
        assert_eq!(
            in_folder(""),
            ["MLmodel Some(1)", "data None", "database Some(5)"]
        );
        assert_eq!(in_folder("data"), ["data/a Some(2)", "data/b None"]);
        assert_eq!(in_folder("MLmodel"), Vec::<String>::new());
    }
}
