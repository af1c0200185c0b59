//! The content of the file system, and the part that would survive a power failure. Pure: no kernel, no clock.
//!
//! Invariant: `synced` is what a power failure leaves; only a sync changes it.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};

use rand::Rng;
use rustix::io::Errno;

use super::bytes::{DataLoss, FileContent};
use super::hardware::DiskHardware;

/// The number of the root directory.
pub(super) const ROOT: u64 = 1;

/// The names in a directory, each with the number of its node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct DirEntries {
    current: BTreeMap<OsString, u64>,
    synced: BTreeMap<OsString, u64>,
}

/// A file or a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Node {
    File(FileContent),
    Directory(DirEntries),
}

/// The file system.
#[derive(Debug)]
pub(super) struct Volume {
    nodes: BTreeMap<u64, Node>,
    /// The kernel's reference count of each node.
    ref_counts: BTreeMap<u64, u64>,
    next: u64,
    full: bool,
    /// The delay of syncs, and the state of the power.
    pub(super) hardware: DiskHardware,
}

impl Volume {
    /// A file system with an empty root directory.
    pub(super) fn new() -> Self {
        Self {
            nodes: BTreeMap::from([(ROOT, Node::Directory(DirEntries::default()))]),
            ref_counts: BTreeMap::new(),
            next: ROOT + 1,
            full: false,
            hardware: DiskHardware::default(),
        }
    }

    /// Sets whether writes fail because the disk is full.
    pub(super) fn set_full(&mut self, full: bool) {
        self.full = full;
    }

    /// Whether writes fail because the disk is full.
    pub(super) fn is_full(&self) -> bool {
        self.full
    }

    /// Whether the node is a directory, and the length of a file.
    pub(super) fn kind(&self, number: u64) -> Result<(bool, u64), Errno> {
        match self.nodes.get(&number).ok_or(Errno::NOENT)? {
            Node::File(bytes) => Ok((false, bytes.current.len() as u64)),
            Node::Directory(_) => Ok((true, 0)),
        }
    }

    /// The number of names (hard links) of a file.
    pub(super) fn links(&self, number: u64) -> u32 {
        let named = self.directories().flat_map(|names| names.current.values());
        u32::try_from(named.filter(|named| **named == number).count()).unwrap_or(u32::MAX)
    }

    /// The number of the node with this name.
    pub(super) fn find(&self, parent: u64, name: &OsStr) -> Result<u64, Errno> {
        self.names(parent)?.current.get(name).copied().ok_or(Errno::NOENT)
    }

    /// The names in a directory with their nodes.
    pub(super) fn list(&self, number: u64) -> Result<Vec<(OsString, u64)>, Errno> {
        let names = self.names(number)?.current.iter();
        Ok(names.map(|(name, node)| (name.clone(), *node)).collect())
    }

    /// Creates an empty file or directory.
    pub(super) fn create(&mut self, parent: u64, name: &OsStr, is_directory: bool) -> Result<u64, Errno> {
        if self.full {
            return Err(Errno::NOSPC);
        }
        if self.names(parent)?.current.contains_key(name) {
            return Err(Errno::EXIST);
        }
        let number = self.next;
        self.next += 1;
        let node = if is_directory {
            Node::Directory(DirEntries::default())
        } else {
            Node::File(FileContent::default())
        };
        self.nodes.insert(number, node);
        self.names_mut(parent)?.current.insert(name.to_owned(), number);
        Ok(number)
    }

    /// Creates another name (hard link) for a file.
    pub(super) fn link(&mut self, number: u64, parent: u64, name: &OsStr) -> Result<(), Errno> {
        self.bytes(number)?;
        match self.names_mut(parent)?.current.insert(name.to_owned(), number) {
            None => Ok(()),
            Some(previous) => {
                self.names_mut(parent)?.current.insert(name.to_owned(), previous);
                Err(Errno::EXIST)
            }
        }
    }

    /// Removes a name. A directory must be empty.
    pub(super) fn unlink(&mut self, parent: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.find(parent, name)?;
        if let Some(Node::Directory(names)) = self.nodes.get(&number)
            && !names.current.is_empty()
        {
            return Err(Errno::NOTEMPTY);
        }
        self.names_mut(parent)?.current.remove(name);
        Ok(())
    }

    /// Renames a file or directory, and replaces an existing target.
    pub(super) fn rename(&mut self, from: (u64, &OsStr), to: (u64, &OsStr)) -> Result<(), Errno> {
        let number = self.find(from.0, from.1)?;
        if let Ok(replaced) = self.find(to.0, to.1)
            && let Some(Node::Directory(names)) = self.nodes.get(&replaced)
            && !names.current.is_empty()
        {
            return Err(Errno::NOTEMPTY);
        }
        self.names_mut(from.0)?.current.remove(from.1);
        self.names_mut(to.0)?.current.insert(to.1.to_owned(), number);
        Ok(())
    }

    /// Reads at most `length` bytes at an offset.
    pub(super) fn read(&self, number: u64, offset: u64, length: usize) -> Result<&[u8], Errno> {
        let bytes = &self.bytes(number)?.current;
        let from = usize::try_from(offset).map_or(bytes.len(), |offset| offset.min(bytes.len()));
        Ok(&bytes[from..bytes.len().min(from.saturating_add(length))])
    }

    /// Writes bytes into a file.
    pub(super) fn write(&mut self, number: u64, offset: u64, data: &[u8]) -> Result<(), Errno> {
        if self.full {
            return Err(Errno::NOSPC);
        }
        let bytes = self.bytes_mut(number)?;
        let from = usize::try_from(offset).map_err(|_| Errno::FBIG)?;
        let until = from.checked_add(data.len()).ok_or(Errno::FBIG)?;
        bytes.mark_dirty(from);
        if bytes.current.len() < until {
            bytes.current.resize(until, 0);
        }
        bytes.current[from..until].copy_from_slice(data);
        Ok(())
    }

    /// Truncates or extends a file to this length.
    pub(super) fn resize(&mut self, number: u64, length: u64) -> Result<(), Errno> {
        let length = usize::try_from(length).map_err(|_| Errno::FBIG)?;
        let bytes = self.bytes_mut(number)?;
        bytes.mark_dirty(length);
        bytes.current.resize(length, 0);
        Ok(())
    }

    /// Syncs a file or directory with its own names and those of the directories above it.
    pub(super) fn sync(&mut self, number: u64) -> Result<(), Errno> {
        match self.nodes.get_mut(&number).ok_or(Errno::NOENT)? {
            Node::File(bytes) => bytes.sync(),
            Node::Directory(names) => {
                let named: BTreeSet<u64> = names.current.values().copied().collect();
                names.synced = names.current.clone();
                self.forget_old_names(|node| named.contains(&node));
            }
        }
        self.sync_names_of(number);
        Ok(())
    }

    fn sync_names_of(&mut self, number: u64) {
        let mut parents = Vec::new();
        for (parent, node) in &mut self.nodes {
            let Node::Directory(names) = node else { continue };
            for (name, _) in names.current.iter().filter(|(_, named)| **named == number) {
                names.synced.insert(name.clone(), number);
                parents.push(*parent);
            }
        }
        for parent in parents {
            self.forget_old_names(|node| node == number);
            self.sync_names_of(parent);
        }
    }

    /// Makes a rename atomic: once the new name is durable, the old one does not survive.
    fn forget_old_names(&mut self, is_synced: impl Fn(u64) -> bool) {
        for node in self.nodes.values_mut() {
            if let Node::Directory(names) = node {
                let now = &names.current;
                names
                    .synced
                    .retain(|name, named| !is_synced(*named) || now.get(name) == Some(named));
            }
        }
    }

    /// Keeps only what was synced, and a part of unsynced appends.
    pub(super) fn lose_power(&mut self, rng: &mut impl Rng) -> DataLoss {
        self.hardware.restore_power();
        let mut lost = DataLoss::default();
        for node in self.nodes.values_mut() {
            match node {
                Node::File(bytes) => bytes.lose_power(rng, &mut lost),
                Node::Directory(names) => {
                    let changed = names
                        .current
                        .iter()
                        .filter(|(name, node)| names.synced.get(*name) != Some(*node));
                    let removed = names
                        .synced
                        .keys()
                        .filter(|name| !names.current.contains_key(*name));
                    lost.names += (changed.count() + removed.count()) as u64;
                    names.current = names.synced.clone();
                }
            }
        }
        self.drop_unreachable();
        lost
    }

    fn drop_unreachable(&mut self) {
        let mut reached = BTreeSet::from([ROOT]);
        let mut stack = vec![ROOT];
        while let Some(number) = stack.pop() {
            if let Some(Node::Directory(names)) = self.nodes.get(&number) {
                let named = names.current.values().chain(names.synced.values());
                stack.extend(named.copied().filter(|named| reached.insert(*named)));
            }
        }
        self.nodes.retain(|number, _| reached.contains(number));
    }

    /// Counts a reference that the kernel has received to a node.
    pub(super) fn add_ref(&mut self, number: u64) {
        *self.ref_counts.entry(number).or_default() += 1;
    }

    /// Releases kernel references. A node without references is deleted if it has no name, neither now nor after a power
    /// failure.
    pub(super) fn forget(&mut self, number: u64, count: u64) {
        let refs = self.ref_counts.entry(number).or_default();
        *refs = refs.saturating_sub(count);
        if *refs > 0 {
            return;
        }
        self.ref_counts.remove(&number);
        let named = self
            .directories()
            .flat_map(|names| names.current.values().chain(names.synced.values()))
            .any(|named| *named == number);
        if !named && number != ROOT {
            self.nodes.remove(&number);
        }
    }

    fn directories(&self) -> impl Iterator<Item = &DirEntries> {
        self.nodes.values().filter_map(|node| match node {
            Node::Directory(names) => Some(names),
            Node::File(_) => None,
        })
    }

    fn names(&self, number: u64) -> Result<&DirEntries, Errno> {
        match self.nodes.get(&number).ok_or(Errno::NOENT)? {
            Node::Directory(names) => Ok(names),
            Node::File(_) => Err(Errno::NOTDIR),
        }
    }

    fn names_mut(&mut self, number: u64) -> Result<&mut DirEntries, Errno> {
        match self.nodes.get_mut(&number).ok_or(Errno::NOENT)? {
            Node::Directory(names) => Ok(names),
            Node::File(_) => Err(Errno::NOTDIR),
        }
    }

    fn bytes(&self, number: u64) -> Result<&FileContent, Errno> {
        match self.nodes.get(&number).ok_or(Errno::NOENT)? {
            Node::File(bytes) => Ok(bytes),
            Node::Directory(_) => Err(Errno::ISDIR),
        }
    }

    fn bytes_mut(&mut self, number: u64) -> Result<&mut FileContent, Errno> {
        match self.nodes.get_mut(&number).ok_or(Errno::NOENT)? {
            Node::File(bytes) => Ok(bytes),
            Node::Directory(_) => Err(Errno::ISDIR),
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;
    use rand_xoshiro::Xoshiro256PlusPlus;

    use super::*;

    fn name(name: &str) -> &OsStr {
        OsStr::new(name)
    }

    fn cut(volume: &mut Volume) -> DataLoss {
        volume.lose_power(&mut Xoshiro256PlusPlus::seed_from_u64(3))
    }

    #[test]
    fn synced_bytes_and_a_prefix_of_unsynced_bytes_survive() {
        for seed in 0..100 {
            let mut volume = Volume::new();
            let file = volume.create(ROOT, name("log"), false).unwrap();
            volume.write(file, 0, b"synced").unwrap();
            volume.sync(file).unwrap();
            volume.write(file, 6, b"unsynced").unwrap();
            let lost = volume.lose_power(&mut Xoshiro256PlusPlus::seed_from_u64(seed));
            let left = volume.read(file, 0, 100).unwrap();
            assert!(
                left.starts_with(b"synced") && b"syncedunsynced".starts_with(left),
                "{left:?}"
            );
            assert_eq!(lost.bytes as usize + left.len(), 14);
        }
    }

    #[test]
    fn an_unsynced_overwrite_is_undone() {
        let mut volume = Volume::new();
        let file = volume.create(ROOT, name("a"), false).unwrap();
        volume.write(file, 0, b"before").unwrap();
        volume.sync(file).unwrap();
        volume.write(file, 1, b"EF").unwrap();
        volume.resize(file, 3).unwrap();
        assert_eq!(volume.read(file, 0, 9).unwrap(), b"bEF");
        cut(&mut volume);
        assert_eq!(volume.read(file, 0, 9).unwrap(), b"before");
    }

    #[test]
    fn a_file_whose_name_was_not_synced_is_gone() {
        let mut volume = Volume::new();
        let kept = volume.create(ROOT, name("kept"), false).unwrap();
        volume.sync(kept).unwrap();
        volume.create(ROOT, name("gone"), false).unwrap();
        volume.unlink(ROOT, name("kept")).unwrap();
        assert_eq!(cut(&mut volume).names, 2);
        assert_eq!(volume.find(ROOT, name("kept")), Ok(kept));
        assert_eq!(volume.find(ROOT, name("gone")), Err(Errno::NOENT));
    }

    #[test]
    fn a_synced_rename_leaves_one_name() {
        let mut volume = Volume::new();
        let directory = volume.create(ROOT, name("folder"), true).unwrap();
        let file = volume.create(ROOT, name("new"), false).unwrap();
        volume.sync(file).unwrap();
        volume
            .rename((ROOT, name("new")), (directory, name("CURRENT")))
            .unwrap();
        volume.sync(directory).unwrap();
        cut(&mut volume);
        assert_eq!(volume.find(directory, name("CURRENT")), Ok(file));
        assert_eq!(volume.find(ROOT, name("new")), Err(Errno::NOENT));
        assert_eq!(volume.links(file), 1);
    }

    #[test]
    fn full_disk_rejects_writes() {
        let mut volume = Volume::new();
        let file = volume.create(ROOT, name("a"), false).unwrap();
        volume.set_full(true);
        assert_eq!(volume.write(file, 0, b"x"), Err(Errno::NOSPC));
        assert_eq!(volume.create(ROOT, name("b"), false), Err(Errno::NOSPC));
        volume.set_full(false);
        assert_eq!(volume.write(file, 0, b"x"), Ok(()));
    }
}
