//! This node's record of the chunks that garbage collection must keep, and of those that it has deleted.
//!
//! An earlier release may have accepted any chunk that was stored before cluster version 4. Such a chunk is *held* until the operator
//! releases it. Once that version is reached, the ledger is *sealed*: it lists the held chunks, and that list only shrinks.
//!
//! Invariant: without a readable ledger, every chunk is held.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use covey_state::Digest;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use crate::identity::replace;

const FILE: &str = "garbage.json";
/// The number of deleted chunks that are remembered.
const COLLECTED_MAX: usize = 100_000;

/// The ledger and its file.
#[derive(Debug)]
pub struct Ledger {
    /// Locked during a write, which therefore does not block readers.
    path: Mutex<PathBuf>,
    state: Mutex<State>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct State {
    is_sealed: bool,
    /// The unreferenced held chunks, as of the last survey.
    held: BTreeSet<Digest>,
    /// The chunks that were released before the ledger was sealed.
    released: BTreeSet<Digest>,
    /// The deleted chunks, each with its position in the order of deletion.
    collected: BTreeMap<Digest, usize>,
}

/// The file's content. Digests are hexadecimal, and `collected` begins with the oldest.
#[derive(Serialize, Deserialize)]
struct Stored {
    sealed: bool,
    held: Vec<String>,
    released: Vec<String>,
    collected: Vec<String>,
}

impl Ledger {
    /// Reads the ledger of a data directory.
    pub fn open(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let state = match std::fs::read(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Some(State::default()),
            read => read.ok().and_then(|bytes| State::decode(&bytes)),
        };
        if state.is_none() {
            tracing::warn!(
                file = FILE,
                "file is unreadable; holding all unreferenced artifact chunks"
            );
        }
        Self {
            path: Mutex::new(path),
            state: Mutex::new(state.unwrap_or_default()),
        }
    }

    /// Whether garbage collection must keep a chunk.
    pub fn is_held(&self, digest: &Digest) -> bool {
        self.state().is_held(digest)
    }

    /// The number of unreferenced held chunks, as of the last survey.
    pub fn held_chunks(&self) -> u64 {
        self.state().held.len() as u64
    }

    /// Whether no chunk is held, now or later.
    pub fn is_settled(&self) -> bool {
        let state = self.state();
        state.is_sealed && state.held.is_empty()
    }

    /// Whether garbage collection on this node has deleted a chunk.
    pub fn is_collected(&self, digest: &Digest) -> bool {
        self.state().collected.contains_key(digest)
    }

    /// Records a survey's unreferenced chunks. It `is_final` if it began when no earlier release could store chunks any more.
    pub(super) fn hold(&self, mut unreferenced: BTreeSet<Digest>, is_final: bool) -> io::Result<()> {
        self.update(|state| {
            if is_final || !state.is_sealed {
                unreferenced.retain(|digest| state.is_held(digest));
                state.held = unreferenced;
            }
            if is_final {
                state.is_sealed = true;
                state.released.clear();
            }
        })
    }

    /// Lets garbage collection delete those of `chunks` that a survey has found.
    pub(super) fn release(&self, chunks: &[Digest]) -> io::Result<()> {
        self.update(|state| {
            for digest in chunks {
                if state.held.remove(digest) && !state.is_sealed {
                    state.released.insert(*digest);
                }
            }
        })
    }

    /// Records deleted chunks, and forgets those that are stored again.
    pub(super) fn record_collected(
        &self,
        deleted: &[Digest],
        is_stored: impl Fn(Digest) -> bool,
    ) -> io::Result<()> {
        self.update(|state| {
            for digest in deleted {
                state.released.remove(digest);
            }
            let mut all = state.collected_in_order();
            all.extend_from_slice(deleted);
            all.retain(|digest| !is_stored(*digest));
            let excess = all.len().saturating_sub(COLLECTED_MAX);
            state.collected = all.into_iter().skip(excess).zip(0..).collect();
        })
    }

    /// Applies a change even if it cannot be written, so that a full disk does not stop garbage collection.
    fn update(&self, change: impl FnOnce(&mut State)) -> io::Result<()> {
        let path = self.path.lock();
        let mut changed = self.state().clone();
        change(&mut changed);
        if changed == *self.state() {
            return Ok(());
        }
        let written = replace(&path, &changed.encode()?);
        *self.state() = changed;
        written
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl State {
    fn is_held(&self, digest: &Digest) -> bool {
        if self.is_sealed {
            self.held.contains(digest)
        } else {
            !self.released.contains(digest)
        }
    }

    fn collected_in_order(&self) -> Vec<Digest> {
        let mut all: Vec<(usize, Digest)> =
            self.collected.iter().map(|(digest, at)| (*at, *digest)).collect();
        all.sort_unstable();
        all.into_iter().map(|(_, digest)| digest).collect()
    }

    fn encode(&self) -> serde_json::Result<Vec<u8>> {
        serde_json::to_vec(&Stored {
            sealed: self.is_sealed,
            held: self.held.iter().map(ToString::to_string).collect(),
            released: self.released.iter().map(ToString::to_string).collect(),
            collected: self
                .collected_in_order()
                .iter()
                .map(ToString::to_string)
                .collect(),
        })
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let stored: Stored = serde_json::from_slice(bytes).ok()?;
        let parse =
            |all: &[String]| -> Option<Vec<Digest>> { all.iter().map(|it| it.parse().ok()).collect() };
        Some(Self {
            is_sealed: stored.sealed,
            held: parse(&stored.held)?.into_iter().collect(),
            released: parse(&stored.released)?.into_iter().collect(),
            collected: parse(&stored.collected)?.into_iter().zip(0..).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_from_before_the_seal_are_held_across_restarts_until_they_are_released() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Ledger::open(directory.path());
        let chunks = ["shown", "mixed cluster", "new"].map(|it| Digest::of(it.as_bytes()));
        let held = || chunks.map(|digest| open().is_held(&digest));
        open().hold([chunks[0]].into(), false).unwrap();
        assert_eq!(held(), [true; 3]);
        open().release(&chunks).unwrap();
        assert_eq!(held(), [false, true, true]);
        open().hold([chunks[0], chunks[1]].into(), true).unwrap();
        // Neither a survey that began before the seal nor a later one changes the list.
        open().hold(BTreeSet::new(), false).unwrap();
        open().hold(chunks.into(), true).unwrap();
        assert_eq!(held(), [false, true, false]);
        open().release(&chunks).unwrap();
        assert!(open().is_settled());
        std::fs::write(directory.path().join(FILE), "{").unwrap();
        assert_eq!(held(), [true; 3]);
    }

    #[test]
    fn a_deleted_chunk_is_remembered_until_it_is_stored_again() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Ledger::open(directory.path());
        let chunks = ["deleted", "uploaded again"].map(|it| Digest::of(it.as_bytes()));
        open().record_collected(&chunks, |_| false).unwrap();
        open()
            .record_collected(&[], |digest| digest == chunks[1])
            .unwrap();
        assert_eq!(chunks.map(|digest| open().is_collected(&digest)), [true, false]);
    }
}
