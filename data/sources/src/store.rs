//! The files below a folder, of this machine or of an S3-compatible store.
//!
//! A store is found by the variables of AWS in the environment, such as `AWS_ENDPOINT_URL` and `AWS_ACCESS_KEY_ID`.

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

/// The most files of a folder, a log or a table.
pub(crate) const FILES_MAX: usize = 1_000_000;
/// The largest file that describes a table.
const DESCRIPTION_BYTES_MAX: u64 = 256 << 20;
/// For how long a request to a store is repeated.
const PATIENCE: Duration = Duration::from_secs(20);
/// An object is fetched in parts of this size, each of which has a request's time.
const PART_BYTES: u64 = 16 << 20;

/// A folder that can be read.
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

/// A file that was found.
#[derive(Debug)]
pub(crate) struct Entry {
    /// From the folder on, with slashes.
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

    /// The files in a folder of this one and below it, by their paths; none if it does not exist. Hidden files and folders, and those that
    /// begin with an underscore, are marks of the programs that write the others, and are left out.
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
                "read its folders one by one, or move old files away",
            ));
        }
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// The file that the address itself names, if it names one.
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

    /// A file, at its beginning. That of a store is copied into a temporary one that has no name.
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

    /// All bytes of a file that describes a table.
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

    /// How people know a file.
    pub(crate) fn name_of(&self, path: &str) -> String {
        let name = format!("{}/{path}", self.folder.to_string().trim_end_matches('/'));
        name.trim_end_matches('/').to_owned()
    }

    /// The refusal of a file that does not say what it should.
    pub(crate) fn damaged(&self, path: &str, reason: &dyn std::fmt::Display) -> Fault {
        let what = format!("file `{}` cannot be read: {reason}", self.name_of(path));
        Fault::new(what, "see that the table opens elsewhere")
    }

    /// The refusal of a file that lies elsewhere.
    pub(crate) fn outside(&self, path: &str) -> Fault {
        let what = format!("`{path}` is no file within `{}`", self.folder);
        Fault::new(what, "put the file itself there")
    }
}

/// The client of a bucket.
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

/// Links to folders are not followed, because they may lead back.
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
        // All parts are of the same version.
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
