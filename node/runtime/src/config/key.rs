//! Sources of the operator's keys for encryption at rest.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use covey_storage::OperatorKey;
use futures::future::BoxFuture;
use tokio::process::Command;
use tokio::time::timeout;

use crate::error::Failure;

/// How long the command may take.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// Where the keys come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeySource {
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
        let source = Self::at_most_one(file, command, environment.then_some(Self::Environment))?;
        source
            .iter()
            .try_for_each(|source| source.check_outside(data_dir))?;
        Ok(source)
    }

    fn at_most_one(
        file: Option<PathBuf>,
        command: Option<String>,
        environment: Option<Self>,
    ) -> Result<Option<Self>, Failure> {
        let sources = [file.map(Self::File), command.map(Self::Command), environment];
        let mut sources = sources.into_iter().flatten();
        let source = sources.next();
        if sources.next().is_some() {
            let variable = Self::VARIABLE;
            let reason =
                format!("--key-file, --key-command and {variable} are mutually exclusive; set only one");
            return Err(Failure::invalid("key-file", reason));
        }
        Ok(source)
    }

    fn check_outside(&self, data_dir: &Path) -> Result<(), Failure> {
        let absolute = |path: &Path| std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
        match self {
            Self::File(file) if absolute(file).starts_with(absolute(data_dir)) => {
                let location = file.display();
                let reason = format!(
                    "`{location}` is in the data directory, so anyone who obtains the data would also have the key"
                );
                Err(Failure::invalid("key-file", reason))
            }
            Self::File(_) | Self::Command(_) | Self::Environment => Ok(()),
        }
    }

    /// How often a running node checks for a new key. The environment of a process does not change.
    pub fn poll_interval(&self) -> Option<Duration> {
        fail::fail_point!("keys::look", |_| Some(Duration::from_millis(100)));
        match self {
            Self::File(_) => Some(Duration::from_secs(60)),
            Self::Command(_) => Some(Duration::from_secs(3_600)),
            Self::Environment => None,
        }
    }

    /// The keys, the current one first.
    pub fn read(&self) -> BoxFuture<'_, Result<Vec<OperatorKey>, Failure>> {
        Box::pin(async move {
            let field = match self {
                Self::File(_) => "key-file",
                Self::Command(_) => "key-command",
                Self::Environment => Self::VARIABLE,
            };
            let invalid = |reason: String| Failure::invalid(field, reason);
            let text = match self {
                Self::File(file) => {
                    let read = tokio::fs::read_to_string(file).await;
                    read.map_err(|error| invalid(format!("`{}` cannot be read: {error}", file.display())))?
                }
                Self::Command(command) => run_command(command).await.map_err(invalid)?,
                Self::Environment => {
                    std::env::var(Self::VARIABLE).map_err(|error| invalid(error.to_string()))?
                }
            };
            OperatorKey::parse_all(&text).map_err(|error| invalid(error.to_string()))
        })
    }
}

/// Runs a command and returns its standard output. Standard error is inherited.
async fn run_command(command: &str) -> Result<String, String> {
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
    let output = match timeout(COMMAND_TIMEOUT, shell.wait_with_output()).await {
        Ok(output) => output.map_err(|error| format!("its output cannot be read: {error}"))?,
        Err(_) => {
            return Err(format!(
                "the command timed out after {} s",
                COMMAND_TIMEOUT.as_secs()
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
    async fn key_has_one_source_and_errors_do_not_reveal_it() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("key");
        let key = "5a".repeat(32);
        std::fs::write(&file, format!("{key}\n")).unwrap();
        let from_file = KeySource::File(file.clone()).read().await.unwrap();
        let command = format!("cat '{}'", file.display());
        let from_command = KeySource::Command(command.clone()).read().await.unwrap();
        assert_eq!(from_file[0].id(), from_command[0].id());

        for (source, reason) in [
            (KeySource::File(directory.path().join("none")), "cannot be read"),
            (KeySource::Command("exit 3".to_owned()), "exit status: 3"),
            (
                KeySource::Command("echo hunter2".to_owned()),
                "key 1 has 7 characters",
            ),
        ] {
            let message = source.read().await.unwrap_err().to_string();
            assert!(
                message.contains(reason) && !message.contains("hunter2"),
                "{message}"
            );
        }

        let both = KeySource::at_most_one(Some(file.clone()), Some(command), None)
            .unwrap_err()
            .to_string();
        assert!(both.contains("mutually exclusive"), "{both}");
        assert_eq!(KeySource::at_most_one(None, None, None).unwrap(), None);
        let inside = KeySource::File(file)
            .check_outside(directory.path())
            .unwrap_err()
            .to_string();
        assert!(inside.contains("data directory"), "{inside}");
    }
}
