//! Reads Iceberg tables of format versions 1 to 3, following the Iceberg Table Specification.
//!
//! A catalog, the address itself or the table's directory identifies the current metadata file. Everything else is read from
//! storage in the same way for all three.

mod avro;
mod catalog;
mod delete_files;
mod delete_index;
mod directory;
mod hint;
mod literal;
mod manifest;
mod metadata;
mod paths;
mod schema;
mod snapshot;

use std::sync::Arc;

use async_trait::async_trait;
use covey_files::FileReadError;
use covey_files::address::StorageLocation;
use covey_files::connection::Credentials;
use covey_sources::lake::iceberg_names::metadata_stem;
use covey_sources::store::{Access, Store};
use covey_sources::{Snapshot, TableLog, TableVersion};
use covey_state::rows::source::IcebergCatalog;
use tokio::sync::Mutex;

use self::catalog::Catalog;
use self::directory::Directory;
use self::metadata::{Metadata, MetadataCache, MetadataFile};
use self::paths::Paths;
use self::snapshot::TableState;

/// Distinguishes the stamp of an Iceberg version from that of other formats.
const STAMP_PREFIX: &str = "iceberg ";

/// An Iceberg table, with what earlier polls have learned about it.
#[derive(Debug)]
pub(crate) struct Reader {
    store: Arc<Store>,
    locator: Mutex<Locator>,
    cache: MetadataCache,
}

/// How the current metadata file is found.
#[derive(Debug)]
enum Locator {
    /// The address is the file.
    File,
    Directory(Directory),
    Catalog(Box<Catalog>),
}

impl Reader {
    /// A reader for a metadata file, or for a directory that may hold a table.
    pub(crate) fn new(store: Arc<Store>) -> Self {
        let locator = match metadata_stem(&store.directory.to_string()) {
            Some(_) => Locator::File,
            None => Locator::Directory(Directory::default()),
        };
        Self::with_locator(store, locator)
    }

    /// A reader for a table that a REST catalog manages, and that must be stored in `directory`.
    pub(crate) fn in_catalog(
        directory: StorageLocation,
        access: Access,
        catalog: &IcebergCatalog,
        credentials: Credentials,
    ) -> Result<Self, FileReadError> {
        let locator = Locator::Catalog(Box::new(Catalog::new(catalog, &access, credentials)?));
        let store = Arc::new(Store::open(directory, access)?);
        Ok(Self::with_locator(store, locator))
    }

    fn with_locator(store: Arc<Store>, locator: Locator) -> Self {
        Self {
            store,
            locator: Mutex::new(locator),
            cache: MetadataCache::default(),
        }
    }

    async fn locate(&self, locator: &mut Locator) -> Result<Option<MetadataFile>, FileReadError> {
        match locator {
            Locator::File => Ok(self.store.head("").await?.map(MetadataFile::from)),
            Locator::Directory(directory) => directory.locate(&self.store, &self.cache).await,
            Locator::Catalog(catalog) => catalog.locate().await.map(Some),
        }
    }

    async fn current(&self) -> Result<Option<TableState>, FileReadError> {
        let mut locator = self.locator.lock().await;
        let Some(file) = self.locate(&mut locator).await? else {
            return Ok(None);
        };
        let metadata = self.cache.get(&self.store, &file).await?;
        let paths = match &*locator {
            Locator::Catalog(_) => self.paths_in_catalog(&metadata)?,
            Locator::File | Locator::Directory(_) => Paths::relocated(&self.store, &metadata, &file.path),
        };
        let stamp = stamp(&file);
        Ok(Some(TableState {
            paths,
            metadata,
            stamp,
        }))
    }

    fn paths_in_catalog(&self, metadata: &Metadata) -> Result<Paths, FileReadError> {
        let paths = Paths::as_written(&self.store);
        if paths.contains_directory(&metadata.location) {
            return Ok(paths);
        }
        let message = format!(
            "the catalog's table is stored in `{}`, which is not within `{}`",
            metadata.location, self.store.directory
        );
        Err(FileReadError::new(
            message,
            "set `from` to the table's location or to its warehouse",
        ))
    }
}

#[async_trait]
impl TableLog for Reader {
    async fn latest(&self) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        self.current().await?.map(TableState::latest).transpose()
    }

    async fn at(&self, version: &TableVersion) -> Result<Option<Box<dyn Snapshot>>, FileReadError> {
        if !version.stamp.starts_with(STAMP_PREFIX) {
            return Ok(None);
        }
        match self.current().await? {
            Some(table) => table.at(version),
            None => Ok(None),
        }
    }

    async fn is_latest(&self, version: &TableVersion) -> Result<bool, FileReadError> {
        if !version.stamp.starts_with(STAMP_PREFIX) {
            return Ok(false);
        }
        let mut locator = self.locator.lock().await;
        let file = self.locate(&mut locator).await?;
        Ok(file.is_some_and(|file| stamp(&file) == version.stamp))
    }

    async fn warning(&self) -> Option<String> {
        match &*self.locator.lock().await {
            Locator::Directory(directory) => directory.hint.warning(),
            Locator::File | Locator::Catalog(_) => None,
        }
    }
}

fn stamp(file: &MetadataFile) -> String {
    let hash = stable_hash(&format!("{} {}", file.version, file.path));
    format!("{STAMP_PREFIX}{hash:032x}")
}

/// FNV-1a. Checkpoints store its results, so it must not change.
fn stable_hash(text: &str) -> u128 {
    const OFFSET_BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    text.bytes().fold(OFFSET_BASIS, |hash, byte| {
        (hash ^ u128::from(byte)).wrapping_mul(PRIME)
    })
}

/// Why a file cannot be used.
#[derive(Debug)]
enum Defect {
    /// It violates the specification.
    Corrupt(String),
    /// It uses this feature.
    Unsupported(String),
}

impl Defect {
    fn corrupt(reason: impl std::fmt::Display) -> Self {
        Self::Corrupt(reason.to_string())
    }

    fn encrypted() -> Self {
        Self::Unsupported("encryption".to_owned())
    }

    fn in_file(self, store: &Store, path: &str) -> FileReadError {
        match self {
            Self::Corrupt(reason) => store.corrupt_error(path, &reason),
            Self::Unsupported(feature) => FileReadError::new(
                format!(
                    "the Iceberg table uses {feature}, which is not supported (file `{}`)",
                    store.display_name(path)
                ),
                "write its rows to a table without that feature, or to Parquet files",
            ),
        }
    }
}

/// Runs a parser outside the async runtime.
async fn blocking<T: Send + 'static>(
    parse: impl FnOnce() -> Result<T, Defect> + Send + 'static,
) -> Result<T, Defect> {
    tokio::task::spawn_blocking(parse)
        .await
        .map_err(Defect::corrupt)?
}
