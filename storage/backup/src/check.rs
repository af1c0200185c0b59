//! Verifies that all files of a backup exist and are intact.

use std::io::{self, Read};

use covey_state::Digest;
use sha2::{Digest as _, Sha256};

use super::Backup;

const READ_BYTES: usize = 1 << 20;

impl Backup {
    /// Describes each missing or corrupt file. Calls `seen` with the size of each read.
    pub fn faults(&self, seen: &dyn Fn(u64)) -> Vec<String> {
        let groups = self.manifest.groups.iter();
        let of_groups = groups.flat_map(|(group, held)| {
            held.files.iter().filter_map(move |file| {
                let content = self.read_of_group(*group, file);
                let fault = fault(content, (file.bytes, &file.sha256), seen)?;
                Some(format!("`{}` of group g{group} {fault}", file.name))
            })
        });
        let pages = self.manifest.pages().map(|page| (&page.sha256, &page.bytes));
        let files = self.manifest.files.iter().chain(pages);
        let of_store = files.filter_map(|(sha256, bytes)| {
            let content = self.read(&self.stored_file(sha256));
            let fault = fault(content, (*bytes, sha256), seen)?;
            Some(format!("file `{sha256}` {fault}"))
        });
        of_groups.chain(of_store).collect()
    }
}

/// Checks content against its expected length and SHA-256, and describes any problem.
fn fault(
    content: io::Result<Box<dyn Read + '_>>,
    (bytes, sha256): (u64, &str),
    seen: &dyn Fn(u64),
) -> Option<String> {
    match content.and_then(|content| digest(content, seen)) {
        Ok((length, _)) if length != bytes => Some(format!("has {length} bytes instead of {bytes}")),
        Ok((_, found)) if found != sha256 => Some(format!("hashes to {found} instead of {sha256}")),
        Ok(_) => None,
        Err(error) => Some(format!("cannot be read: {error}")),
    }
}

fn digest(mut content: impl Read, seen: &dyn Fn(u64)) -> io::Result<(u64, String)> {
    let (mut hasher, mut length) = (Sha256::new(), 0);
    let mut data = vec![0; READ_BYTES];
    loop {
        let read = content.read(&mut data)?;
        if read == 0 {
            return Ok((length, Digest::new(hasher.finalize().into()).to_string()));
        }
        hasher.update(&data[..read]);
        length += read as u64;
        seen(read as u64);
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::fs;
    use std::path::Path;

    use super::*;
    use crate::store::Store;
    use crate::{FORMAT, FORMAT_FIRST, Group, GroupFile, Manifest, UNFINISHED, stored_file};

    /// Writes an unfinished format 1 backup.
    fn written(root: &Path, name: &str) -> Manifest {
        let (content, artifact) = (b"rows", b"a model");
        let file = GroupFile {
            name: "000000-records.sst".to_owned(),
            table: "records".to_owned(),
            keys: 1,
            bytes: content.len() as u64,
            sha256: Digest::of(content).to_string(),
            pieces: Vec::new(),
        };
        let sha256 = Digest::of(artifact).to_string();
        let folder = root.join(format!("{name}{UNFINISHED}")).join("g0");
        fs::create_dir_all(&folder).unwrap();
        fs::write(folder.join(&file.name), content).unwrap();
        let stored = stored_file(root, None, &sha256);
        fs::create_dir_all(stored.parent().unwrap()).unwrap();
        fs::write(stored, artifact).unwrap();
        let group = Group {
            files: vec![file],
            ..Group::default()
        };
        Manifest {
            format: FORMAT_FIRST,
            cluster: (String::new(), "fraud".to_owned()),
            cluster_version: 2,
            begun_at: name.to_owned(),
            groups: BTreeMap::from([(0, group)]),
            files: BTreeMap::from([(sha256, artifact.len() as u64)]),
            ..Manifest::default()
        }
    }

    #[test]
    fn a_folder_gives_its_newest_complete_backup() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        assert!(
            Backup::open(root)
                .unwrap_err()
                .message
                .contains("holds no backup")
        );
        for name in ["2026-01-02", "2026-01-01"] {
            let manifest = written(root, name);
            Store::Disk.complete(&root.join(name), &manifest).unwrap();
        }
        written(root, "2026-01-03");
        assert_eq!(Backup::open(root).unwrap().name, "2026-01-02");
        let first = Backup::open(&root.join("2026-01-01")).unwrap();
        assert_eq!((first.name.as_str(), first.manifest.bytes()), ("2026-01-01", 11));
        assert!(first.faults(&|_| ()).is_empty());
    }

    #[test]
    fn a_flipped_byte_and_a_missing_file_are_named() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        Store::Disk
            .complete(&root.join("one"), &written(root, "one"))
            .unwrap();
        let backup = Backup::open(root).unwrap();
        let group = &backup.manifest.groups[&0];
        fs::write(backup.whole_file(0, &group.files[0]), b"sows").unwrap();
        let sha256 = backup.manifest.files.keys().next().unwrap();
        fs::remove_file(backup.stored_file(sha256)).unwrap();
        let faults = backup.faults(&|_| ());
        assert!(
            faults[0].contains("hashes to") && faults[1].contains("cannot be read"),
            "{faults:?}"
        );
    }

    #[test]
    fn a_backup_whose_folder_was_deleted_meanwhile_is_not_completed() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path();
        let manifest = written(root, "one");
        fs::remove_dir_all(root.join(format!("one{UNFINISHED}"))).unwrap();
        assert!(Store::Disk.complete(&root.join("one"), &manifest).is_err());
        assert!(Backup::all(root).unwrap().is_empty());
    }

    #[test]
    fn a_backup_of_a_later_form_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let manifest = Manifest {
            format: FORMAT + 1,
            ..written(folder.path(), "one")
        };
        Store::Disk
            .complete(&folder.path().join("one"), &manifest)
            .unwrap();
        let refused = Backup::open(folder.path()).unwrap_err().to_string();
        assert!(refused.contains("its format is 3"), "{refused}");
    }
}
