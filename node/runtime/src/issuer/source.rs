//! Where the keys of an identity provider are.

use std::fmt;
use std::path::{Path, PathBuf};

use covey_tls::HttpsResource;

use crate::error::{Failure, chain};

/// A file, or the address where the provider publishes them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Source {
    /// A file, which is read again when it changes.
    File(PathBuf),
    /// An https address, which is asked from time to time.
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
    /// What an operator has given as `--jwt-keys` and `--jwt-keys-ca`.
    pub fn given(keys: &Path, ca: Option<PathBuf>) -> Result<Self, Failure> {
        let address = keys.to_str().filter(|text| text.contains("://"));
        match (address, ca) {
            (Some(address), ca) => HttpsResource::new(address, ca)
                .map(Self::Web)
                .map_err(|error| Failure::invalid("jwt-keys", chain(&error))),
            (None, None) => Ok(Self::File(keys.to_owned())),
            (None, Some(_)) => {
                let reason = "it is for keys at an https address, and --jwt-keys names a file";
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
