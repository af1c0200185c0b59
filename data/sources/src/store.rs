//! Lists and reads the files under a local or S3-compatible directory.
//!
//! An object store is configured by the AWS environment variables, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`.

use std::fs::{File, Metadata};
use std::io::{self, Read as _, Seek as _};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use covey_files::Fault;
use futures::TryStreamExt as _;
use object_store::aws::{AmazonS3, AmazonS3Builder};
use object_store::path::Path as ObjectPath;
use object_store::{ObjectMeta, ObjectStore as _, ObjectStoreExt as _, RetryConfig};
use tokio::io::AsyncWriteExt as _;

use covey_files::address::{Folder, is_below};

/// Maximum number of files in a directory, log or table.
pub(crate) const FILES_MAX: usize = 1_000_000;
/// Maximum size of a table metadata file.
const DESCRIPTION_BYTES_MAX: u64 = 256 << 20;
/// How long an object store request is retried.
const PATIENCE: Duration = Duration::from_secs(20);
/// Download part size. Each part gets its own request timeout.
const PART_BYTES: u64 = 16 << 20;

/// A readable directory.
#[derive(Debug)]
pub(crate) struct Store {
    pub(crate) folder: Folder,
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
    pub(crate) fn open(folder: Folder) -> Result<Self, Fault> {
        let kind = match &folder {
            Folder::Local(path) => Kind::Local(
                path.canonicalize()
                    .map_err(|error| Fault::unreadable(path, &error))?,
            ),
            Folder::Bucket { name, prefix } => Kind::Bucket(connect(name)?, prefix.clone()),
        };
        Ok(Self { folder, kind })
    }

    /// Recursively lists a subdirectory, sorted by path; empty if it does not exist. Skips names that start with a dot or
    /// underscore, which writers use for marker files.
    pub(crate) async fn list(&self, below: &str) -> Result<Vec<Entry>, Fault> {
        let mut entries = match &self.kind {
            Kind::Local(root) => {
                let (root, below) = (root.clone(), below.to_owned());
                let walked = tokio::task::spawn_blocking(move || walk(&root, below)).await;
                walked.map_err(|error| failed(&self.folder, &error))??
            }
            Kind::Bucket(bucket, prefix) => {
                let listed = objects(bucket, prefix, below).await;
                listed.map_err(|error| failed(&self.folder, &error))?
            }
        };
        if entries.len() > FILES_MAX {
            let what = format!("`{}` has more than {FILES_MAX} files", self.folder);
            return Err(Fault::new(
                what,
                "read its subdirectories separately, or move old files elsewhere",
            ));
        }
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// Returns the entry if the address points to a single file.
    pub(crate) async fn single(&self) -> Option<Entry> {
        let version = match &self.kind {
            Kind::Local(root) => version_of_file(&root.metadata().ok().filter(Metadata::is_file)?),
            Kind::Bucket(_, prefix) if prefix.is_empty() => return None,
            Kind::Bucket(bucket, prefix) => {
                version_of_object(bucket.head(&key(prefix, "").ok()?).await.ok()?)
            }
        };
        let path = String::new();
        Some(Entry { path, version })
    }

    /// Opens a file. A remote object is first copied to an anonymous temporary file.
    pub(crate) async fn file(&self, path: &str) -> Result<File, Fault> {
        let name = self.name_of(path);
        if !path.is_empty() && !is_below(path) {
            return Err(self.outside(path));
        }
        match &self.kind {
            Kind::Local(root) => {
                let unreadable = |error| Fault::unreadable(Path::new(&name), &error);
                let place: PathBuf = root.join(path).components().collect();
                let real = place.canonicalize().map_err(unreadable)?;
                match real.starts_with(root) && real.is_file() {
                    true => File::open(real).map_err(unreadable),
                    false => Err(self.outside(path)),
                }
            }
            Kind::Bucket(bucket, prefix) => fetch(bucket, prefix, path)
                .await
                .map_err(|error| failed(&name, &*error)),
        }
    }

    /// Reads a whole table metadata file.
    pub(crate) async fn bytes(&self, path: &str) -> Result<Vec<u8>, Fault> {
        let (mut file, mut bytes) = (self.file(path).await?.take(DESCRIPTION_BYTES_MAX + 1), Vec::new());
        let read = tokio::task::spawn_blocking(move || file.read_to_end(&mut bytes).map(|_| bytes)).await;
        let bytes = read.map_err(io::Error::other).flatten();
        let bytes = bytes.map_err(|error| self.damaged(path, &error))?;
        match bytes.len() as u64 > DESCRIPTION_BYTES_MAX {
            true => Err(self.damaged(path, &format!("it has more than {DESCRIPTION_BYTES_MAX} bytes"))),
            false => Ok(bytes),
        }
    }

    /// A file's name for messages.
    pub(crate) fn name_of(&self, path: &str) -> String {
        let name = format!("{}/{path}", self.folder.to_string().trim_end_matches('/'));
        name.trim_end_matches('/').to_owned()
    }

    /// The error for a corrupt file.
    pub(crate) fn damaged(&self, path: &str, reason: &dyn std::fmt::Display) -> Fault {
        let what = format!("file `{}` cannot be read: {reason}", self.name_of(path));
        Fault::new(what, "check that the table opens elsewhere")
    }

    /// The error for a file outside the directory.
    pub(crate) fn outside(&self, path: &str) -> Fault {
        let what = format!("`{path}` is not a file within `{}`", self.folder);
        Fault::new(what, "move the file into that directory")
    }
}

/// Creates a client for a bucket.
pub(crate) fn connect(name: &str) -> Result<AmazonS3, Fault> {
    covey_tls::outside::share_algorithms();
    let retry = RetryConfig {
        retry_timeout: PATIENCE,
        ..RetryConfig::default()
    };
    let bucket = AmazonS3Builder::from_env()
        .with_bucket_name(name)
        .with_retry(retry);
    bucket
        .build()
        .map_err(|error| failed(&format!("s3://{name}"), &error))
}

fn failed(name: &dyn std::fmt::Display, error: &dyn std::error::Error) -> Fault {
    let next = "check the address, and AWS_ENDPOINT_URL, AWS_REGION and the keys in the environment";
    Fault::new(format!("`{name}`: {error}"), next)
}

fn is_mark(name: &str) -> bool {
    name.starts_with(['.', '_'])
}

fn joined(folder: &str, name: &str) -> String {
    format!("{folder}/{name}").trim_matches('/').to_owned()
}

fn key(prefix: &str, path: &str) -> Result<ObjectPath, object_store::Error> {
    Ok(ObjectPath::parse(joined(prefix, path))?)
}

fn version_of_file(facts: &Metadata) -> String {
    let changed = facts
        .modified()
        .ok()
        .and_then(|at| at.duration_since(UNIX_EPOCH).ok());
    format!("{} {}", facts.len(), changed.unwrap_or_default().as_micros())
}

fn version_of_object(object: ObjectMeta) -> String {
    object
        .e_tag
        .unwrap_or_else(|| format!("{} {}", object.size, object.last_modified))
}

/// Does not follow directory symlinks, which may form cycles.
fn walk(root: &Path, first: String) -> Result<Vec<Entry>, Fault> {
    let (mut entries, mut folders) = (Vec::new(), vec![first]);
    while let Some(folder) = folders.pop().filter(|_| entries.len() <= FILES_MAX) {
        let place = root.join(&folder);
        let unreadable = |error| Fault::unreadable(&place, &error);
        let listed = match std::fs::read_dir(&place) {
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
            let path = joined(&folder, &name);
            match entry.path().metadata() {
                _ if is_mark(&name) => {}
                _ if entry.file_type().is_ok_and(|kind| kind.is_dir()) => folders.push(path),
                Ok(facts) if facts.is_file() => {
                    let version = version_of_file(&facts);
                    entries.push(Entry { path, version });
                }
                _ => {}
            }
        }
    }
    Ok(entries)
}

async fn objects(bucket: &AmazonS3, prefix: &str, below: &str) -> Result<Vec<Entry>, object_store::Error> {
    let folder = key(prefix, below)?;
    let (mut listed, mut entries) = (bucket.list(Some(&folder)), Vec::new());
    while let Some(object) = listed.try_next().await?.filter(|_| entries.len() <= FILES_MAX) {
        let rest = object.location.as_ref().strip_prefix(folder.as_ref());
        let rest = rest.unwrap_or_default().trim_start_matches('/');
        if !rest.split('/').any(is_mark) {
            let path = joined(below, rest);
            entries.push(Entry {
                path,
                version: version_of_object(object),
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
