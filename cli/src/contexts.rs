//! The contexts file, which stores named cluster endpoints and tokens.
//!
//! Invariants: only the owner can read the file, and a file that others can read is rejected. A token is only sent to its own
//! context's endpoint.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use serde::{Deserialize, Serialize};

/// The permission bits for group and others, which must be clear.
const OF_OTHERS: u32 = 0o077;

/// A cluster, and how to reach it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Context {
    /// Any node of the cluster.
    pub(crate) endpoint: String,
    /// The API token, if the cluster requires one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) token: Option<String>,
    /// The cluster's CA certificate, if it uses TLS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ca: Option<PathBuf>,
    /// The user's certificate, and its key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) certificate: Option<(PathBuf, PathBuf)>,
}

/// The content of the file.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Contexts {
    /// The name of the default context.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) current: Option<String>,
    /// The contexts by name.
    #[serde(default)]
    pub(crate) contexts: BTreeMap<String, Context>,
}

/// The file's path: `COVEY_CONTEXTS`, or `covey/contexts.json` in the user's config directory. `None` if there is no such
/// directory.
pub(crate) fn path() -> Option<PathBuf> {
    let set = |name: &str| {
        env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    set("COVEY_CONTEXTS").or_else(|| {
        let folder = set("XDG_CONFIG_HOME").or_else(|| set("HOME").map(|home| home.join(".config")));
        folder.map(|folder| folder.join("covey/contexts.json"))
    })
}

impl Context {
    /// Makes the paths independent of the working directory.
    pub(crate) fn make_absolute(&mut self) -> Result<(), CliError> {
        let own = self
            .certificate
            .iter_mut()
            .flat_map(|(certificate, key)| [certificate, key]);
        for path in own.chain(&mut self.ca) {
            *path = std::path::absolute(&*path).map_err(|error| CliError::file(path, &error))?;
        }
        Ok(())
    }
}

impl Contexts {
    /// The contexts of the user; none if there is no file.
    pub(crate) fn load() -> Result<Self, CliError> {
        match path() {
            Some(path) => Self::read(&path),
            None => Ok(Self::default()),
        }
    }

    fn read(path: &Path) -> Result<Self, CliError> {
        let found = fs::metadata(path).and_then(|about| Ok((about.permissions().mode(), fs::read(path)?)));
        let (mode, bytes) = match found {
            Ok(found) => found,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(CliError::file(path, &error)),
        };
        let shown = path.display();
        if mode & OF_OTHERS != 0 {
            return Err(CliError::refused(
                format!("other users can read `{shown}`, which contains tokens"),
                format!(
                    "chmod 600 {shown}; if it was exposed, create new tokens with `covey token create`"
                ),
            ));
        }
        serde_json::from_slice(&bytes).map_err(|error| {
            let next = "correct the file, or remove it and use `covey login` again";
            CliError::refused(format!("`{shown}` is not valid: {error}"), next)
        })
    }

    /// Writes the file without ever making it readable by other users.
    pub(crate) fn store(&self) -> Result<(), CliError> {
        let path = path().ok_or_else(|| {
            CliError::refused(
                "no config directory found",
                "set HOME or COVEY_CONTEXTS, then retry",
            )
        })?;
        self.write(&path).map_err(|error| CliError::file(&path, &error))
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty());
        let folder = folder.unwrap_or(Path::new("."));
        fs::DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
        // Temporary files are created with owner-only permissions.
        let mut file = tempfile::NamedTempFile::new_in(folder)?;
        serde_json::to_writer_pretty(&mut file, self)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }

    /// A context with this endpoint.
    pub(crate) fn of_endpoint(self, endpoint: &str) -> Option<Context> {
        self.contexts
            .into_values()
            .find(|context| context.endpoint == endpoint)
    }

    /// The context with this name, or the current one; `None` if there is no current one.
    pub(crate) fn chosen(&self, name: Option<&str>) -> Result<Option<&Context>, CliError> {
        let Some(name) = name.or(self.current.as_deref()) else {
            return Ok(None);
        };
        let known = self.contexts.get(name);
        known.map(Some).ok_or_else(|| unknown(name))
    }
}

/// The error for an unknown context name.
pub(crate) fn unknown(name: &str) -> CliError {
    let next = "see `covey context list`, or create it with `covey login`";
    CliError::refused(format!("context `{name}` does not exist"), next)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contexts() -> Contexts {
        let context = Context {
            endpoint: "http://10.0.0.1:7400".to_owned(),
            token: Some("covey_1".to_owned()),
            ca: Some("/etc/covey/ca.crt".into()),
            certificate: None,
        };
        Contexts {
            current: Some("prod".to_owned()),
            contexts: [("prod".to_owned(), context)].into(),
        }
    }

    #[test]
    fn the_file_is_its_owners_alone_and_not_used_otherwise() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("settings/contexts.json");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        contexts().write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Contexts::read(&path).unwrap(), contexts());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let refused = Contexts::read(&path).unwrap_err().to_string();
        assert!(
            refused.contains("chmod 600") && !refused.contains("covey_1"),
            "{refused}"
        );
    }

    #[test]
    fn the_current_context_counts_unless_another_one_is_named() {
        let known = contexts();
        assert_eq!(known.chosen(None).unwrap(), known.contexts.get("prod"));
        assert!(
            known
                .chosen(Some("test"))
                .unwrap_err()
                .to_string()
                .contains("`test`")
        );
        assert_eq!(Contexts::default().chosen(None).unwrap(), None);
    }
}
