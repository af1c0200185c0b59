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
    pub fn from_options(keys: &Path, ca: Option<PathBuf>) -> Result<Self, Failure> {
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
    fn keys_come_from_a_file_or_an_https_url() {
        let parse = |keys: &str, ca: Option<&str>| {
            let ca = ca.map(PathBuf::from);
            Source::from_options(Path::new(keys), ca).map_err(|error| error.to_string())
        };
        assert_eq!(
            parse("/etc/keys.json", None),
            Ok(Source::File("/etc/keys.json".into()))
        );
        let address = "https://id.example.org/keys";
        assert_eq!(parse(address, Some("ca.crt")).unwrap().to_string(), address);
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
