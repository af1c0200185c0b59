//! Replaces the Iceberg reader in builds without the feature `lake`.

use covey_files::FileReadError;
use covey_files::address::StorageLocation;
use covey_files::connection::Credentials;
use covey_state::source::IcebergCatalog;

use crate::store::Access;
use crate::table::Table;

impl Table {
    /// Opens an Iceberg table that a REST catalog manages.
    ///
    /// # Errors
    /// Always, in this build.
    pub fn open_catalog(
        _directory: StorageLocation,
        _access: Access,
        catalog: &IcebergCatalog,
        _credentials: Credentials,
    ) -> Result<Self, FileReadError> {
        Err(FileReadError::new(
            format!(
                "the Iceberg table `{}` needs the Cargo feature `lake`",
                catalog.table
            ),
            "rebuild Covey with `--features lake`",
        ))
    }
}
