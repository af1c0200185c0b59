//! The contexts file, which stores named cluster endpoints and tokens.
//!
//! Invariants: only the owner can read the file, and a file that others can read is rejected. A token is only sent to its own
//! context's endpoint. Every change is made under a lock, so none overwrites a refreshed token.

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::io::{ErrorKind, Write as _};
use std::os::unix::fs::{OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use covey_cli_core::error::CliError;
use serde::{Deserialize, Serialize};

use crate::session::Session;

/// The permission bits for group and others, which must be clear.
const GROUP_OTHER_MASK: u32 = 0o077;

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
    /// The single sign-on session, which replaces the token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) session: Option<Session>,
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

/// The contexts, while no other process can change them.
pub(crate) struct Locked {
    pub(crate) saved: Contexts,
    path: PathBuf,
    /// A separate file, because each write replaces the contexts file.
    _lock: fs::File,
}

/// The file's path: `COVEY_CONTEXTS`, or `covey/contexts.json` in the user's config directory. `None` if there is no such
/// directory.
pub(crate) fn path() -> Option<PathBuf> {
    let env_path = |name: &str| {
        env::var_os(name)
            .filter(|value| !value.is_empty())
            .map(PathBuf::from)
    };
    env_path("COVEY_CONTEXTS").or_else(|| {
        let directory =
            env_path("XDG_CONFIG_HOME").or_else(|| env_path("HOME").map(|home| home.join(".config")));
        directory.map(|directory| directory.join("covey/contexts.json"))
    })
}

impl Context {
    /// Makes the paths independent of the working directory.
    pub(crate) fn make_absolute(&mut self) -> Result<(), CliError> {
        let client_files = self
            .certificate
            .iter_mut()
            .flat_map(|(certificate, key)| [certificate, key]);
        let issuer_ca = self
            .session
            .as_mut()
            .and_then(|session| session.issuer_ca.as_mut());
        for path in client_files.chain(&mut self.ca).chain(issuer_ca) {
            *path = std::path::absolute(&*path).map_err(|error| CliError::file(path, &error))?;
        }
        Ok(())
    }
}

impl Locked {
    /// Writes the file without ever making it readable by other users, and releases the lock.
    pub(crate) fn store(self) -> Result<(), CliError> {
        let written = self.saved.write(&self.path);
        written.map_err(|error| CliError::file(&self.path, &error))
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
        let found =
            fs::metadata(path).and_then(|metadata| Ok((metadata.permissions().mode(), fs::read(path)?)));
        let (mode, bytes) = match found {
            Ok(found) => found,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Self::default()),
            Err(error) => return Err(CliError::file(path, &error)),
        };
        let display = path.display();
        if mode & GROUP_OTHER_MASK != 0 {
            return Err(CliError::rejected(
                format!("other users can read `{display}`, which contains tokens"),
                format!(
                    "chmod 600 {display}; if it was exposed, create new tokens with `covey token create`"
                ),
            ));
        }
        serde_json::from_slice(&bytes).map_err(|error| {
            let hint = "correct the file, or remove it and use `covey login` again";
            CliError::rejected(format!("`{display}` is not valid: {error}"), hint)
        })
    }

    /// Loads the contexts for a change. Blocks while another process changes them.
    pub(crate) fn lock() -> Result<Locked, CliError> {
        let path = path().ok_or_else(|| {
            CliError::rejected(
                "no config directory found",
                "set HOME or COVEY_CONTEXTS, then retry",
            )
        })?;
        let lock = acquire_lock(&path).map_err(|error| CliError::file(&path, &error))?;
        Ok(Locked {
            saved: Self::read(&path)?,
            path,
            _lock: lock,
        })
    }

    fn write(&self, path: &Path) -> std::io::Result<()> {
        let directory = create_directory(path)?;
        // Temporary files are created with owner-only permissions.
        let mut file = tempfile::NamedTempFile::new_in(directory)?;
        serde_json::to_writer_pretty(&mut file, self)?;
        file.write_all(b"\n")?;
        file.as_file().sync_all()?;
        file.persist(path)?;
        Ok(())
    }

    pub(crate) fn find_by_endpoint(mut self, endpoint: &str) -> Option<Context> {
        // Several users may have logged in to one endpoint, so the selected context comes first.
        let current = self.current.take().and_then(|name| self.contexts.remove(&name));
        current
            .into_iter()
            .chain(self.contexts.into_values())
            .find(|context| context.endpoint == endpoint)
    }

    /// The context with this name, or the current one; `None` if there is no current one.
    pub(crate) fn resolve(&self, name: Option<&str>) -> Result<Option<&Context>, CliError> {
        let Some(name) = name.or(self.current.as_deref()) else {
            return Ok(None);
        };
        let known = self.contexts.get(name);
        known.map(Some).ok_or_else(|| unknown(name))
    }
}

/// Creates the directory of the contexts file, for its owner only.
fn create_directory(path: &Path) -> std::io::Result<&Path> {
    let directory = path
        .parent()
        .filter(|directory| !directory.as_os_str().is_empty());
    let directory = directory.unwrap_or(Path::new("."));
    covey_private::create_dir(directory)?;
    Ok(directory)
}

fn acquire_lock(path: &Path) -> std::io::Result<fs::File> {
    create_directory(path)?;
    let mut name = path.as_os_str().to_owned();
    name.push(".lock");
    let file = fs::OpenOptions::new()
        .create(true)
        .append(true)
        .mode(0o600)
        .open(name)?;
    file.lock()?;
    Ok(file)
}

/// The error for an unknown context name.
pub(crate) fn unknown(name: &str) -> CliError {
    let hint = "see `covey context list`, or create it with `covey login`";
    CliError::rejected(format!("context `{name}` does not exist"), hint)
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
            session: None,
        };
        Contexts {
            current: Some("prod".to_owned()),
            contexts: [("prod".to_owned(), context)].into(),
        }
    }

    #[test]
    fn file_is_owner_only_and_rejected_otherwise() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("settings/contexts.json");
        assert_eq!(Contexts::read(&path).unwrap(), Contexts::default());
        contexts().write(&path).unwrap();
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(Contexts::read(&path).unwrap(), contexts());
        fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
        let error = Contexts::read(&path).unwrap_err().to_string();
        assert!(
            error.contains("chmod 600") && !error.contains("covey_1"),
            "{error}"
        );
    }

    #[test]
    fn current_context_is_the_default() {
        let known = contexts();
        assert_eq!(known.resolve(None).unwrap(), known.contexts.get("prod"));
        assert!(
            known
                .resolve(Some("test"))
                .unwrap_err()
                .to_string()
                .contains("`test`")
        );
        assert_eq!(Contexts::default().resolve(None).unwrap(), None);
    }
}
