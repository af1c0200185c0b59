//! Named connections, which the node's operator defines in a file:
//!
//! ```yaml
//! payments:
//!   - address: kafkas://broker-1:9093,broker-2:9093
//!     mechanism: SCRAM-SHA-512
//!     username: covey
//!     password: 5f3c…
//!   - address: https://registry:8081
//!     token_file: /run/secrets/registry
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use covey_files::address::{Address, StorageLocation};
use covey_files::bucket::BucketConnections;
use covey_files::connection::Connection;

use crate::error::Failure;

/// The connections by name.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Connections {
    named: Arc<BTreeMap<String, Connection>>,
    buckets: Arc<BucketConnections>,
}

/// An address and its credentials, by setting name.
type Entry = BTreeMap<String, String>;

impl Connections {
    /// Reads the connections file. Without one there are no connections.
    pub(super) fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let Some(path) = path else {
            return Ok(Self::default());
        };
        let invalid =
            |reason: String| Failure::invalid("connections", format!("`{}` {reason}", path.display()));
        let text =
            std::fs::read_to_string(path).map_err(|error| invalid(format!("cannot be read: {error}")))?;
        Self::parse(&text).map_err(invalid)
    }

    fn parse(text: &str) -> Result<Self, String> {
        // The parser's error quotes the input, which contains secrets.
        let file: BTreeMap<String, Vec<Entry>> = serde_saphyr::from_str(text).map_err(|_| {
            "is not valid: expected connection names, each with a list of entries that have an `address` and its credentials"
                .to_owned()
        })?;
        let mut connections = BTreeMap::new();
        let mut buckets = BucketConnections::default();
        for (name, entries) in file {
            let mut connection = Connection::default();
            for (number, mut entry) in (1_u32..).zip(entries) {
                let address = entry.get("address").and_then(|text| text.parse::<Address>().ok());
                let added =
                    if let Some(Address::Directory(StorageLocation::Bucket { name: bucket, prefix })) =
                        address
                    {
                        entry.remove("address");
                        buckets.add(&name, bucket, prefix, entry)
                    } else {
                        connection.add(entry)
                    };
                added.map_err(|reason| {
                    format!("is not valid at entry {number} of connection `{name}`: {reason}")
                })?;
            }
            connections.insert(name, connection);
        }
        Ok(Self {
            named: Arc::new(connections),
            buckets: Arc::new(buckets),
        })
    }

    /// The entries for buckets, which are selected by address instead of by name.
    pub fn buckets(&self) -> &BucketConnections {
        &self.buckets
    }

    /// The connection with this name.
    ///
    /// # Errors
    /// If this node has none.
    pub fn get(&self, name: &str) -> Result<&Connection, Failure> {
        self.named.get(name).ok_or_else(|| {
            let reason = format!("`{name}` is not defined; add it to the --connections file of every node");
            Failure::invalid("connection", reason)
        })
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.named.keys().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numeric_password_is_read_as_written() {
        let text = "a:\n  - address: http://127.0.0.1:1\n    username: ada\n    password: 0012\n";
        let connections = Connections::parse(text).unwrap();
        let url = "http://127.0.0.1:1".parse().unwrap();
        let credentials = connections.get("a").unwrap().credentials(&url).unwrap();
        assert_eq!(credentials.password.as_ref().unwrap().expose(), "0012");
        assert!(
            connections
                .get("b")
                .unwrap_err()
                .to_string()
                .contains("--connections")
        );
    }

    #[test]
    fn invalid_file_is_rejected_without_revealing_secrets() {
        for (text, expected) in [
            ("a:\n  password: hunter2\n", "a list of entries"),
            ("a:\n  - password: hunter2\n", "entry 1 of connection `a`"),
        ] {
            let error = Connections::parse(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
