//! The location of an identity provider's JWKS.

use std::path::{Path, PathBuf};
use std::time::Duration;

use covey_oidc::Provider;
use covey_tls::HttpsResource;

use super::Settings;
use super::keys::Keys;
use crate::error::{Failure, chain};

/// The timeout and response size limit of a fetch.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
const FETCHED_BYTES_MAX: usize = 1 << 20;

/// Where keys are loaded from.
#[derive(Debug)]
pub(super) enum Source {
    File(PathBuf),
    /// An HTTPS URL.
    Web(HttpsResource),
    /// The URL in the provider's discovery document.
    Discovery(Provider),
}

impl Source {
    /// Parses the `keys` setting.
    pub(super) fn explicit(keys: &Path, settings: &Settings) -> Result<Self, Failure> {
        match keys.to_str().filter(|text| text.contains("://")) {
            Some(address) => HttpsResource::new(address, settings.ca.clone())
                .map(Self::Web)
                .map_err(|error| settings.invalid("keys", chain(&error))),
            None if settings.ca.is_some() && settings.client_id.is_none() => {
                let reason = "--jwt-keys-ca applies only to an https URL, but the keys are in a file";
                Err(settings.invalid("ca", reason))
            }
            None => Ok(Self::File(keys.to_owned())),
        }
    }

    /// Loads the current keys.
    pub(super) async fn load(&self) -> Result<Keys, String> {
        match self {
            Self::File(path) => Keys::open(path),
            Self::Web(website) => {
                let fetched = website.read(FETCHED_BYTES_MAX, FETCH_TIMEOUT).await;
                Keys::parse(&fetched.map_err(|error| chain(&error))?, &website.to_string())
            }
            Self::Discovery(provider) => {
                let fetched = provider.fetch_keys().await;
                Keys::parse(&fetched.map_err(|error| error.to_string())?, "jwks_uri")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_come_from_a_file_or_an_https_url() {
        let parse = |keys: &str, ca: Option<&str>| {
            let settings = Settings {
                ca: ca.map(PathBuf::from),
                ..Settings::default()
            };
            Source::explicit(Path::new(keys), &settings).map_err(|error| error.to_string())
        };
        let file = "/etc/keys.json";
        assert!(matches!(parse(file, None), Ok(Source::File(path)) if path == Path::new(file)));
        let address = "https://id.example.org/keys";
        let Ok(Source::Web(website)) = parse(address, Some("ca.crt")) else {
            panic!("{address} is not fetched");
        };
        assert_eq!(website.to_string(), address);
        assert!(
            parse("http://id.example.org/keys", None)
                .unwrap_err()
                .contains("only https")
        );
        assert!(
            parse("keys.json", Some("ca.crt"))
                .unwrap_err()
                .contains("jwt-keys-ca")
        );
    }
}
