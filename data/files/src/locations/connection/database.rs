//! The settings of a database connection.

use std::collections::BTreeMap;
use std::path::PathBuf;

use super::{Credentials, Secret};
use crate::locations::address::DatabaseName;

/// The libpq parameters that would lead to another database than the address names.
const ADDRESS_OPTIONS: [&str; 4] = ["uri", "host", "port", "dbname"];

/// Everything that is needed to connect to a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DatabaseLogin {
    /// The database.
    pub name: DatabaseName,
    /// The driver's library or manifest, or the name under which it is installed.
    pub driver: PathBuf,
    /// The options of the connection entry, including `username` and `password`.
    pub options: BTreeMap<String, Secret>,
}

/// Reads an entry. Every setting but `projects` is passed to the driver.
pub(super) fn credentials(
    name: &DatabaseName,
    mut settings: BTreeMap<String, String>,
) -> Result<Credentials, String> {
    if !matches!(name, DatabaseName::Other { .. })
        && let Some(option) = ADDRESS_OPTIONS.into_iter().find(|it| settings.contains_key(*it))
    {
        return Err(format!(
            "`{option}` cannot be set, because `address` names the database"
        ));
    }
    let projects = settings.remove("projects").unwrap_or_default();
    let projects = projects.split([' ', ',']).filter(|it| !it.is_empty());
    Ok(Credentials {
        projects: projects.map(str::to_owned).collect(),
        options: settings
            .into_iter()
            .map(|(key, value)| (key, Secret(value)))
            .collect(),
        ..Credentials::default()
    })
}
