//! Loads a driver, and connects with the options for an address.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use adbc_core::options::{AdbcVersion, OptionDatabase, OptionValue};
use adbc_core::{Database as _, Driver as _, LOAD_FLAG_DEFAULT};
use adbc_driver_manager::{ManagedConnection, ManagedDriver};
use covey_sources::database::{DatabaseError, DatabaseLogin, DatabaseName, Driver, ErrorKind, Mode};
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::errors::redact;

/// libpq parameters that a connection can override. The keepalives end a call to a host that has vanished.
const POSTGRES_DEFAULTS: [(&str, &str); 6] = [
    ("application_name", "covey"),
    ("client_encoding", "UTF8"),
    ("connect_timeout", "10"),
    ("keepalives_idle", "30"),
    ("keepalives_interval", "10"),
    ("keepalives_count", "3"),
];

/// Drivers stay loaded, because those written in Go cannot be unloaded.
static LOADED: Mutex<BTreeMap<PathBuf, ManagedDriver>> = Mutex::new(BTreeMap::new());

pub(crate) fn connect(login: &DatabaseLogin, mode: Mode) -> Result<ManagedConnection, DatabaseError> {
    // The allowlist cannot resolve such a link, but SQLite would follow it.
    if let DatabaseName::Sqlite(path) = &login.name
        && let Some(link) = path.ancestors().find(|it| it.is_symlink() && !it.exists())
    {
        let message = format!("`{}` is a broken symlink", link.display());
        return Err(DatabaseError::new(ErrorKind::Connection, message));
    }
    let options = options(login, mode).into_iter();
    let options = options.map(|(key, value)| (OptionDatabase::from(key), OptionValue::String(value)));
    load(&login.driver, Driver::of(&login.name))?
        .new_database_with_opts(options)
        .and_then(|database| database.new_connection())
        .map_err(|error| DatabaseError::new(ErrorKind::Connection, redact(&error.message, settings(login))))
}

/// The options of a connection entry, including its secrets.
pub(crate) fn settings(login: &DatabaseLogin) -> impl Iterator<Item = (&str, &str)> {
    login
        .options
        .iter()
        .map(|(key, value)| (key.as_str(), value.expose()))
}

pub(crate) fn encode(text: &str) -> String {
    utf8_percent_encode(text, NON_ALPHANUMERIC).to_string()
}

fn load(library: &Path, abilities: &Driver) -> Result<ManagedDriver, DatabaseError> {
    let mut loaded = LOADED.lock();
    if let Some(driver) = loaded.get(library) {
        return Ok(driver.clone());
    }
    let entry_point = abilities.entry_point.map(str::as_bytes);
    let open =
        |version| ManagedDriver::load_from_name(library, entry_point, version, LOAD_FLAG_DEFAULT, None);
    let driver = open(AdbcVersion::V110)
        .or_else(|_| open(AdbcVersion::V100))
        .map_err(|error| {
            DatabaseError::new(
                ErrorKind::Driver,
                format!("`{}`: {}", library.display(), error.message),
            )
        })?;
    loaded.insert(library.to_owned(), driver.clone());
    Ok(driver)
}

/// The driver's database options. The PostgreSQL and SQLite drivers take all settings in their URI.
fn options(login: &DatabaseLogin, mode: Mode) -> Vec<(&str, String)> {
    let mut parameters: BTreeMap<&str, &str> = BTreeMap::new();
    let base = match &login.name {
        DatabaseName::Postgres { .. } => {
            parameters.extend(POSTGRES_DEFAULTS);
            if mode == Mode::Read {
                // Keepalives do not end a query that is sent after the host of an idle connection has vanished.
                parameters.insert("tcp_user_timeout", "60000");
            }
            parameters.extend(
                settings(login).map(|(key, value)| (if key == "username" { "user" } else { key }, value)),
            );
            login.name.to_string()
        }
        DatabaseName::Sqlite(path) => {
            parameters.extend(settings(login));
            parameters.insert("mode", if mode == Mode::Read { "ro" } else { "rwc" });
            format!("file:{}", path.display())
        }
        DatabaseName::Other { .. } => {
            return settings(login)
                .map(|(key, value)| (key, value.to_owned()))
                .collect();
        }
    };
    let pairs = parameters
        .into_iter()
        .map(|(key, value)| format!("{}={}", encode(key), encode(value)));
    vec![("uri", format!("{base}?{}", pairs.collect::<Vec<_>>().join("&")))]
}
