//! An external model's directories: the working directory with its files, and one for its Unix socket.
//!
//! Invariant: both are exclusive to the model, accessible only to the node's user, and removed with the model.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_runtime::error::Failure;
use tempfile::TempDir;

use super::container;

/// The file name of the socket.
const SOCKET: &str = "model.sock";
/// The subdirectory for the model's files. The node keeps its own records alongside it.
const FILES: &str = "files";
/// A symlink to the socket directory, for [`clean`].
const LINK: &str = "socket";
/// Any file may be an executable.
const MODE: u32 = 0o755;

/// The directories, which are removed on drop.
#[derive(Debug)]
pub struct WorkDir {
    home: TempDir,
    files: PathBuf,
    /// Outside the data directory, because socket paths are limited to about 100 bytes.
    socket: TempDir,
}

fn private_directory(prefix: &str, parent: &Path) -> io::Result<TempDir> {
    let owner_only = std::fs::Permissions::from_mode(0o700);
    tempfile::Builder::new()
        .prefix(prefix)
        .permissions(owner_only)
        .tempdir_in(parent)
}

impl WorkDir {
    /// Creates the directories, with the working directory under `parent`.
    pub async fn new(parent: &Path) -> Result<Self, Failure> {
        let failed =
            |error: io::Error| Failure::internal("creating a directory for an external model", error);
        tokio::fs::create_dir_all(parent).await.map_err(failed)?;
        let home = private_directory("model-", parent).map_err(failed)?;
        let files = home.path().join(FILES);
        tokio::fs::create_dir(&files).await.map_err(failed)?;
        let socket = private_directory("covey-", &std::env::temp_dir()).map_err(failed)?;
        let link = tokio::fs::symlink(socket.path(), home.path().join(LINK));
        link.await.map_err(failed)?;
        Ok(Self { home, files, socket })
    }

    /// Writes a file to the working directory. Its name must not escape it.
    pub async fn add(&self, name: &str, content: &Bytes) -> Result<(), Failure> {
        if Path::new(name).file_name() != Some(name.as_ref()) {
            return Err(Failure::invalid(
                "files",
                format!("`{name}` is not a plain file name"),
            ));
        }
        let failed = |error: io::Error| Failure::internal(format!("writing `{name}` for its model"), error);
        let path = self.files.join(name);
        tokio::fs::write(&path, content).await.map_err(failed)?;
        let mode = std::fs::Permissions::from_mode(MODE);
        tokio::fs::set_permissions(&path, mode).await.map_err(failed)
    }

    /// The directory where the node records what to clean up after a crash.
    pub(super) fn home(&self) -> &Path {
        self.home.path()
    }

    /// The process's working directory.
    pub(crate) fn files(&self) -> &Path {
        &self.files
    }

    /// The socket directory.
    pub(super) fn socket_dir(&self) -> &Path {
        self.socket.path()
    }

    /// The socket path within a host or container directory.
    pub(super) fn socket_in(directory: &Path) -> PathBuf {
        directory.join(SOCKET)
    }

    /// The socket path of one of the model's processes.
    pub(super) fn socket(&self, process: usize) -> PathBuf {
        match process {
            0 => Self::socket_in(self.socket_dir()),
            number => self.socket_dir().join(format!("{SOCKET}{number}")),
        }
    }
}

/// Removes the leftovers of this node's previous process.
pub fn clean(parent: &Path) -> io::Result<()> {
    let entries = match std::fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        entries => entries?,
    };
    for directory in entries {
        let home = directory?.path();
        container::remove_stale(&home);
        if let Ok(directory) = std::fs::read_link(home.join(LINK)) {
            // They may already be gone.
            let entries = std::fs::read_dir(&directory).into_iter().flatten().flatten();
            for socket in entries.filter(|it| it.file_name().to_string_lossy().starts_with(SOCKET)) {
                let _ = std::fs::remove_file(socket.path());
            }
            let _ = std::fs::remove_dir(directory);
        }
    }
    std::fs::remove_dir_all(parent)
}

#[cfg(test)]
mod tests {
    use std::mem::ManuallyDrop;

    use super::*;

    #[tokio::test]
    async fn only_the_owner_can_enter_the_directories() {
        let parent = tempfile::tempdir().unwrap();
        let directories = WorkDir::new(parent.path()).await.unwrap();
        for path in [directories.home.path(), directories.socket.path()] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        }
    }

    #[tokio::test]
    async fn files_cannot_escape_the_directory_and_are_removed_on_drop() {
        let parent = tempfile::tempdir().unwrap();
        let directory = WorkDir::new(&parent.path().join("external")).await.unwrap();
        let content = Bytes::from_static(b"print()");
        directory.add("server.py", &content).await.unwrap();
        for name in ["../server.py", "/tmp/server.py", "..", "a/b", "a/"] {
            let message = directory.add(name, &content).await.unwrap_err().to_string();
            assert!(message.contains(name), "{message}");
        }
        let path = directory.files().join("server.py");
        assert_eq!(std::fs::read(&path).unwrap(), b"print()");
        drop(directory);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn leftovers_of_a_killed_node_are_removed() {
        let parent = tempfile::tempdir().unwrap();
        let root = parent.path().join("external");
        clean(&root).unwrap();
        // Simulate a crash by skipping the destructor.
        let directory = ManuallyDrop::new(WorkDir::new(&root).await.unwrap());
        let socket = directory.socket_dir().to_owned();
        std::fs::write(WorkDir::socket_in(&socket), "").unwrap();
        clean(&root).unwrap();
        assert!(!root.exists() && !socket.exists());
    }
}
