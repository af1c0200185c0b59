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
pub struct Folder {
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

impl Folder {
    /// Creates the directories, with the working directory under `parent`.
    pub async fn new(parent: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal("creating a directory for an external model", error);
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
    pub(super) fn files(&self) -> &Path {
        &self.files
    }

    /// The socket directory.
    pub(super) fn of_socket(&self) -> &Path {
        self.socket.path()
    }

    /// The socket path within a host or container directory.
    pub(super) fn socket_in(folder: &Path) -> PathBuf {
        folder.join(SOCKET)
    }
}

/// Removes the leftovers of this node's previous process.
pub fn clean(parent: &Path) -> io::Result<()> {
    let folders = match std::fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        folders => folders?,
    };
    for folder in folders {
        let home = folder?.path();
        container::remove_left(&home);
        if let Ok(folder) = std::fs::read_link(home.join(LINK)) {
            // They may already be gone.
            let _ = std::fs::remove_file(Folder::socket_in(&folder));
            let _ = std::fs::remove_dir(folder);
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
        let directories = Folder::new(parent.path()).await.unwrap();
        for path in [directories.home.path(), directories.socket.path()] {
            assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o700);
        }
    }

    #[tokio::test]
    async fn files_stay_in_their_folder_and_go_with_it() {
        let parent = tempfile::tempdir().unwrap();
        let folder = Folder::new(&parent.path().join("external")).await.unwrap();
        let content = Bytes::from_static(b"print()");
        folder.add("server.py", &content).await.unwrap();
        for name in ["../server.py", "/tmp/server.py", "..", "a/b", "a/"] {
            let refused = folder.add(name, &content).await.unwrap_err().to_string();
            assert!(refused.contains(name), "{refused}");
        }
        let path = folder.files().join("server.py");
        assert_eq!(std::fs::read(&path).unwrap(), b"print()");
        drop(folder);
        assert!(!path.exists());
    }

    #[tokio::test]
    async fn what_a_killed_node_has_left_is_removed() {
        let parent = tempfile::tempdir().unwrap();
        let left = parent.path().join("external");
        clean(&left).unwrap();
        // Simulate a crash by skipping the destructor.
        let folder = ManuallyDrop::new(Folder::new(&left).await.unwrap());
        let socket = folder.of_socket().to_owned();
        std::fs::write(Folder::socket_in(&socket), "").unwrap();
        clean(&left).unwrap();
        assert!(!left.exists() && !socket.exists());
    }
}
