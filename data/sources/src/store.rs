//! Lists and reads the files under a directory on disk or in an object store.
//!
//! A path is relative to the directory, or an absolute address. Invariant: a file outside the directory is read only if the
//! store's [`Access`] allows it.

mod download;
mod local;
mod objects;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use covey_files::FileReadError;
use covey_files::address::{Address, StorageLocation, is_safe_relative_path};
use covey_files::bucket::{BucketConnections, BucketEntry, BucketName, Identity};
use parking_lot::Mutex;

pub(crate) use self::download::NeededColumns;
use crate::client::Client;

/// Maximum number of files in a directory, log or table.
pub const FILES_MAX: usize = 1_000_000;
/// The directory of a Delta table's transaction log.
pub const DELTA_LOG: &str = "_delta_log";
/// Maximum size of table metadata that is read at a time.
const METADATA_BYTES_MAX: u64 = 256 << 20;

/// What may be read in addition to a table's own directory.
#[derive(Debug, Clone)]
pub enum Access {
    /// These locations, if the table's metadata names them. Symlinks cannot lead there. Buckets are accessed through these connections.
    Listed(Vec<Address>, BucketConnections),
    /// Everything, for a command that runs with its user's own permissions.
    Any,
}

impl Default for Access {
    /// Nothing but the directory.
    fn default() -> Self {
        Self::Listed(Vec::new(), BucketConnections::default())
    }
}

impl Access {
    /// Whether an address may be read.
    pub fn allows(&self, address: &Address) -> bool {
        match self {
            Self::Listed(allowed, _) => allowed.iter().any(|root| address.is_within(root)),
            Self::Any => true,
        }
    }

    fn entry(&self, location: &StorageLocation) -> Result<Option<&BucketEntry>, FileReadError> {
        match (self, location) {
            (Self::Listed(_, connections), StorageLocation::Bucket { name, prefix }) => {
                connections.find(name, prefix)
            }
            (Self::Any, _) | (_, StorageLocation::Local(_)) => Ok(None),
        }
    }
}

/// A readable directory.
#[derive(Debug)]
pub struct Store {
    /// The directory as the user named it.
    pub directory: StorageLocation,
    /// The directory with symlinks resolved.
    pub root: StorageLocation,
    pub(crate) access: Access,
    /// Clients by bucket and by the prefix of their connection entry.
    clients: Mutex<BTreeMap<(BucketName, String), Arc<Client>>>,
}

/// A listed file.
#[derive(Debug, Clone)]
pub struct Entry {
    /// Slash-separated path relative to the directory.
    pub path: String,
    /// Changes with its content.
    pub version: String,
    /// Its size.
    pub bytes: u64,
}

/// The result of a listing.
#[derive(Debug, Default)]
pub struct Contents {
    /// The files, sorted by path.
    pub entries: Vec<Entry>,
    /// The paths that cannot be read, each with the reason.
    pub(crate) unreadable: Vec<(String, &'static str)>,
    /// A directory that has a Delta log, if any.
    pub(crate) delta_table: Option<String>,
}

/// A resolved path.
enum Target {
    Local(PathBuf),
    Object(Arc<Client>, String),
}

impl Store {
    /// Opens a directory or a single file. Fails if a local one does not exist.
    pub fn open(directory: StorageLocation, access: Access) -> Result<Self, FileReadError> {
        Ok(Self {
            root: resolve_root(&directory)?,
            directory,
            access,
            clients: Mutex::default(),
        })
    }

    /// Whether the directory is gone, or is a symlink that has changed since it was opened.
    pub(crate) fn has_moved(&self) -> bool {
        !resolve_root(&self.directory).is_ok_and(|root| root == self.root)
    }

    /// Recursively lists a subdirectory; empty if it does not exist. Skips the names that writers use for marker files.
    pub async fn list(&self, subdirectory: &str) -> Result<Contents, FileReadError> {
        let name = subdirectory.to_owned();
        let listed = match self.resolve(subdirectory)? {
            Target::Local(path) => blocking(move || local::walk(&path, &name)).await,
            Target::Object(client, key) => objects::walk(&client, &key, &name).await,
        };
        let mut contents = listed.map_err(|error| self.io_error(subdirectory, &error))?;
        self.check_count(contents.entries.len() + contents.unreadable.len())?;
        contents.entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(contents)
    }

    /// The files directly in a subdirectory whose names are greater than `after`, sorted by path.
    pub async fn children(&self, subdirectory: &str, after: &str) -> Result<Vec<Entry>, FileReadError> {
        let after = after.to_owned();
        let listed = match self.resolve(subdirectory)? {
            Target::Local(path) => blocking(move || local::children(&path, &after)).await,
            Target::Object(client, key) => objects::children(&client, &key, &after, FILES_MAX + 1).await,
        };
        let mut entries = listed.map_err(|error| self.io_error(subdirectory, &error))?;
        self.check_count(entries.len())?;
        for entry in &mut entries {
            entry.path = join_path(subdirectory, &entry.path);
        }
        entries.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(entries)
    }

    /// At least `count` of the names directly in a subdirectory, or all of them.
    pub async fn some_names(&self, subdirectory: &str, count: usize) -> Result<Vec<String>, FileReadError> {
        let names = self.resolve(subdirectory)?.names(count).await;
        names.map_err(|error| self.io_error(subdirectory, &error))
    }

    /// Like [`Self::some_names`], for a directory next to this one or to one of its ancestors. Empty without permission to list it.
    pub(crate) async fn probe(
        &self,
        place: &StorageLocation,
        count: usize,
    ) -> Result<Vec<String>, FileReadError> {
        match self.target(place.clone(), &self.root)?.names(count).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => Ok(Vec::new()),
            names => names.map_err(|error| self.io_error(&place.to_string(), &error)),
        }
    }

    /// A file's size and version; `None` if there is no such file. The empty path is the address itself.
    pub async fn head(&self, path: &str) -> Result<Option<Entry>, FileReadError> {
        let name = path.to_owned();
        let entry = match self.resolve(path)? {
            Target::Local(file) => blocking(move || local::head(&file, name)).await,
            Target::Object(client, key) => objects::head(&client, &key, name).await,
        };
        entry.map_err(|error| self.io_error(path, &error))
    }

    /// Opens a file. A remote object is first copied to an anonymous temporary file.
    pub async fn file(&self, path: &str) -> Result<File, FileReadError> {
        self.file_with(path, None).await
    }

    /// Like [`Self::file`], but of a remote Parquet file only `columns` can be read.
    pub(crate) async fn file_with(
        &self,
        path: &str,
        columns: Option<NeededColumns>,
    ) -> Result<File, FileReadError> {
        let file = match self.resolve(path)? {
            Target::Local(file) => blocking(move || local::open(&file)).await,
            Target::Object(client, key) => download::download(&client, &key, columns).await,
        };
        file.map_err(|error| self.io_error(path, &error))
    }

    /// Reads a part of a file, which must be inside the file.
    pub async fn range(&self, path: &str, range: Range<u64>) -> Result<Bytes, FileReadError> {
        if range.is_empty() {
            return Ok(Bytes::new());
        }
        if range.end - range.start > METADATA_BYTES_MAX {
            return Err(self.corrupt_error(path, &format!("it has more than {METADATA_BYTES_MAX} bytes")));
        }
        let bytes = match self.resolve(path)? {
            Target::Local(file) => blocking(move || local::read(&file, range)).await,
            Target::Object(client, key) => objects::read(&client, &key, range).await,
        };
        bytes.map_err(|error| self.io_error(path, &error))
    }

    /// A file's name for messages.
    pub fn display_name(&self, path: &str) -> String {
        if is_absolute(path) {
            return path.to_owned();
        }
        join_path(&self.directory.to_string(), path)
    }

    pub fn corrupt_error(&self, path: &str, reason: &dyn std::fmt::Display) -> FileReadError {
        let message = format!("file `{}` cannot be read: {reason}", self.display_name(path));
        FileReadError::new(message, "check that the table opens elsewhere")
    }

    /// The error for a file outside the directory.
    pub fn outside_error(&self, path: &str) -> FileReadError {
        let message = format!("`{path}` is not a file within `{}`", self.directory);
        let hint =
            "move the file into that directory; a table may also name files that --allow-source permits";
        FileReadError::new(message, hint)
    }

    /// The relative path of an absolute address inside the directory.
    pub fn relative_path(&self, address: &str) -> Option<String> {
        let address = parse_absolute(address)?.to_string();
        [&self.root, &self.directory].into_iter().find_map(|root| {
            let rest = address.strip_prefix(root.to_string().trim_end_matches('/'))?;
            rest.strip_prefix('/').map(str::to_owned)
        })
    }

    /// Finds a path, and checks that it may be read.
    fn resolve(&self, path: &str) -> Result<Target, FileReadError> {
        let location = if is_absolute(path) {
            parse_absolute(path)
        } else {
            (path.is_empty() || is_safe_relative_path(path)).then(|| child(&self.root, path))
        };
        let location = match location.ok_or_else(|| self.outside_error(path))? {
            StorageLocation::Local(file) => StorageLocation::Local(file.canonicalize().unwrap_or(file)),
            object @ StorageLocation::Bucket { .. } => object,
        };
        let address = Address::Directory(location.clone());
        let is_inside = match (&location, &self.root) {
            (StorageLocation::Local(file), StorageLocation::Local(root)) => file.starts_with(root),
            (_, root) => address.is_within(&Address::Directory(root.clone())),
        };
        let may_leave = is_absolute(path) || matches!(self.access, Access::Any);
        if is_inside {
            self.target(location, &self.root)
        } else if may_leave && self.access.allows(&address) {
            self.target(location.clone(), &location)
        } else {
            Err(self.outside_error(path))
        }
    }

    /// Accesses a location through the connection entry of `scope`, which is in the same bucket.
    fn target(&self, location: StorageLocation, scope: &StorageLocation) -> Result<Target, FileReadError> {
        let (name, key) = match location {
            StorageLocation::Local(path) => return Ok(Target::Local(path)),
            StorageLocation::Bucket { name, prefix } => (name, prefix),
        };
        let has_own_identity = self
            .access
            .entry(&self.root)?
            .is_some_and(|it| it.identity != Identity::Node);
        let entry = match (self.access.entry(scope)?, &self.access) {
            // A table's metadata must not lead from its own credentials to those of the node.
            (None, Access::Listed(_, connections)) if has_own_identity => {
                Some(connections.require(&name, &key)?)
            }
            (entry, _) => entry,
        };
        let id = (name, entry.map(|it| it.prefix.clone()).unwrap_or_default());
        let mut clients = self.clients.lock();
        let client = match clients.get(&id) {
            Some(client) => Arc::clone(client),
            None => Arc::new(Client::new(&id.0, entry)?),
        };
        clients.insert(id, Arc::clone(&client));
        Ok(Target::Object(client, key))
    }

    fn check_count(&self, files: usize) -> Result<(), FileReadError> {
        if files <= FILES_MAX {
            return Ok(());
        }
        let message = format!("`{}` has more than {FILES_MAX} files", self.directory);
        let hint = "read its subdirectories separately, or move old files elsewhere";
        Err(FileReadError::new(message, hint))
    }

    fn io_error(&self, path: &str, error: &io::Error) -> FileReadError {
        let name = self.display_name(path);
        match self.resolve(path).or_else(|_| self.resolve("")) {
            Ok(Target::Object(client, _)) => {
                FileReadError::new(format!("`{name}`: {error}"), client.hint.as_str())
            }
            Ok(Target::Local(_)) | Err(_) => FileReadError::unreadable(Path::new(&name), error),
        }
    }
}

impl Target {
    async fn names(self, count: usize) -> io::Result<Vec<String>> {
        match self {
            Self::Local(path) => blocking(move || local::names(&path, count)).await,
            Self::Object(client, key) => {
                let entries = objects::children(&client, &key, "", count).await?;
                Ok(entries.into_iter().map(|entry| entry.path).collect())
            }
        }
    }
}

/// The location of a relative path in a directory.
pub fn child(directory: &StorageLocation, path: &str) -> StorageLocation {
    match directory {
        StorageLocation::Local(root) => StorageLocation::Local(root.join(path).components().collect()),
        StorageLocation::Bucket { name, prefix } => StorageLocation::Bucket {
            name: name.clone(),
            prefix: join_path(prefix, path),
        },
    }
}

/// Whether a path is an address rather than relative to a directory.
pub fn is_absolute(path: &str) -> bool {
    path.starts_with('/') || path.starts_with("file:/") || path.contains("://")
}

/// Parses an absolute path, including the `file:/path` form that Hadoop writes.
fn parse_absolute(path: &str) -> Option<StorageLocation> {
    let hadoop = path.strip_prefix("file:").filter(|rest| !rest.starts_with("//"));
    match hadoop.unwrap_or(path).parse::<Address>() {
        Ok(Address::Directory(location)) => Some(location),
        Ok(Address::Topic(_) | Address::Http(_) | Address::Database(_)) | Err(_) => None,
    }
}

fn resolve_root(directory: &StorageLocation) -> Result<StorageLocation, FileReadError> {
    match directory {
        StorageLocation::Local(path) => match path.canonicalize() {
            Ok(root) => Ok(StorageLocation::Local(root)),
            Err(error) => Err(FileReadError::unreadable(path, &error)),
        },
        StorageLocation::Bucket { .. } => Ok(directory.clone()),
    }
}

fn join_path(directory: &str, name: &str) -> String {
    match (directory.trim_end_matches('/'), name) {
        (parent, "") if !parent.is_empty() => parent.to_owned(),
        (_, "") => directory.to_owned(),
        _ if directory.is_empty() => name.to_owned(),
        (parent, _) => format!("{parent}/{name}"),
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> io::Result<T> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(io::Error::other)?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn file_outside_the_directory_needs_an_absolute_path_and_an_allowlist_entry() {
        let outer = tempfile::tempdir().unwrap();
        let path = |name: &str| outer.path().join(name).display().to_string();
        for name in ["table", "shared", "private"] {
            std::fs::create_dir(path(name)).unwrap();
            std::fs::write(path(&format!("{name}/file")), name).unwrap();
        }
        std::os::unix::fs::symlink(path("shared/file"), path("table/link")).unwrap();
        std::os::unix::fs::symlink(path("private/file"), path("shared/link")).unwrap();
        let access = Access::Listed(
            vec![path("shared").parse().unwrap()],
            BucketConnections::default(),
        );
        let store = Store::open(StorageLocation::Local(path("table").into()), access).unwrap();
        assert_eq!(store.range("file", 0..5).await.unwrap(), "table");
        assert!(store.head("missing").await.unwrap().is_none());
        let shared = format!("file:{}", path("shared/file"));
        assert_eq!(store.range(&shared, 1..6).await.unwrap(), "hared");
        for outside in [
            "link",
            "../shared/file",
            &path("private/file"),
            &path("shared/link"),
        ] {
            let error = store.file(outside).await.unwrap_err();
            assert!(error.message.contains("is not a file within"), "{outside}");
        }
        assert_eq!(store.relative_path(&path("table/a/b")).unwrap(), "a/b");
        assert_eq!(store.relative_path(&path("table2/a")), None);
    }
}
