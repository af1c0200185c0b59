//! The drivers and connections through which a node may reach databases.

use std::collections::BTreeMap;
use std::path::PathBuf;

use covey_files::address::{Address, DatabaseName};
use covey_files::connection::DatabaseLogin;
use covey_state::access::project::DEFAULT_PROJECT;

use super::Config;
use crate::error::Failure;

impl Config {
    /// The driver and options with which a project connects to a database. The caller checks the address against its allowlist.
    ///
    /// # Errors
    /// If the driver is not allowed, or the connection is unknown, is for another address or is not granted to the project.
    pub fn database_login(
        &self,
        name: &DatabaseName,
        connection: Option<&str>,
        project: &str,
    ) -> Result<DatabaseLogin, Failure> {
        if matches!(name, DatabaseName::Postgres { database, .. } if database.is_empty()) {
            return Err(Failure::invalid("address", format!("`{name}` names no database")));
        }
        let driver = name.driver();
        let Some(library) = self.allowed_drivers.get(driver) else {
            let reason = format!(
                "driver `{driver}` is not allowed; start every node with --allow-driver {driver}=LIBRARY"
            );
            return Err(Failure::Denied { reason });
        };
        let mut login = DatabaseLogin {
            name: name.clone(),
            driver: library.clone(),
            options: BTreeMap::new(),
        };
        let Some(connection) = connection else {
            // Without a connection, libpq uses the node's own credentials, which no project is granted.
            return match name {
                DatabaseName::Sqlite(_) => Ok(login),
                DatabaseName::Postgres { .. } if project == DEFAULT_PROJECT => Ok(login),
                DatabaseName::Postgres { .. } | DatabaseName::Other { .. } => Err(Failure::invalid(
                    "connection",
                    format!("it is required for `{name}`"),
                )),
            };
        };
        let address = Address::Database(name.clone());
        let Some(entry) = self.connections.get(connection)?.credentials(&address) else {
            return Err(Failure::invalid(
                "connection",
                format!("`{connection}` has no entry for `{name}`"),
            ));
        };
        if project != DEFAULT_PROJECT && !entry.projects.iter().any(|it| it == project) {
            let reason = format!(
                "project `{project}` may not use connection `{connection}`; add it to the entry's `projects` in the --connections file"
            );
            return Err(Failure::Denied { reason });
        }
        login.options.clone_from(&entry.options);
        Ok(login)
    }
}

/// Parses the values of `--allow-driver`.
pub(super) fn drivers(values: &[String]) -> Result<BTreeMap<String, PathBuf>, Failure> {
    let mut drivers = BTreeMap::new();
    for value in values {
        let (name, library) = value.split_once('=').unwrap_or((value.as_str(), value.as_str()));
        let is_valid = !name.is_empty() && !name.contains('/') && !library.is_empty();
        if !is_valid || drivers.insert(name.to_owned(), PathBuf::from(library)).is_some() {
            let reason = format!("`{value}` must be NAME or NAME=LIBRARY, once for each driver");
            return Err(Failure::invalid("allow-driver", reason));
        }
    }
    Ok(drivers)
}
