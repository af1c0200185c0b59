//! Reads YAML files, and the files that they refer to: from the disk in the CLI, and from a request on a node.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use covey_proto::v1;
use covey_state::jobs::custom_job::PROGRAM_BYTES_MAX;
use prost::Message as _;
use tonic::Status;

use super::{document, object, sorted};
use crate::Object;
use crate::status::rejected;

/// The maximum size of a request's documents, and of the definitions that their YAML aliases expand to.
const DOCUMENT_BYTES_MAX: usize = 16 << 20;

/// The files that a document refers to. Their paths are relative to its directory.
pub(super) struct LocalFiles<'a> {
    directory: &'a Path,
    /// The texts that a client has sent, by path. A node never reads its own disk.
    sent: Option<&'a BTreeMap<String, String>>,
    missing: Vec<String>,
}

impl LocalFiles<'_> {
    pub(super) fn path(&self, written: &Path) -> String {
        self.directory.join(written).display().to_string()
    }

    /// The path of a file that the client uploads; empty for none.
    pub(super) fn input(&self, written: Option<&Path>) -> Result<String, String> {
        match written.map(|it| self.path(it)) {
            Some(path) if self.sent.is_none() && !Path::new(&path).is_file() => Err(format!(
                "file not found: `{path}`; paths are relative to the YAML file"
            )),
            path => Ok(path.unwrap_or_default()),
        }
    }

    /// The content of a text file that is part of a definition. It is empty if the client has not sent it yet.
    pub(super) fn text(&mut self, written: &Path) -> Result<String, String> {
        let path = self.path(written);
        let Some(sent) = self.sent else {
            return read_text(Path::new(&path));
        };
        let text = sent.get(&path).cloned();
        self.missing.extend(text.is_none().then_some(path));
        Ok(text.unwrap_or_default())
    }
}

/// The definitions in files, or in the `.yaml` and `.yml` files of directories, sorted by kind.
pub fn load(paths: &[PathBuf]) -> Result<Vec<Object>, Status> {
    let mut objects = Vec::new();
    for path in paths {
        let before = objects.len();
        for file in yaml_files(path).map_err(|error| unreadable(path, &error))? {
            let text = fs::read_to_string(&file).map_err(|error| unreadable(&file, &error))?;
            parse(&file, &text, None, |object| {
                objects.push(object);
                Ok(())
            })?;
        }
        if objects.len() == before {
            let message = format!("`{}` contains no definitions", path.display());
            return Err(rejected(
                message,
                "pass a YAML file, or a directory of them, with -f",
            ));
        }
    }
    sorted(objects)
}

/// Serves `ParseDocuments`.
pub fn parse_documents(request: &v1::ParseDocumentsRequest) -> Result<v1::ParseDocumentsReply, Status> {
    let check_size = |bytes: usize| match bytes {
        0..=DOCUMENT_BYTES_MAX => Ok(()),
        _ => Err(rejected(
            format!("`documents` exceed the limit of {DOCUMENT_BYTES_MAX} bytes"),
            "apply fewer files at a time",
        )),
    };
    check_size(request.encoded_len())?;
    let (mut objects, mut missing_files, mut bytes) = (Vec::new(), Vec::new(), 0);
    for v1::Document { path, text } in &request.documents {
        missing_files.extend(parse(Path::new(path), text, Some(&request.files), |object| {
            bytes += object.encoded_len();
            objects.push(object);
            check_size(bytes)
        })?);
    }
    let complete = sorted(objects)?.into_iter().filter(|_| missing_files.is_empty());
    Ok(v1::ParseDocumentsReply {
        definitions: complete.map(crate::definition).collect(),
        missing_files,
    })
}

/// Passes the definitions of one file to `add`, and returns the paths of the files that were not sent.
fn parse(
    file: &Path,
    text: &str,
    sent: Option<&BTreeMap<String, String>>,
    mut add: impl FnMut(Object) -> Result<(), Status>,
) -> Result<Vec<String>, Status> {
    let mut local = LocalFiles {
        directory: file.parent().unwrap_or(Path::new("")),
        sent,
        missing: Vec::new(),
    };
    for document in document::documents(text) {
        let parsed =
            object(&document, &mut local).map_err(|error| error.in_file(&file.display().to_string()));
        add(parsed.map_err(|message| {
            rejected(
                message,
                "correct the file and apply it again; nothing has changed",
            )
        })?)?;
    }
    Ok(local.missing)
}

/// The file itself, or the YAML files in the directory, sorted by name.
fn yaml_files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !path.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let mut files = fs::read_dir(path)?
        .map(|entry| Ok(entry?.path()))
        .collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.extension().is_some_and(|it| it == "yaml" || it == "yml"));
    files.sort();
    Ok(files)
}

fn unreadable(path: &Path, error: &std::io::Error) -> Status {
    rejected(
        format!("file `{}`: {error}", path.display()),
        "check the path and its permissions, then retry",
    )
}

fn read_text(path: &Path) -> Result<String, String> {
    let display = path.display();
    let read_error = |error: std::io::Error| format!("`{display}` cannot be read as text: {error}");
    if path.metadata().map_err(read_error)?.len() > PROGRAM_BYTES_MAX as u64 {
        return Err(format!(
            "`{display}` exceeds the job limit of {PROGRAM_BYTES_MAX} bytes"
        ));
    }
    std::fs::read_to_string(path).map_err(read_error)
}
