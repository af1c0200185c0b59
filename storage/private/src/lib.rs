//! Creates directories and files that only their owner can access, whatever the umask.
//!
//! Invariant: the permissions of an existing directory are never changed.

use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::Path;

use tempfile::TempDir;

const DIRECTORY_MODE: u32 = 0o700;
const FILE_MODE: u32 = 0o600;
/// The permission bits of the group and of all other users.
const NOT_OWNER: u32 = 0o077;

/// Creates a directory and its missing parents.
pub fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new()
        .recursive(true)
        .mode(DIRECTORY_MODE)
        .create(path)
}

/// Creates or truncates a file. An existing file keeps its permissions.
pub fn create_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(FILE_MODE);
    options.open(path)
}

/// Creates a directory in `TMPDIR` that is removed on drop.
pub fn temp_dir() -> io::Result<TempDir> {
    tempfile::Builder::new()
        .permissions(Permissions::from_mode(DIRECTORY_MODE))
        .tempdir()
}

/// Creates an unlinked file in `TMPDIR`, which disappears when it is closed. It is not encrypted.
pub fn temp_file() -> io::Result<File> {
    let file = tempfile::tempfile()?;
    file.set_permissions(Permissions::from_mode(FILE_MODE))?;
    Ok(file)
}

/// Whether users other than the owner have any permission on a path.
pub fn is_shared(path: &Path) -> io::Result<bool> {
    Ok(path.metadata()?.permissions().mode() & NOT_OWNER != 0)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn new_paths_are_private_and_existing_directories_are_unchanged() {
        let root = temp_dir().unwrap();
        assert!(!is_shared(root.path()).unwrap());
        std::fs::set_permissions(root.path(), Permissions::from_mode(0o750)).unwrap();
        create_dir(root.path()).unwrap();
        create_dir(&root.path().join("a/b")).unwrap();
        create_file(&root.path().join("key")).unwrap();
        assert!(is_shared(root.path()).unwrap());
        for name in ["a", "a/b", "key"] {
            assert!(!is_shared(&root.path().join(name)).unwrap(), "{name}");
        }
    }

    #[test]
    fn temporary_file_is_private_and_unlinked() {
        let metadata = temp_file().unwrap().metadata().unwrap();
        assert_eq!((metadata.mode() & 0o777, metadata.nlink()), (FILE_MODE, 0));
    }
}
