//! Writes POSIX ustar archives.

use std::io::{self, Write};
use std::time::{SystemTime, UNIX_EPOCH};

/// The alignment of headers and contents.
const BLOCK_BYTES: usize = 512;
/// The longest name without a prefix.
const NAME_BYTES: usize = 100;

/// A tar file that is being written.
pub(super) struct Archive<W> {
    target: W,
    /// The modification time of all entries, in Unix seconds.
    made_at: u64,
}

impl<W: Write> Archive<W> {
    /// Starts an archive.
    pub(super) fn new(target: W) -> Self {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Self {
            target,
            made_at: since.as_secs(),
        }
    }

    /// Adds a file that only its owner may read.
    pub(super) fn add(&mut self, name: &str, content: &[u8]) -> io::Result<()> {
        self.target
            .write_all(&header(name, content.len(), self.made_at)?)?;
        self.target.write_all(content)?;
        let padding = content.len().next_multiple_of(BLOCK_BYTES) - content.len();
        self.target.write_all(&[0; BLOCK_BYTES][..padding])
    }

    /// Writes the end-of-archive marker.
    pub(super) fn finish(mut self) -> io::Result<()> {
        self.target.write_all(&[0; 2 * BLOCK_BYTES])?;
        self.target.flush()
    }
}

fn header(name: &str, bytes: usize, made_at: u64) -> io::Result<[u8; BLOCK_BYTES]> {
    if name.len() > NAME_BYTES {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            format!("the name `{name}` is too long"),
        ));
    }
    let mut header = [0; BLOCK_BYTES];
    let mut put =
        |place: usize, text: &str| header[place..place + text.len()].copy_from_slice(text.as_bytes());
    put(0, name);
    // Numbers are octal. Mode, owner, group, size, time.
    put(100, "0000600\0");
    put(108, "0000000\0");
    put(116, "0000000\0");
    put(124, &format!("{bytes:011o}\0"));
    put(136, &format!("{made_at:011o}\0"));
    // The checksum field counts as spaces while it is computed. Type `0` is a regular file.
    put(148, "        0");
    put(257, "ustar\x0000");
    let sum: u32 = header.iter().map(|byte| u32::from(*byte)).sum();
    header[148..156].copy_from_slice(format!("{sum:06o}\0 ").as_bytes());
    Ok(header)
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn tar_reads_what_was_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("bundle.tar");
        let mut archive = Archive::new(std::fs::File::create(&path).unwrap());
        let long = "x".repeat(BLOCK_BYTES);
        for (name, content) in [("a.txt", "first"), ("nodes/n1/b.txt", &long), ("empty", "")] {
            archive.add(name, content.as_bytes()).unwrap();
        }
        assert!(archive.add(&"n".repeat(101), b"").is_err());
        archive.finish().unwrap();
        let mut unpack = Command::new("tar");
        unpack.arg("-xf").arg(&path).arg("-C").arg(folder.path());
        assert!(unpack.status().unwrap().success());
        let read = |name: &str| std::fs::read_to_string(folder.path().join(name)).unwrap();
        assert_eq!(
            (read("a.txt"), read("nodes/n1/b.txt"), read("empty")),
            ("first".to_owned(), long, String::new())
        );
    }
}
