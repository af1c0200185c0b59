//! Lists and reads the files under a local or S3-compatible directory.
//!
//! An object store is configured by the AWS environment variables, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`.

use std::fs::{File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use covey_files::FileReadError;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use tokio::io::AsyncWriteExt as _;

use covey_files::address::{StorageLocation, is_safe_relative_path};

/// Maximum number of files in a directory, log or table.
pub(crate) const FILES_MAX: usize = 1_000_000;
/// Maximum size of a table metadata file.
const METADATA_BYTES_MAX: u64 = 256 << 20;
/// How long an object store request is retried.
const RETRY_TIMEOUT: Duration = Duration::from_secs(20);
/// Download part size. Each part gets its own request timeout.
const PART_BYTES: u64 = 16 << 20;

/// A readable directory.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) directory: StorageLocation,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    Local(PathBuf),
    Bucket(AmazonS3, String),
}

/// A listed file.
#[derive(Debug)]
pub(crate) struct Entry {
    /// Slash-separated path relative to the directory.
    pub(crate) path: String,
    /// Changes with its content.
    pub(crate) version: String,
}

impl Store {
    pub(crate) fn open(directory: StorageLocation) -> Result<Self, FileReadError> {
        let kind = match &directory {
            StorageLocation::Local(path) => Kind::Local(
                path.canonicalize()
                    .map_err(|error| FileReadError::unreadable(path, &error))?,
            ),
            StorageLocation::Bucket { name, prefix } => Kind::Bucket(connect(name)?, prefix.clone()),
        };
        Ok(Self { directory, kind })
    }

    /// Recursively lists a subdirectory, sorted by path; empty if it does not exist. Skips names that start with a dot or
    /// underscore, which writers use for marker files.
    pub(crate) async fn list(&self, subdirectory: &str) -> Result<Vec<Entry>, FileReadError> {
        let mut entries = match &self.kind {
            Kind::Local(root) => {
                let (root, subdirectory) = (root.clone(), subdirectory.to_owned());
                let walked = tokio::task::spawn_blocking(move || walk(&root, subdirectory)).await;
                walked.map_err(|error| store_error(&self.directory, &error))??
            }
            Kind::Bucket(bucket, prefix) => {
                let listed = objects(bucket, prefix, subdirectory).await;
                listed.map_err(|error| store_error(&self.directory, &error))?
            }
        };
        if entries.len() > FILES_MAX {
            let message = format!("`{}` has more than {FILES_MAX} files", self.directory);
            return Err(FileReadError::new(
                message,
                "read its subdirectories separately, or move old files elsewhere",
            ));
        }
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// Returns the entry if the address points to a single file.
    pub(crate) async fn single(&self) -> Option<Entry> {
        let version = match &self.kind {
            Kind::Local(root) => file_version(&root.metadata().ok().filter(Metadata::is_file)?),
            Kind::Bucket(_, prefix) if prefix.is_empty() => return None,
            Kind::Bucket(bucket, prefix) => object_version(bucket.head(&key(prefix, "").ok()?).await.ok()?),
        };
        let path = String::new();
        Some(Entry { path, version })
    }

    /// Opens a file. A remote object is first copied to an anonymous temporary file.
    pub(crate) async fn file(&self, path: &str) -> Result<File, FileReadError> {
        let name = self.display_name(path);
        if !path.is_empty() && !is_safe_relative_path(path) {
            return Err(self.outside_error(path));
        }
        match &self.kind {
            Kind::Local(root) => {
                let unreadable = |error| FileReadError::unreadable(Path::new(&name), &error);
                let full_path: PathBuf = root.join(path).components().collect();
                let resolved = full_path.canonicalize().map_err(unreadable)?;
                match resolved.starts_with(root) && resolved.is_file() {
                    true => File::open(resolved).map_err(unreadable),
                    false => Err(self.outside_error(path)),
                }
            }
            Kind::Bucket(bucket, prefix) => fetch(bucket, prefix, path)
                .await
                .map_err(|error| store_error(&name, &*error)),
        }
    }

    /// Reads a whole table metadata file.
    pub(crate) async fn bytes(&self, path: &str) -> Result<Vec<u8>, FileReadError> {
        let (mut file, mut bytes) = (self.file(path).await?.take(METADATA_BYTES_MAX + 1), Vec::new());
        let read = tokio::task::spawn_blocking(move || file.read_to_end(&mut bytes).map(|_| bytes)).await;
        let bytes = read.map_err(io::Error::other).flatten();
        let bytes = bytes.map_err(|error| self.corrupt_error(path, &error))?;
        match bytes.len() as u64 > METADATA_BYTES_MAX {
            true => Err(self.corrupt_error(path, &format!("it has more than {METADATA_BYTES_MAX} bytes"))),
            false => Ok(bytes),
        }
    }

    /// A file's name for messages.
    pub(crate) fn display_name(&self, path: &str) -> String {
        let name = format!("{}/{path}", self.directory.to_string().trim_end_matches('/'));
        name.trim_end_matches('/').to_owned()
    }

    /// The error for a corrupt file.
    pub(crate) fn corrupt_error(&self, path: &str, reason: &dyn std::fmt::Display) -> FileReadError {
        let message = format!("file `{}` cannot be read: {reason}", self.display_name(path));
        FileReadError::new(message, "check that the table opens elsewhere")
    }

    /// The error for a file outside the directory.
    pub(crate) fn outside_error(&self, path: &str) -> FileReadError {
        let message = format!("`{path}` is not a file within `{}`", self.directory);
        FileReadError::new(message, "move the file into that directory")
    }
}

/// Creates a client for a bucket.
pub(crate) fn connect(name: &str) -> Result<AmazonS3, FileReadError> {
    covey_tls::external::install_crypto_provider();
    let retry = RetryConfig {
        retry_timeout: RETRY_TIMEOUT,
        ..RetryConfig::default()
    };
    let bucket = AmazonS3Builder::from_env()
        .with_bucket_name(name)
        .with_retry(retry);
    bucket
        .build()
        .map_err(|error| store_error(&format!("s3://{name}"), &error))
}

fn store_error(name: &dyn std::fmt::Display, error: &dyn std::error::Error) -> FileReadError {
    let hint = "check the address, and AWS_ENDPOINT_URL, AWS_REGION and the keys in the environment";
    FileReadError::new(format!("`{name}`: {error}"), hint)
}

fn is_marker(name: &str) -> bool {
    name.starts_with(['.', '_'])
}

fn join_path(directory: &str, name: &str) -> String {
    format!("{directory}/{name}").trim_matches('/').to_owned()
}

fn key(prefix: &str, path: &str) -> Result<ObjectPath, object_store::Error> {
    Ok(ObjectPath::parse(join_path(prefix, path))?)
}

fn file_version(metadata: &Metadata) -> String {
    let modified = metadata
        .modified()
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    format!("{} {}", metadata.len(), modified.unwrap_or_default().as_micros())
}

fn object_version(object: ObjectMeta) -> String {
    object
        .e_tag
        .unwrap_or_else(|| format!("{} {}", object.size, object.last_modified))
}

/// Does not follow directory symlinks, which may form cycles.
fn walk(root: &Path, first: String) -> Result<Vec<Entry>, FileReadError> {
    let (mut entries, mut directories) = (Vec::new(), vec![first]);
    while let Some(directory) = directories.pop().filter(|_| entries.len() <= FILES_MAX) {
        let full_path = root.join(&directory);
        let unreadable = |error| FileReadError::unreadable(&full_path, &error);
        let listed = match std::fs::read_dir(&full_path) {
            Err(error)
                if matches!(
                    error.kind(),
                    io::ErrorKind::NotFound | io::ErrorKind::NotADirectory
                ) =>
            {
                continue;
            }
            listed => listed.map_err(unreadable)?,
        };
        for entry in listed {
            let entry = entry.map_err(unreadable)?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let path = join_path(&directory, &name);
            match entry.path().metadata() {
                _ if is_marker(&name) => {}
                _ if entry.file_type().is_ok_and(|kind| kind.is_dir()) => directories.push(path),
                Ok(metadata) if metadata.is_file() => {
                    let version = file_version(&metadata);
                    entries.push(Entry { path, version });
                }
                _ => {}
            }
        }
    }
    Ok(entries)
}

async fn objects(
    bucket: &AmazonS3,
    prefix: &str,
    subdirectory: &str,
) -> Result<Vec<Entry>, object_store::Error> {
    let directory = key(prefix, subdirectory)?;
    let (mut listed, mut entries) = (bucket.list(Some(&directory)), Vec::new());
    while let Some(object) = listed.try_next().await?.filter(|_| entries.len() <= FILES_MAX) {
        let rest = object.location.as_ref().strip_prefix(directory.as_ref());
        let rest = rest.unwrap_or_default().trim_start_matches('/');
        if !rest.split('/').any(is_marker) {
            let path = join_path(subdirectory, rest);
            entries.push(Entry {
                path,
                version: object_version(object),
            });
        }
    }
    Ok(entries)
}

async fn fetch(
    bucket: &AmazonS3,
    prefix: &str,
    path: &str,
) -> Result<File, Box<dyn std::error::Error + Send + Sync>> {
    let key = key(prefix, path)?;
    let head = bucket.head(&key).await?;
    let mut copy = tokio::fs::File::from_std(tempfile::tempfile()?);
    for part in 0..head.size.div_ceil(PART_BYTES) {
        // Require the same object version for all parts.
        let options = object_store::GetOptions {
            if_match: head.e_tag.clone(),
            range: Some((part * PART_BYTES..head.size.min((part + 1) * PART_BYTES)).into()),
            ..Default::default()
        };
        copy.write_all(&bucket.get_opts(&key, options).await?.bytes().await?)
            .await?;
    }
    copy.flush().await?;
    let mut copy = copy.into_std().await;
    copy.rewind()?;
    Ok(copy)
}
