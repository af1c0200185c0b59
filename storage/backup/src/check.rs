//! Verifies that all files of a backup exist and are intact.

use std::io::{self, Read};

use covey_state::Digest;
use sha2::{Digest as _, Sha256};

use super::Backup;

const READ_BYTES: usize = 1 << 20;

impl Backup {
    /// Describes each missing or corrupt file. Calls `on_progress` with the size of each read.
    pub fn find_problems(&self, on_progress: &dyn Fn(u64)) -> Vec<String> {
        let problems: Vec<String> = self.check_files(on_progress).flatten().collect();
        if !problems.is_empty() {
            self.note_corruption();
        }
        problems
    }

    /// Reads one file per step, and yields its problem if it has one.
    pub(crate) fn check_files<'a>(
        &'a self,
        on_progress: &'a dyn Fn(u64),
    ) -> impl Iterator<Item = Option<String>> + 'a {
        let groups = self.manifest.groups.iter();
        let group_problems = groups.flat_map(move |(group, snapshot)| {
            snapshot.files.iter().map(move |file| {
                let content = self.read_group_file(*group, file);
                let fault = check_content(content, file.bytes, &file.sha256, on_progress)?;
                Some(format!("`{}` of group g{group} {fault}", file.name))
            })
        });
        let pages = self.manifest.pages().map(|page| (&page.sha256, &page.bytes));
        let files = self.manifest.files.iter().chain(pages);
        let file_problems = files.map(move |(sha256, bytes)| {
            let content = self.read(&self.stored_file(sha256));
            let fault = check_content(content, *bytes, sha256, on_progress)?;
            Some(format!("file `{sha256}` {fault}"))
        });
        group_problems.chain(file_problems)
    }
}

/// Checks content against its expected length and SHA-256, and describes any problem.
fn check_content(
    content: io::Result<Box<dyn Read + '_>>,
    bytes: u64,
    sha256: &str,
    on_progress: &dyn Fn(u64),
) -> Option<String> {
    match content.and_then(|content| digest(content, on_progress)) {
        Ok((length, _)) if length != bytes => Some(format!("has {length} bytes instead of {bytes}")),
        Ok((_, actual)) if actual != sha256 => Some(format!("hashes to {actual} instead of {sha256}")),
        Ok(_) => None,
        Err(error) => Some(format!("cannot be read: {error}")),
    }
}

fn digest(mut content: impl Read, on_progress: &dyn Fn(u64)) -> io::Result<(u64, String)> {
    let mut hasher = Sha256::new();
    let mut length = 0;
    let mut data = vec![0; READ_BYTES];
    loop {
        let read = content.read(&mut data)?;
        if read == 0 {
            return Ok((length, Digest::new(hasher.finalize().into()).to_string()));
        }
        hasher.update(&data[..read]);
        length += read as u64;
        on_progress(read as u64);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::store::Store;
    use crate::{FORMAT, FORMAT_MIN, Group, GroupFile, Manifest, UNFINISHED, stored_file};

    /// Writes an unfinished format 1 backup.
    fn write_unfinished(root: &Path, name: &str) -> Manifest {
        let content = b"rows";
        let artifact = b"a model";
        let file = GroupFile {
            name: "000000-records.sst".to_owned(),
            table: "records".to_owned(),
            keys: 1,
            bytes: content.len() as u64,
            sha256: Digest::of(content).to_string(),
            chunks: Vec::new(),
        };
        let sha256 = Digest::of(artifact).to_string();
        let directory = root.join(format!("{name}{UNFINISHED}")).join("g0");
        fs::create_dir_all(&directory).unwrap();
        fs::write(directory.join(&file.name), content).unwrap();
        let stored = stored_file(root, None, &sha256);
        fs::create_dir_all(stored.parent().unwrap()).unwrap();
        fs::write(stored, artifact).unwrap();
        let group = Group {
            files: vec![file],
            ..Group::default()
        };
        Manifest {
            format: FORMAT_MIN,
            cluster: (String::new(), "fraud".to_owned()),
            cluster_version: 2,
            begun_at: name.to_owned(),
            groups: BTreeMap::from([(0, group)]),
            files: BTreeMap::from([(sha256, artifact.len() as u64)]),
            ..Manifest::default()
        }
    }

    #[test]
    fn opening_a_directory_selects_the_newest_complete_backup() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        assert!(
            Backup::open(root)
                .unwrap_err()
                .message
                .contains("holds no backup")
        );
        for name in ["2026-01-02", "2026-01-01"] {
            let manifest = write_unfinished(root, name);
            Store::Disk.complete(&root.join(name), &manifest).unwrap();
        }
        write_unfinished(root, "2026-01-03");
        assert_eq!(Backup::open(root).unwrap().name, "2026-01-02");
        let first = Backup::open(&root.join("2026-01-01")).unwrap();
        assert_eq!((first.name.as_str(), first.manifest.bytes()), ("2026-01-01", 11));
        assert!(first.find_problems(&|_| ()).is_empty());
    }

    #[test]
    fn flipped_byte_and_missing_file_are_reported() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        Store::Disk
            .complete(&root.join("one"), &write_unfinished(root, "one"))
            .unwrap();
        let backup = Backup::open(root).unwrap();
        let group = &backup.manifest.groups[&0];
        fs::write(backup.unchunked_path(0, &group.files[0]), b"sows").unwrap();
        let sha256 = backup.manifest.files.keys().next().unwrap();
        fs::remove_file(backup.stored_file(sha256)).unwrap();
        let problems = backup.find_problems(&|_| ());
        assert!(
            problems[0].contains("hashes to") && problems[1].contains("cannot be read"),
            "{problems:?}"
        );
    }

    #[test]
    fn backup_cannot_complete_if_its_directory_was_deleted() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        let manifest = write_unfinished(root, "one");
        fs::remove_dir_all(root.join(format!("one{UNFINISHED}"))).unwrap();
        assert!(Store::Disk.complete(&root.join("one"), &manifest).is_err());
        assert!(Backup::all(root).unwrap().is_empty());
    }

    #[test]
    fn newer_backup_format_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let manifest = Manifest {
            format: FORMAT + 1,
            ..write_unfinished(directory.path(), "one")
        };
        Store::Disk
            .complete(&directory.path().join("one"), &manifest)
            .unwrap();
        let error = Backup::open(directory.path()).unwrap_err().to_string();
        assert!(error.contains("its format is 4"), "{error}");
    }
}
