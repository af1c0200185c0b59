//! Database addresses. They have no query, escape or host list, so they cannot carry a driver option or a second host.

use std::fmt;
use std::path::PathBuf;

use super::{is_name, is_safe_relative_path, resolve_symlinks};

const POSTGRES_PORT: u16 = 5432;
/// The scheme prefix of the drivers that have no address syntax of their own.
const OTHER_PREFIX: &str = "adbc+";

/// A database, or in an allowlist a set of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DatabaseName {
    /// `postgresql://host[:port]/database`. An empty `database` means all of them.
    Postgres {
        host: String,
        port: u16,
        database: String,
    },
    /// `sqlite:///path`. A directory means all files in it.
    Sqlite(PathBuf),
    /// `adbc+driver://label`. The driver never sees the label: it selects the connection entry whose options name the database.
    Other { driver: String, label: String },
}

impl DatabaseName {
    pub(super) fn has_scheme(scheme: &str) -> bool {
        matches!(scheme, "postgresql" | "postgres" | "sqlite") || scheme.starts_with(OTHER_PREFIX)
    }

    /// Parses the two sides of `://`. The error does not quote them, because they may hold a password.
    pub(super) fn parse(scheme: &str, rest: &str) -> Result<Self, String> {
        let rest = rest.trim_end_matches('/');
        let parsed = if let Some(driver) = scheme.strip_prefix(OTHER_PREFIX) {
            (is_name(driver) && !Self::has_scheme(driver) && is_name(rest)).then(|| Self::Other {
                driver: driver.to_owned(),
                label: rest.to_owned(),
            })
        } else if scheme == "sqlite" {
            let is_plain = !rest.contains(|it: char| it.is_control() || "?#%".contains(it));
            let is_safe = rest.strip_prefix('/').is_some_and(is_safe_relative_path);
            (is_plain && is_safe).then(|| Self::Sqlite(rest.into()))
        } else {
            Self::parse_postgres(rest)
        };
        parsed.ok_or_else(|| {
            "a database address must be postgresql://host:port/database, sqlite:///path or adbc+DRIVER://label; credentials and \
             options belong in a connection"
                .to_owned()
        })
    }

    fn parse_postgres(rest: &str) -> Option<Self> {
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match server.rsplit_once(':') {
            Some((host, port)) if !server.ends_with(']') => (host, port.parse::<u16>().ok()?),
            _ => (server, POSTGRES_PORT),
        };
        let bracketed = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let is_host = is_name(host) || bracketed.is_some_and(|it| it.parse::<std::net::Ipv6Addr>().is_ok());
        (is_host && (database.is_empty() || is_name(database))).then(|| Self::Postgres {
            host: host.to_ascii_lowercase(),
            port,
            database: database.to_owned(),
        })
    }

    /// The name of its ADBC driver.
    pub fn driver(&self) -> &str {
        match self {
            Self::Postgres { .. } => "postgresql",
            Self::Sqlite(_) => "sqlite",
            Self::Other { driver, .. } => driver,
        }
    }

    pub(super) fn is_within(&self, allowed: &Self) -> bool {
        match (self, allowed) {
            (Self::Sqlite(path), Self::Sqlite(root)) => {
                resolve_symlinks(path).starts_with(resolve_symlinks(root))
            }
            (
                Self::Postgres { host, port, .. },
                Self::Postgres {
                    host: allowed_host,
                    port: allowed_port,
                    database,
                },
            ) if database.is_empty() => host == allowed_host && port == allowed_port,
            (_, _) => self == allowed,
        }
    }
}

impl fmt::Display for DatabaseName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Postgres { host, port, database } => write!(f, "postgresql://{host}:{port}/{database}"),
            Self::Sqlite(path) => write!(f, "sqlite://{}", path.display()),
            Self::Other { driver, label } => write!(f, "{OTHER_PREFIX}{driver}://{label}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::locations::address::Address;

    #[test]
    fn allowlist_matches_the_server_database_or_directory() {
        for (address, allowed, expected) in [
            ("postgres://DB/shop", "postgresql://db:5432", true),
            ("postgresql://[::1]/shop", "postgresql://[::1]:5432/shop", true),
            ("postgresql://db:5433/shop", "postgresql://db", false),
            ("postgresql://db/shop2", "postgresql://db/shop", false),
            ("postgresql://db", "postgresql://db/shop", false),
            ("sqlite:///srv/rows/a.db", "sqlite:///srv/rows/", true),
            ("sqlite:///srv/rows2/a.db", "sqlite:///srv/rows", false),
            ("sqlite:///srv/rows/a.db", "/srv/rows", false),
            ("adbc+snowflake://sales", "adbc+snowflake://sales", true),
            ("adbc+bigquery://sales", "adbc+snowflake://sales", false),
        ] {
            let parsed: Address = address.parse().unwrap();
            assert_eq!(parsed.is_within(&allowed.parse().unwrap()), expected, "{address}");
            assert_eq!(parsed.to_string().parse::<Address>().unwrap(), parsed);
        }
    }

    #[test]
    fn address_cannot_carry_options_or_another_host() {
        for text in [
            "postgresql://db/shop?password=secret",
            "postgresql://me:secret@db/shop",
            "postgresql://me:a/secret@db/shop",
            "postgresql://db,other/shop",
            "postgresql://db/host=other",
            "postgresql://%2Frun/shop",
            "postgresql:///shop",
            "sqlite://a.db",
            "sqlite:///srv/../a.db",
            "sqlite:///srv/%2e%2e/a.db",
            "sqlite:///srv/a.db?mode=rw",
            "adbc+sqlite://a",
            "adbc+../lib://a",
        ] {
            assert!(!text.parse::<Address>().unwrap_err().contains("secret"), "{text}");
        }
    }
}
