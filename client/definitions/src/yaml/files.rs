//! Reads YAML files, and the files that they refer to: from the disk in the CLI, and from a request on a node.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use covey_proto::v1;
use covey_state::jobs::custom_job::PROGRAM_BYTES_MAX;
use prost::Message as _;
use tonic::Status;

use super::{document, object};
use crate::status::rejected;
use crate::{Defined as _, Kind, Object};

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
        if text.is_none() {
            self.missing.push(path);
        }
        Ok(text.unwrap_or_default())
    }
}

/// The definitions of the files that have been parsed.
#[derive(Default)]
struct Parsed {
    objects: Vec<Object>,
    files: BTreeMap<(Kind, String), PathBuf>,
    missing_files: Vec<String>,
    bytes: usize,
}

/// The definitions in files, or in the `.yaml` and `.yml` files of directories, sorted by kind.
pub fn load(paths: &[PathBuf]) -> Result<Vec<Object>, Status> {
    let mut parsed = Parsed::default();
    for path in paths {
        let before = parsed.objects.len();
        for file in yaml_files(path).map_err(|error| unreadable(path, &error))? {
            let bytes = fs::read(&file).map_err(|error| unreadable(&file, &error))?;
            let text = String::from_utf8(bytes).map_err(|_| {
                rejected(
                    format!("file `{}` is not valid UTF-8", file.display()),
                    "save it as UTF-8",
                )
            })?;
            parsed.add(&file, &text, None)?;
        }
        if parsed.objects.len() == before {
            let message = format!("`{}` contains no definitions", path.display());
            return Err(rejected(
                message,
                "pass a YAML file, or a directory of them, with -f",
            ));
        }
    }
    parsed.objects.sort_by_key(Object::kind);
    Ok(parsed.objects)
}

/// Serves `ParseDocuments`.
pub fn parse_documents(request: &v1::ParseDocumentsRequest) -> Result<v1::ParseDocumentsReply, Status> {
    check_size(request.encoded_len())?;
    let mut parsed = Parsed::default();
    for v1::Document { path, text } in &request.documents {
        parsed.add(Path::new(path), text, Some(&request.files))?;
    }
    parsed.objects.sort_by_key(Object::kind);
    let definitions = if parsed.missing_files.is_empty() {
        parsed.objects.into_iter().map(crate::definition).collect()
    } else {
        Vec::new()
    };
    Ok(v1::ParseDocumentsReply {
        definitions,
        missing_files: parsed.missing_files,
    })
}

impl Parsed {
    fn add(
        &mut self,
        file: &Path,
        text: &str,
        sent: Option<&BTreeMap<String, String>>,
    ) -> Result<(), Status> {
        let mut local = LocalFiles {
            directory: file.parent().unwrap_or(Path::new("")),
            sent,
            missing: Vec::new(),
        };
        let name = file.display().to_string();
        for document in document::documents(text) {
            let object = object(&document, &mut local).map_err(|error| {
                rejected(
                    error.in_file(&name),
                    "correct the file and apply it again; nothing has changed",
                )
            })?;
            if let Some(first) = self
                .files
                .insert((object.kind(), object.name().to_owned()), file.to_owned())
            {
                let message = format!(
                    "{} is defined twice, in `{}` and `{name}`",
                    object.title(),
                    first.display()
                );
                return Err(rejected(
                    message,
                    "keep one of the two definitions; nothing has changed",
                ));
            }
            self.bytes += object.encoded_len();
            self.objects.push(object);
            if sent.is_some() {
                check_size(self.bytes)?;
            }
        }
        self.missing_files.extend(local.missing);
        Ok(())
    }
}

fn check_size(bytes: usize) -> Result<(), Status> {
    if bytes > DOCUMENT_BYTES_MAX {
        return Err(rejected(
            format!("`documents` exceed the limit of {DOCUMENT_BYTES_MAX} bytes"),
            "apply fewer files at a time",
        ));
    }
    Ok(())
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
