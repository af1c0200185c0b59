//! Writes POSIX ustar archives.

use std::io::{self, Write};
use std::time::{SystemTime, UNIX_EPOCH};

use tar::{Builder, EntryType, Header};

/// A tar file that is being written.
pub(super) struct Archive<W: Write> {
    builder: Builder<W>,
    /// The modification time of all entries, in Unix seconds.
    mtime: u64,
}

impl<W: Write> Archive<W> {
    /// Starts an archive.
    pub(super) fn new(target: W) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            builder: Builder::new(target),
            mtime: since.as_secs(),
        }
    }

    /// Adds a file that only its owner may read.
    pub(super) fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        let mut header = Header::new_ustar();
        header.set_path(name)?;
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o600);
        header.set_uid(0);
        header.set_gid(0);
        header.set_size(content.len() as u64);
        header.set_mtime(self.mtime);
        header.set_cksum();
        self.builder.append(&header, content)
    }

    /// Writes the end-of-archive marker.
    pub(super) fn finish(self) -> io::Result<()> {
        self.builder.into_inner()?.flush()
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn tar_extracts_the_archive() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("bundle.tar");
        let mut archive = Archive::new(std::fs::File::create(&path).unwrap());
        let long = "x".repeat(512);
        for (name, content) in [("a.txt", "first"), ("nodes/n1/b.txt", &long), ("empty", "")] {
            archive.add(name, content.as_bytes()).unwrap();
        }
        assert!(archive.add(&"n".repeat(101), b"").is_err());
        archive.finish().unwrap();
        let mut unpack = Command::new("tar");
        unpack.arg("-xf").arg(&path).arg("-C").arg(directory.path());
        assert!(unpack.status().unwrap().success());
        let read = |name: &str| std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(
            (read("a.txt"), read("nodes/n1/b.txt"), read("empty")),
            ("first".to_owned(), long, String::new())
        );
    }
}
