//! The folders of an external model: its files, among which it runs, and the Unix socket on which it may listen.
//!
//! Invariant: both belong to this model alone, can be entered only by the user who runs the node, and are removed with it.

use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use covey_runtime::error::Failure;
use tempfile::TempDir;

use super::container;

/// The file name of the socket.
const SOCKET: &str = "model.sock";
/// The folder of the files, beside which the node keeps notes of its own.
const FILES: &str = "files";
/// The link to the folder of the socket, for [`clean`].
const LINK: &str = "socket";
/// Every file may be a program.
const MODE: u32 = 0o755;

/// The folders, which are removed when this is dropped.
#[derive(Debug)]
pub struct Folder {
    home: TempDir,
    files: PathBuf,
    /// Not in the data folder, because the path of a socket may have only about 100 bytes.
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
    /// New folders, that of the files below `parent`.
    pub async fn new(parent: &Path) -> Result<Self, Failure> {
        let failed = |error: io::Error| Failure::internal("making a folder for an external model", error);
        tokio::fs::create_dir_all(parent).await.map_err(failed)?;
        let home = private_directory("model-", parent).map_err(failed)?;
        let files = home.path().join(FILES);
        tokio::fs::create_dir(&files).await.map_err(failed)?;
        let socket = private_directory("covey-", &std::env::temp_dir()).map_err(failed)?;
        let link = tokio::fs::symlink(socket.path(), home.path().join(LINK));
        link.await.map_err(failed)?;
        Ok(Self { home, files, socket })
    }

    /// Puts a file into the folder. Its name must not lead out of it.
    pub async fn add(&self, name: &str, content: &Bytes) -> Result<(), Failure> {
        if Path::new(name).file_name() != Some(name.as_ref()) {
            return Err(Failure::invalid(
                "files",
                format!("`{name}` is no plain file name"),
            ));
        }
        let failed = |error: io::Error| Failure::internal(format!("writing `{name}` for its model"), error);
        let path = self.files.join(name);
        tokio::fs::write(&path, content).await.map_err(failed)?;
        let mode = std::fs::Permissions::from_mode(MODE);
        tokio::fs::set_permissions(&path, mode).await.map_err(failed)
    }

    /// Where the node notes what it must remove if it is killed.
    pub(super) fn home(&self) -> &Path {
        self.home.path()
    }

    /// The folder in which the process runs.
    pub(super) fn files(&self) -> &Path {
        &self.files
    }

    /// The folder of the socket.
    pub(super) fn of_socket(&self) -> &Path {
        self.socket.path()
    }

    /// The path of the socket in its folder, or where a container sees this.
    pub(super) fn socket_in(folder: &Path) -> PathBuf {
        folder.join(SOCKET)
    }
}

/// Removes what an earlier process of this node could not remove.
pub fn clean(parent: &Path) -> io::Result<()> {
    let folders = match std::fs::read_dir(parent) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        folders => folders?,
    };
    for folder in folders {
        let home = folder?.path();
        container::remove_left(&home);
        if let Ok(folder) = std::fs::read_link(home.join(LINK)) {
            // What is not there any more needs no removal.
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
        // It never gets to removing anything itself.
        let folder = ManuallyDrop::new(Folder::new(&left).await.unwrap());
        let socket = folder.of_socket().to_owned();
        std::fs::write(Folder::socket_in(&socket), "").unwrap();
        clean(&left).unwrap();
        assert!(!left.exists() && !socket.exists());
    }
}
