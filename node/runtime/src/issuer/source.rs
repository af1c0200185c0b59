//! The location of an identity provider's JWKS.

use std::fmt;
use std::path::{Path, PathBuf};

use covey_tls::HttpsResource;

use crate::error::{Failure, chain};

/// A JWKS file or URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file, which is read again when it changes.
    File(PathBuf),
    /// An HTTPS URL, which is fetched periodically.
    Web(HttpsResource),
}

impl fmt::Display for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(path) => fmt::Display::fmt(&path.display(), f),
            Self::Web(website) => fmt::Display::fmt(website, f),
        }
    }
}

impl Source {
    /// Parses `--jwt-keys` and `--jwt-keys-ca`.
    pub fn given(keys: &Path, ca: Option<PathBuf>) -> Result<Self, Failure> {
        let address = keys.to_str().filter(|text| text.contains("://"));
        match (address, ca) {
            (Some(address), ca) => HttpsResource::new(address, ca)
                .map(Self::Web)
                .map_err(|error| Failure::invalid("jwt-keys", chain(&error))),
            (None, None) => Ok(Self::File(keys.to_owned())),
            (None, Some(_)) => {
                let reason = "it applies only to an https URL, but --jwt-keys is a file";
                Err(Failure::invalid("jwt-keys-ca", reason))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_in_a_file_or_at_an_address_that_proves_its_name() {
        let given = |keys: &str, ca: Option<&str>| {
            let ca = ca.map(PathBuf::from);
            Source::given(Path::new(keys), ca).map_err(|refused| refused.to_string())
        };
        assert_eq!(
            given("/etc/keys.json", None),
            Ok(Source::File("/etc/keys.json".into()))
        );
        let address = "https://id.example.org/keys";
        assert_eq!(given(address, Some("ca.crt")).unwrap().to_string(), address);
        assert!(
            given("http://id.example.org/keys", None)
                .unwrap_err()
                .contains("only https")
        );
        assert!(
            given("keys.json", Some("ca.crt"))
                .unwrap_err()
                .contains("jwt-keys-ca")
        );
    }
}
