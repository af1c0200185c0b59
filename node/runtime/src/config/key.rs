//! Sources of the operator's keys for encryption at rest.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use covey_storage::OperatorKey;
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::Failure;

/// How long the command may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(60);

/// Where the keys come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
    /// A file.
    File(PathBuf),
    /// The standard output of a shell command.
    Command(String),
    /// The environment of the process.
    Environment,
}

impl KeySource {
    /// The environment variable that may hold the keys. There is no flag for this, because process arguments are visible to all
    /// local users.
    pub const VARIABLE: &'static str = "COVEY_DISK_KEY";

    /// The configured source, if any. A key must not be stored with the data that it protects.
    pub(super) fn choose(
        file: Option<PathBuf>,
        command: Option<String>,
        data_dir: &Path,
    ) -> Result<Option<Self>, Failure> {
        let environment = std::env::var_os(Self::VARIABLE).is_some_and(|keys| !keys.is_empty());
        let source = Self::of(file, command, environment.then_some(Self::Environment))?;
        source
            .iter()
            .try_for_each(|source| source.check_apart_from(data_dir))?;
        Ok(source)
    }

    fn of(
        file: Option<PathBuf>,
        command: Option<String>,
        environment: Option<Self>,
    ) -> Result<Option<Self>, Failure> {
        let named = [file.map(Self::File), command.map(Self::Command), environment];
        let mut named = named.into_iter().flatten();
        let source = named.next();
        if named.next().is_some() {
            let variable = Self::VARIABLE;
            let reason =
                format!("--key-file, --key-command and {variable} are mutually exclusive; set only one");
            return Err(Failure::invalid("key-file", reason));
        }
        Ok(source)
    }

    fn check_apart_from(&self, data_dir: &Path) -> Result<(), Failure> {
        let whole = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        match self {
            Self::File(file) if whole(file).starts_with(whole(data_dir)) => {
                let shown = file.display();
                let reason = format!(
                    "`{shown}` is in the data directory, so anyone who obtains the data would also have the key"
                );
                Err(Failure::invalid("key-file", reason))
            }
            Self::File(_) | Self::Command(_) | Self::Environment => Ok(()),
        }
    }

    /// How often a running node checks for a new key. The environment of a process does not change.
    pub fn look_every(&self) -> Option<Duration> {
        fail::fail_point!("keys::look", |_| Some(Duration::from_millis(100)));
        match self {
            Self::File(_) => Some(Duration::from_secs(60)),
            Self::Command(_) => Some(Duration::from_secs(3_600)),
            Self::Environment => None,
        }
    }

    /// The keys, the current one first.
    pub async fn read(&self) -> Result<Vec<OperatorKey>, Failure> {
        let field = match self {
            Self::File(_) => "key-file",
            Self::Command(_) => "key-command",
            Self::Environment => Self::VARIABLE,
        };
        let wrong = |reason: String| Failure::invalid(field, reason);
        let text = match self {
            Self::File(file) => {
                let read = tokio::fs::read_to_string(file).await;
                read.map_err(|error| wrong(format!("`{}` cannot be read: {error}", file.display())))?
            }
            Self::Command(command) => output_of(command).await.map_err(wrong)?,
            Self::Environment => std::env::var(Self::VARIABLE).map_err(|error| wrong(error.to_string()))?,
        };
        OperatorKey::parse_all(&text).map_err(|error| wrong(error.to_string()))
    }
}

/// Runs a command and returns its standard output. Standard error is inherited.
async fn output_of(command: &str) -> Result<String, String> {
    let mut shell = Command::new("sh");
    shell
        .args(["-c", command])
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::inherit())
        .kill_on_drop(true);
    let shell = shell
        .spawn()
        .map_err(|error| format!("`sh` cannot be started: {error}"))?;
    let output = match timeout(COMMAND_LIMIT, shell.wait_with_output()).await {
        Ok(output) => output.map_err(|error| format!("its output cannot be read: {error}"))?,
        Err(_) => {
            return Err(format!(
                "the command timed out after {} s",
                COMMAND_LIMIT.as_secs()
            ));
        }
    };
    if !output.status.success() {
        return Err(format!("the command ended with {}", output.status));
    }
    String::from_utf8(output.stdout).map_err(|_| "the command's output is not valid UTF-8".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_key_comes_from_one_source_and_a_bad_one_is_named_without_being_shown() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("key");
        let key = "5a".repeat(32);
        std::fs::write(&file, format!("{key}\n")).unwrap();
        let from_file = KeySource::File(file.clone()).read().await.unwrap();
        let command = format!("cat '{}'", file.display());
        let from_command = KeySource::Command(command.clone()).read().await.unwrap();
        assert_eq!(from_file[0].id(), from_command[0].id());

        for (source, reason) in [
            (KeySource::File(folder.path().join("none")), "cannot be read"),
            (KeySource::Command("exit 3".to_owned()), "exit status: 3"),
            (
                KeySource::Command("echo hunter2".to_owned()),
                "key 1 has 7 characters",
            ),
        ] {
            let refused = source.read().await.unwrap_err().to_string();
            assert!(
                refused.contains(reason) && !refused.contains("hunter2"),
                "{refused}"
            );
        }

        let both = KeySource::of(Some(file.clone()), Some(command), None)
            .unwrap_err()
            .to_string();
        assert!(both.contains("mutually exclusive"), "{both}");
        assert_eq!(KeySource::of(None, None, None).unwrap(), None);
        let beside = KeySource::File(file)
            .check_apart_from(folder.path())
            .unwrap_err()
            .to_string();
        assert!(beside.contains("data directory"), "{beside}");
    }
}
