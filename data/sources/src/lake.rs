//! The interface to the table formats, which `covey-lake` implements and registers at startup.

pub mod iceberg_names;
mod unsupported;

use std::sync::{Arc, OnceLock};

use covey_files::FileReadError;
use covey_files::address::StorageLocation;
use covey_files::connection::Credentials;
use covey_state::rows::source::IcebergCatalog;

use self::unsupported::UnsupportedLog;
use crate::store::{Access, Store};
use crate::{MissingFeature, TableLog};

static FORMATS: OnceLock<&'static dyn TableFormats> = OnceLock::new();

/// Creates the log readers of Delta Lake and Iceberg tables. Creating one sends no request.
pub trait TableFormats: Sync {
    /// A reader for each format that a directory may have, in order of precedence.
    fn logs(&self, store: &Arc<Store>) -> Vec<Box<dyn TableLog>>;

    /// The reader of an Iceberg table that a REST catalog manages, and that must be stored in `directory`.
    ///
    /// # Errors
    /// If `access` does not allow the catalog's URL, a setting is invalid, or a local directory does not exist.
    fn catalog_log(
        &self,
        directory: StorageLocation,
        access: Access,
        catalog: &IcebergCatalog,
        credentials: Credentials,
    ) -> Result<Box<dyn TableLog>, FileReadError>;
}

/// Sets the table formats of this process. Later calls have no effect.
pub fn register(formats: &'static dyn TableFormats) {
    FORMATS.get_or_init(|| formats);
}

/// The registered table formats.
///
/// # Errors
/// If this build has none.
pub fn formats() -> Result<&'static dyn TableFormats, MissingFeature> {
    FORMATS.get().copied().ok_or(MissingFeature::Lake)
}

/// The readers of the registered formats, or else one that rejects every table.
pub(crate) fn logs(store: &Arc<Store>) -> Vec<Box<dyn TableLog>> {
    match FORMATS.get() {
        Some(formats) => formats.logs(store),
        None => vec![Box::new(UnsupportedLog::new(Arc::clone(store)))],
    }
}
