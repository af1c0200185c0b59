//! Combines a connection entry, the environment and an AWS profile into the configuration of `object_store`.

use std::collections::BTreeMap;
use std::str::FromStr;

use covey_files::FileReadError;
use covey_files::bucket::{BucketEntry, BucketName, Identity};

use super::aws_process::CredentialProcess;
use super::aws_profile;

/// Environment variables by name.
pub(super) type Environment = BTreeMap<String, String>;

/// The configuration of one client.
#[derive(Default)]
pub(super) struct Settings {
    /// Configuration keys and values. Later ones override earlier ones.
    pairs: Vec<(String, String)>,
    /// The command that prints the credentials of an AWS profile.
    pub(super) process: Option<CredentialProcess>,
}

impl Settings {
    pub(super) fn resolve(
        bucket: &BucketName,
        entry: Option<&BucketEntry>,
        environment: &Environment,
    ) -> Result<Self, FileReadError> {
        let mut settings = Self::default();
        match entry.map_or(Identity::Node, |entry| entry.identity) {
            Identity::Entry => {}
            Identity::Node => settings.inherit(bucket, environment)?,
            Identity::Anonymous => {
                settings.set("skip_signature", "true");
                // Google's client would still get a token from the machine's identity for an upload.
                settings.set("bearer_token", "");
            }
        }
        settings
            .pairs
            .extend(entry.into_iter().flat_map(|entry| entry.settings.clone()));
        let (prefix, endpoints) = variables(bucket);
        match entry.and_then(|entry| entry.endpoint.as_ref()) {
            Some(url) => settings.set_endpoint(endpoints[0], url),
            None => settings.check_tls(bucket, prefix, endpoints)?,
        }
        Ok(settings)
    }

    /// Whether the user may expect credentials from `AWS_PROFILE`.
    pub(super) fn ignores_profile(&self) -> bool {
        self.get("AWS_PROFILE").is_some() && self.get("AWS_ACCESS_KEY_ID").is_none() && self.process.is_none()
    }

    /// Configures a builder with the keys that it knows.
    pub(super) fn apply<B, K: FromStr>(&self, mut builder: B, set: fn(B, K, String) -> B) -> B {
        for (name, value) in &self.pairs {
            if let Ok(key) = name.parse::<K>() {
                builder = set(builder, key, value.clone());
            }
        }
        builder
    }

    pub(super) fn set(&mut self, key: &str, value: &str) {
        self.pairs.push((key.to_ascii_lowercase(), value.to_owned()));
    }

    /// Sets an endpoint from a configuration file, whose `http://` is explicit enough.
    pub(super) fn set_endpoint(&mut self, key: &str, url: &str) {
        self.set(key, url);
        if url.starts_with("http://") {
            self.set("allow_http", "true");
        }
    }

    fn get(&self, key: &str) -> Option<&str> {
        let found = self
            .pairs
            .iter()
            .rfind(|(name, _)| name.eq_ignore_ascii_case(key));
        found.map(|(_, value)| value.as_str())
    }

    fn inherit(&mut self, bucket: &BucketName, environment: &Environment) -> Result<(), FileReadError> {
        match bucket {
            BucketName::S3(_) => aws_profile::configure(self, environment).map_err(|reason| {
                FileReadError::new(
                    format!("`{bucket}`: COVEY_AWS_PROFILE cannot be used, because {reason}"),
                    "correct that, or unset COVEY_AWS_PROFILE",
                )
            })?,
            BucketName::Gcs(_) => {}
            BucketName::Azure { account, .. } => {
                // Its endpoint would lead to another account's container of the same name.
                if let Some(other) = environment
                    .get("AZURE_STORAGE_ACCOUNT_NAME")
                    .filter(|it| *it != account)
                {
                    return Err(FileReadError::new(
                        format!("`{bucket}`: the environment configures the account `{other}`"),
                        "correct the address, or unset AZURE_STORAGE_ACCOUNT_NAME and that account's other variables",
                    ));
                }
                if let Some(url) = environment.get("IDENTITY_ENDPOINT") {
                    self.set("identity_endpoint", url);
                }
            }
        }
        let (prefix, _) = variables(bucket);
        for (name, value) in environment.iter().filter(|(name, _)| name.starts_with(prefix)) {
            self.set(name, value);
        }
        Ok(())
    }

    /// Explains an endpoint that the client would reject without a reason.
    fn check_tls(&self, bucket: &BucketName, prefix: &str, endpoints: &[&str]) -> Result<(), FileReadError> {
        let allowed = self
            .get(&format!("{prefix}ALLOW_HTTP"))
            .or_else(|| self.get("allow_http"));
        match endpoints
            .iter()
            .find_map(|name| self.get(name).map(|url| (name, url)))
        {
            Some((name, url))
                if url.to_ascii_lowercase().starts_with("http://")
                    && allowed.is_none_or(|it| it == "false") =>
            {
                Err(FileReadError::new(
                    format!("`{bucket}`: the endpoint in the environment uses HTTP without TLS"),
                    format!("set {prefix}ALLOW_HTTP=true, or use an https:// URL in {name}"),
                ))
            }
            _ => Ok(()),
        }
    }
}

/// The prefix of a store's variables, and those that set its endpoint, in order of precedence.
fn variables(bucket: &BucketName) -> (&'static str, &'static [&'static str]) {
    match bucket {
        BucketName::S3(_) => (
            "AWS_",
            &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"],
        ),
        BucketName::Gcs(_) => ("GOOGLE_", &["GOOGLE_BASE_URL"]),
        BucketName::Azure { .. } => ("AZURE_", &["AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"]),
    }
}

#[cfg(test)]
mod tests {
    use covey_files::bucket::BucketConnections;
    use object_store::aws::AmazonS3ConfigKey;
    use object_store::azure::AzureConfigKey;
    use object_store::gcp::GoogleConfigKey;

    use super::*;

    fn pairs(text: &str) -> Environment {
        let pairs = text
            .split(' ')
            .map(|pair| pair.split_once('=').unwrap_or((pair, "x")));
        pairs
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .collect()
    }

    fn resolve(scheme: &str, authority: &str, entry: &str) -> Settings {
        let bucket = BucketName::parse(scheme, authority).unwrap().unwrap();
        let mut all = BucketConnections::default();
        all.add("c", bucket.clone(), String::new(), pairs(entry)).unwrap();
        let environment = pairs("AWS_SESSION_TOKEN=node");
        Settings::resolve(&bucket, all.find(&bucket, "").unwrap(), &environment).unwrap()
    }

    fn knows_all<K: FromStr>(settings: &Settings) -> bool {
        settings.pairs.iter().all(|(name, _)| name.parse::<K>().is_ok())
    }

    #[test]
    fn only_the_node_identity_inherits_the_environment() {
        for (entry, expected) in [
            ("access_key_id secret_access_key", None),
            ("identity=anonymous", None),
            ("identity=node", Some("node")),
        ] {
            assert_eq!(resolve("s3", "lake", entry).get("AWS_SESSION_TOKEN"), expected);
        }
    }

    #[test]
    fn profile_does_not_disturb_a_setup_that_works_without_it() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("config");
        std::fs::write(
            &path,
            "[profile a]\nregion=far\nsso_session=s\n[profile b]\nregion=far",
        )
        .unwrap();
        let bucket = BucketName::S3("lake".to_owned());
        let configured = |given: &str| {
            let mut environment = pairs(given);
            environment.insert("AWS_CONFIG_FILE".to_owned(), path.display().to_string());
            Settings::resolve(&bucket, None, &environment)
        };
        for (given, applies) in [
            ("AWS_PROFILE=a", false),
            ("AWS_PROFILE=missing", false),
            ("COVEY_AWS_PROFILE=a AWS_PROFILE=b", true),
            ("COVEY_AWS_PROFILE=a AWS_SKIP_SIGNATURE=false", true),
        ] {
            let settings = configured(given).unwrap();
            assert_eq!(settings.get("region").is_some(), applies, "{given}");
            assert_eq!(settings.process.is_some(), applies, "{given}");
            assert_ne!(settings.ignores_profile(), applies, "{given}");
        }
        for given in [
            "b",
            "missing",
            "a AWS_SHARED_CREDENTIALS_FILE=/",
            "a AWS_ACCESS_KEY_ID",
            "a AWS_WEB_IDENTITY_TOKEN_FILE",
            "a AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",
            "a AWS_SKIP_SIGNATURE=True",
        ] {
            assert!(
                configured(&format!("COVEY_AWS_PROFILE={given}")).is_err(),
                "{given}"
            );
        }
    }

    /// A client that ignored a credential would use the machine's identity.
    #[test]
    fn clients_know_every_setting_of_an_entry() {
        for entry in [
            "access_key_id secret_access_key session_token region endpoint=http://127.0.0.1:1",
            "role_arn web_identity_token_file server_side_encryption sse_kms_key_id",
        ] {
            assert!(
                knows_all::<AmazonS3ConfigKey>(&resolve("s3", "lake", entry)),
                "{entry}"
            );
        }
        for entry in [
            "service_account_path endpoint=http://127.0.0.1:1",
            "bearer_token",
            "identity=anonymous",
        ] {
            assert!(
                knows_all::<GoogleConfigKey>(&resolve("gs", "lake", entry)),
                "{entry}"
            );
        }
        for entry in [
            "account_key endpoint=http://127.0.0.1:1",
            "sas_token",
            "client_id client_secret tenant_id authority_host",
            "client_id federated_token_file tenant_id",
        ] {
            let settings = resolve("abfss", "lake@acme.dfs.core.windows.net", entry);
            assert!(knows_all::<AzureConfigKey>(&settings), "{entry}");
        }
    }
}
