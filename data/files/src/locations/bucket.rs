//! The names of S3 buckets, Google Cloud Storage buckets and Azure containers.

mod connections;

use std::fmt;

pub use self::connections::{BucketConnections, BucketEntry, Identity};
use crate::locations::address::is_name;

/// The storage domains of Azure's public, US government and Chinese clouds. No other host may receive an Azure token.
const AZURE_DOMAINS: [&str; 3] = [
    "core.windows.net",
    "core.usgovcloudapi.net",
    "core.chinacloudapi.cn",
];

/// A bucket. All spellings of its URL give the same value, which displays as the first one listed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum BucketName {
    /// `s3://bucket`, or Hadoop's `s3a://` and `s3n://`.
    S3(String),
    /// `gs://bucket` or `gcs://bucket`.
    Gcs(String),
    /// `abfss://container@account.dfs.core.windows.net`, also with `abfs://`, `wasbs://`, `wasb://` or a `blob` host.
    Azure {
        container: String,
        account: String,
        /// Such as `core.windows.net`.
        domain: &'static str,
    },
}

impl BucketName {
    /// Parses the scheme and authority of a URL; `None` if the scheme is not that of an object store. Errors quote neither.
    pub fn parse(scheme: &str, authority: &str) -> Option<Result<Self, String>> {
        let name = is_name(authority).then(|| authority.to_owned());
        let (parsed, form) = match scheme {
            "s3" | "s3a" | "s3n" => (name.map(Self::S3), "s3://bucket/path"),
            "gs" | "gcs" => (name.map(Self::Gcs), "gs://bucket/path"),
            "abfss" | "abfs" | "wasbs" | "wasb" => (
                Self::azure(authority),
                "abfss://container@account.dfs.core.windows.net/path",
            ),
            _ => return None,
        };
        Some(parsed.ok_or_else(|| format!("the address must be {form}, and must not contain credentials")))
    }

    fn azure(authority: &str) -> Option<Self> {
        let (container, host) = authority.split_once('@')?;
        let host = host.to_ascii_lowercase();
        let (account, service) = host.split_once('.')?;
        let domain = service
            .strip_prefix("dfs.")
            .or_else(|| service.strip_prefix("blob."))?;
        let domain = AZURE_DOMAINS.into_iter().find(|known| *known == domain)?;
        (is_name(container) && is_name(account)).then(|| Self::Azure {
            container: container.to_owned(),
            account: account.to_owned(),
            domain,
        })
    }
}

impl fmt::Display for BucketName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::S3(name) => write!(f, "s3://{name}"),
            Self::Gcs(name) => write!(f, "gs://{name}"),
            Self::Azure {
                container,
                account,
                domain,
            } => write!(f, "abfss://{container}@{account}.dfs.{domain}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::locations::address::Address;

    const LAKE: &str = "abfss://lake@acme.dfs.core.windows.net/a";

    #[test]
    fn buckets_are_equal_only_in_the_same_cloud_and_account() {
        for (address, root, expected) in [
            ("gcs://lake/a/b", "gs://lake/a", true),
            ("gs://lake/a", "s3://lake", false),
            ("wasbs://lake@Acme.blob.core.windows.net/a/b", LAKE, true),
            ("abfss://lake@other.dfs.core.windows.net/a", LAKE, false),
            ("abfss://other@acme.dfs.core.windows.net/a", LAKE, false),
            ("abfss://lake@acme.dfs.core.chinacloudapi.cn/a", LAKE, false),
        ] {
            let address: Address = address.parse().unwrap();
            assert_eq!(address.is_within(&root.parse().unwrap()), expected, "{address}");
        }
        assert_eq!(LAKE.parse::<Address>().unwrap().to_string(), LAKE);
    }

    #[test]
    fn invalid_address_is_rejected_without_revealing_secrets() {
        for text in [
            "abfss://lake/a",
            "abfss://lake@acme.dfs.example/a",
            "abfss://me:hunter2@acme.dfs.core.windows.net",
            "abfss://lake@acme.dfs.core.windows.net/a?sig=hunter2",
            "abfss://lake@acme.dfs.core.windows.net/a/../b",
            "gs://me:hunter2@lake",
        ] {
            assert!(
                !text.parse::<Address>().unwrap_err().contains("hunter2"),
                "{text}"
            );
        }
    }
}
