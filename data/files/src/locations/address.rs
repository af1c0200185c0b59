//! Source addresses and the operator's allowlist check.

mod database;

use std::fmt;
use std::path::{Component, Path, PathBuf};
use std::str::FromStr;

pub use self::database::DatabaseName;
use crate::locations::bucket::BucketName;

/// The location of a data source.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Address {
    /// A directory of files, or a table.
    Directory(StorageLocation),
    /// `kafka://host:port/topic`; `kafkas://` with TLS.
    Topic(TopicName),
    /// The URL of a schema registry or catalog, without a trailing slash. It is only valid in the allowlist.
    Http(String),
    /// A SQL database.
    Database(DatabaseName),
}

/// A directory or a single file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StorageLocation {
    Local(PathBuf),
    /// A URL such as `s3://bucket/prefix`.
    Bucket {
        name: BucketName,
        /// The key prefix, without leading or trailing slash; empty for the whole bucket.
        prefix: String,
    },
}

/// A Kafka topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TopicName {
    /// The bootstrap brokers, each as `host:port`.
    pub brokers: Vec<String>,
    /// Whether the brokers use TLS.
    pub has_tls: bool,
    /// The topic name. In an allowlist entry, empty means all topics.
    pub topic: String,
}

impl FromStr for Address {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("file", text));
        if DatabaseName::has_scheme(scheme) {
            return DatabaseName::parse(scheme, rest).map(Self::Database);
        }
        let (host, path) = rest.split_once('/').unwrap_or((rest, ""));
        let bucket = BucketName::parse(scheme, host).transpose()?;
        let has_credentials = match &bucket {
            // A shared access signature.
            Some(BucketName::Azure { .. }) => path.contains("?sig=") || path.contains("&sig="),
            _ => scheme != "file" && host.contains('@'),
        };
        if has_credentials {
            return Err("an address must not contain credentials; set them in the environment".to_owned());
        }
        let path = path.trim_end_matches('/');
        let is_safe = path.is_empty() || is_safe_relative_path(path);
        if is_safe && let Some(name) = bucket {
            let prefix = path.to_owned();
            return Ok(Self::Directory(StorageLocation::Bucket { name, prefix }));
        }
        match scheme {
            "file" if rest.starts_with('/') && is_safe => {
                Ok(Self::Directory(StorageLocation::Local(rest.into())))
            }
            "kafka" | "kafkas" if host.split(',').all(is_broker) && (path.is_empty() || is_name(path)) => {
                Ok(Self::Topic(TopicName {
                    brokers: host.split(',').map(str::to_owned).collect(),
                    has_tls: scheme == "kafkas",
                    topic: path.to_owned(),
                }))
            }
            "http" | "https" if is_safe && is_plain_url(host, path) => {
                let url = format!("{scheme}://{}/{path}", host.to_ascii_lowercase());
                Ok(Self::Http(url.trim_end_matches('/').to_owned()))
            }
            _ => Err(format!(
                "`{text}` must be /path, an s3://, gs:// or abfss:// URL, or kafka://host:port/topic, without `..`"
            )),
        }
    }
}

/// Whether a slash-separated path has no empty, `.` or `..` segments.
pub fn is_safe_relative_path(path: &str) -> bool {
    path.split('/').all(|part| !matches!(part, "" | "." | ".."))
}

pub(crate) fn is_name(text: &str) -> bool {
    let is_allowed = |character: char| character.is_ascii_alphanumeric() || "._-".contains(character);
    is_safe_relative_path(text) && text.chars().all(is_allowed)
}

/// Whether a URL has no query, fragment or escape, so that every HTTP client resolves it to the same host and path.
fn is_plain_url(host: &str, path: &str) -> bool {
    let consists_of = |text: &str, symbols: &str| {
        text.chars()
            .all(|character| character.is_ascii_alphanumeric() || symbols.contains(character))
    };
    !host.is_empty() && consists_of(host, ".-_:[]") && consists_of(path, "/.-_~:=+,")
}

fn is_broker(text: &str) -> bool {
    text.rsplit_once(':')
        .is_some_and(|(host, port)| !host.is_empty() && port.parse::<u16>().is_ok())
}

impl Address {
    /// Whether this address is `allowed` or inside it. Local symlinks are resolved first.
    pub fn is_within(&self, allowed: &Self) -> bool {
        match (self, allowed) {
            (
                Self::Directory(StorageLocation::Local(path)),
                Self::Directory(StorageLocation::Local(root)),
            ) => resolve_symlinks(path).starts_with(resolve_symlinks(root)),
            (
                Self::Directory(StorageLocation::Bucket { name, prefix }),
                Self::Directory(StorageLocation::Bucket {
                    name: bucket,
                    prefix: root,
                }),
            ) => name == bucket && Path::new(prefix).starts_with(root),
            (Self::Topic(name), Self::Topic(allowed)) => {
                name.has_tls == allowed.has_tls
                    && name.brokers.iter().all(|broker| allowed.brokers.contains(broker))
                    && (allowed.topic.is_empty() || allowed.topic == name.topic)
            }
            (Self::Http(url), Self::Http(root)) => url
                .strip_prefix(root.as_str())
                .is_some_and(|rest| rest.is_empty() || rest.starts_with('/')),
            (Self::Database(name), Self::Database(allowed)) => name.is_within(allowed),
            (_, _) => false,
        }
    }

    /// Whether this address is written as `root` or a part of it, wherever the symlinks below `root` lead.
    pub fn is_written_within(&self, root: &Self) -> bool {
        match (self, root) {
            (
                Self::Directory(StorageLocation::Local(path)),
                Self::Directory(StorageLocation::Local(root)),
            )
            | (Self::Database(DatabaseName::Sqlite(path)), Self::Database(DatabaseName::Sqlite(root))) => {
                path.starts_with(root) || path.starts_with(resolve_symlinks(root))
            }
            (_, _) => self.is_within(root),
        }
    }
}

/// Resolves symlinks in the existing part of a path.
fn resolve_symlinks(path: &Path) -> PathBuf {
    let resolve = |parent: PathBuf, next: Component<'_>| {
        let joined = parent.join(next);
        joined.canonicalize().unwrap_or(joined)
    };
    path.components().fold(PathBuf::new(), resolve)
}

impl fmt::Display for StorageLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Local(path) => write!(f, "{}", path.display()),
            Self::Bucket { name, prefix } => write!(f, "{name}/{prefix}"),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Directory(location) => location.fmt(f),
            Self::Database(name) => name.fmt(f),
            Self::Http(url) => f.write_str(url),
            Self::Topic(TopicName {
                brokers,
                has_tls,
                topic,
            }) => {
                let scheme = if *has_tls { "kafkas" } else { "kafka" };
                write!(f, "{scheme}://{}/{topic}", brokers.join(","))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_within(address: &str, allowed: &str) -> bool {
        address
            .parse::<Address>()
            .unwrap()
            .is_within(&allowed.parse().unwrap())
    }

    #[test]
    fn shared_string_prefix_does_not_match_the_allowlist() {
        for (address, allowed, expected) in [
            ("s3://lake/cards/2026", "s3://lake/cards/", true),
            ("s3://lake/cards", "s3://lake", true),
            ("s3://lake/cards-secret", "s3://lake/cards", false),
            ("s3://lakes/cards", "s3://lake", false),
            ("file:///srv/rows/cards", "/srv/rows", true),
            ("/srv/rows2", "/srv/rows", false),
            ("kafka://b:9092/cards", "kafka://a:9092,b:9092", true),
            ("kafka://a:9092,c:9092/cards", "kafka://a:9092", false),
            ("kafka://a:9092/cards", "kafkas://a:9092", false),
            ("kafka://a:9092/wages", "kafka://a:9092/cards", false),
            ("/lake", "s3://lake", false),
            ("s3a://lake/cards", "s3://lake", true),
            ("https://Catalog:8181/api/", "https://catalog:8181", true),
            ("https://catalog:8181", "https://catalog", false),
            ("https://catalog.example", "https://catalog", false),
            ("http://catalog/api", "https://catalog", false),
            ("https://catalog/api2", "https://catalog/api", false),
        ] {
            assert_eq!(is_within(address, allowed), expected, "{address} in {allowed}");
        }
    }

    #[test]
    fn symlink_cannot_escape_an_allowed_directory() {
        let allowed = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink(other.path(), allowed.path().join("out")).unwrap();
        let root = allowed.path().to_str().unwrap();
        assert!(is_within(&format!("{root}/later"), root));
        assert!(!is_within(&format!("{root}/out/later"), root));
        let link: Address = format!("{root}/out").parse().unwrap();
        let root: Address = root.parse().unwrap();
        let target: Address = other.path().to_str().unwrap().parse().unwrap();
        assert!(link.is_written_within(&root));
        assert!(link.is_within(&target) && !link.is_written_within(&target));
    }

    #[test]
    fn invalid_address_is_rejected_without_leaking_the_password() {
        for text in [
            "rows",
            "/srv/../etc",
            "s3://lake/a/../b",
            "s3://",
            "ftp://lake/a",
            "http://lake/a/%2e%2e/b",
            "http://lake/a?b",
            "https://me:secret@lake",
            "kafka://a/cards",
            "s3://me:secret@lake",
        ] {
            assert!(!text.parse::<Address>().unwrap_err().contains("secret"), "{text}");
        }
    }
}
