//! The endpoints, regions and credentials that the operator binds to buckets.
//!
//! Invariants: a bucket that has an entry is accessed with the node's own identity only if the entry says so; secrets appear in no
//! error or debug output.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::BucketName;
use crate::FileReadError;
use crate::locations::address::Address;

/// The bucket entries of all connections.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct BucketConnections(Vec<(BucketName, BucketEntry)>);

/// How to access the objects under a prefix.
#[derive(Clone, PartialEq, Eq)]
pub struct BucketEntry {
    /// The name of its connection.
    pub connection: String,
    pub prefix: String,
    pub identity: Identity,
    /// The URL of the store, without a trailing slash.
    pub endpoint: Option<String>,
    /// A CA bundle that is trusted in addition to the system's.
    pub ca: Option<PathBuf>,
    /// The other settings, including secrets. Their names are configuration keys of `object_store`.
    pub settings: BTreeMap<String, String>,
}

/// Whose credentials are used.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Identity {
    /// Those in the entry. The environment is ignored.
    Entry,
    /// Those of the environment, such as a workload identity.
    Node,
    /// None. The environment is ignored.
    Anonymous,
}

impl BucketConnections {
    /// Adds an entry of the connections file, without its `address`.
    ///
    /// # Errors
    /// If a setting is unknown, invalid or incomplete, or the address already has an entry.
    pub fn add(
        &mut self,
        connection: &str,
        bucket: BucketName,
        prefix: String,
        mut settings: BTreeMap<String, String>,
    ) -> Result<(), String> {
        if let Some((_, other)) = self
            .0
            .iter()
            .find(|(name, it)| *name == bucket && it.prefix == prefix)
        {
            return Err(format!(
                "connection `{}` already has an entry for `{bucket}/{prefix}`",
                other.connection
            ));
        }
        check_settings(&bucket, &settings)?;
        let identity = match settings.remove("identity").as_deref() {
            None => Identity::Entry,
            Some("node") => Identity::Node,
            Some("anonymous") => Identity::Anonymous,
            Some(_) => return Err("`identity` must be `node` or `anonymous`".to_owned()),
        };
        let endpoint = match settings.remove("endpoint").map(|text| text.parse::<Address>()) {
            None => None,
            Some(Ok(Address::Http(url))) => Some(url),
            Some(_) => {
                return Err(
                    "`endpoint` must be an http:// or https:// URL without credentials or a query".to_owned(),
                );
            }
        };
        let entry = BucketEntry {
            connection: connection.to_owned(),
            prefix,
            identity,
            endpoint,
            ca: settings.remove("ca").map(PathBuf::from),
            settings,
        };
        self.0.push((bucket, entry));
        Ok(())
    }

    /// The entry with the longest prefix of `key`; `None` if the bucket has no entries.
    ///
    /// # Errors
    /// If the bucket has entries, but only for other prefixes.
    pub fn find(&self, bucket: &BucketName, key: &str) -> Result<Option<&BucketEntry>, FileReadError> {
        if self.0.iter().all(|(name, _)| name != bucket) {
            return Ok(None);
        }
        self.require(bucket, key).map(Some)
    }

    /// The entry with the longest prefix of `key`.
    ///
    /// # Errors
    /// If there is none.
    pub fn require(&self, bucket: &BucketName, key: &str) -> Result<&BucketEntry, FileReadError> {
        let matching = self
            .0
            .iter()
            .filter(|(name, it)| name == bucket && Path::new(key).starts_with(&it.prefix));
        let longest = matching
            .map(|(_, entry)| entry)
            .max_by_key(|entry| entry.prefix.len());
        longest.ok_or_else(|| {
            FileReadError::new(
                format!("no connection has an entry for `{bucket}/{key}`"),
                "add one to the --connections file of every node, with credentials or `identity: node`",
            )
        })
    }
}

impl fmt::Debug for BucketEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BucketEntry({}, {}, ..)", self.connection, self.prefix)
    }
}

/// A store's optional settings, and each complete set of credentials in alphabetical order.
fn known_settings(bucket: &BucketName) -> (&'static str, &'static [&'static str]) {
    match bucket {
        BucketName::S3(_) => (
            "endpoint, ca, region, server_side_encryption, sse_kms_key_id",
            &[
                "access_key_id, secret_access_key",
                "access_key_id, secret_access_key, session_token",
                "role_arn, web_identity_token_file",
                "identity",
            ],
        ),
        BucketName::Gcs(_) => (
            "endpoint, ca",
            &["service_account_path", "bearer_token", "identity"],
        ),
        BucketName::Azure { .. } => (
            "endpoint, ca, authority_host",
            &[
                "account_key",
                "sas_token",
                "client_id, client_secret, tenant_id",
                "client_id, federated_token_file, tenant_id",
                "identity",
            ],
        ),
    }
}

/// Requires exactly one complete set of credentials, because a client with an incomplete one would use the machine's identity.
fn check_settings(bucket: &BucketName, settings: &BTreeMap<String, String>) -> Result<(), String> {
    let (optional, logins) = known_settings(bucket);
    let has = |list: &str, name: &str| list.split(", ").any(|known| known == name);
    let choices = format!("one of ({})", logins.join("), ("));
    let mut login = Vec::new();
    for (name, value) in settings {
        if logins.iter().any(|list| has(list, name)) {
            login.push(name.as_str());
        } else if !has(optional, name) {
            return Err(format!(
                "`{name}` is not a setting for this address; known: {optional}, and {choices}"
            ));
        }
        if value.is_empty() || value.contains(char::is_control) {
            return Err(format!(
                "`{name}` is empty, or has a line break or another control character"
            ));
        }
    }
    if settings.contains_key("sse_kms_key_id") && !settings.contains_key("server_side_encryption") {
        return Err("`sse_kms_key_id` needs `server_side_encryption: aws:kms`".to_owned());
    }
    let login = login.join(", ");
    if logins.contains(&login.as_str()) {
        Ok(())
    } else {
        Err(format!("the credentials must be exactly {choices}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lake() -> BucketName {
        BucketName::S3("lake".to_owned())
    }

    fn add(connections: &mut BucketConnections, prefix: &str, settings: &str) -> Result<(), String> {
        let pairs = settings.split(' ').map(|pair| pair.split_once('=').unwrap());
        let settings = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
        connections.add("c", lake(), prefix.to_owned(), settings.collect())
    }

    #[test]
    fn longest_prefix_wins_and_the_rest_of_the_bucket_is_closed() {
        let mut all = BucketConnections::default();
        assert!(all.find(&lake(), "a").unwrap().is_none());
        add(&mut all, "a", "identity=node").unwrap();
        add(&mut all, "a/b", "access_key_id=k secret_access_key=hunter2").unwrap();
        assert_eq!(all.require(&lake(), "a/b/c").unwrap().identity, Identity::Entry);
        assert_eq!(all.require(&lake(), "a/bc").unwrap().identity, Identity::Node);
        assert!(all.find(&lake(), "ab").is_err());
        assert!(
            add(&mut all, "a", "identity=node")
                .unwrap_err()
                .contains("already")
        );
        assert!(!format!("{all:?}").contains("hunter2"));
    }

    #[test]
    fn incomplete_or_mixed_credentials_are_rejected() {
        for (settings, expected) in [
            ("region=eu-west-1", "exactly one of"),
            ("role_arn=hunter2", "exactly one of"),
            (
                "identity=node access_key_id=k secret_access_key=hunter2",
                "exactly one of",
            ),
            ("access_key_id= secret_access_key=hunter2", "is empty"),
            ("account_key=hunter2", "is not a setting"),
            ("identity=hunter2", "`identity` must be"),
            ("identity=node endpoint=https://a/?hunter2", "`endpoint` must be"),
        ] {
            let error = add(&mut BucketConnections::default(), "", settings).unwrap_err();
            assert!(error.contains(expected) && !error.contains("hunter2"), "{error}");
        }
    }
}
