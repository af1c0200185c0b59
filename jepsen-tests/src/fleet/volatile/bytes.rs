//! The content of a file, both as readers see it and as it would survive a power failure.

use rand::Rng;

/// The data that a power failure discarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Lost {
    /// The number of written bytes that had not been synced.
    pub(crate) bytes: u64,
    /// The number of files whose unsynced bytes partly survived.
    pub(crate) torn: u64,
    /// The number of names that had been created, moved or removed without a sync.
    pub(crate) names: u64,
}

/// The content of a file.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Bytes {
    /// The current content, as readers see it.
    pub(super) now: Vec<u8>,
    /// The content that a power failure would leave.
    pub(super) synced: Vec<u8>,
    /// The length of the common prefix of both, or `None` if they are equal.
    pub(super) same: Option<usize>,
}

impl Bytes {
    /// Records that both may differ from this offset on.
    pub(super) fn differ_from(&mut self, offset: usize) {
        let offset = offset.min(self.now.len());
        self.same = Some(self.same.map_or(offset, |same| same.min(offset)));
    }

    /// Makes the current content durable.
    pub(super) fn sync(&mut self) {
        if let Some(same) = self.same.take() {
            self.synced.truncate(same);
            self.synced.extend_from_slice(&self.now[self.synced.len()..]);
        }
    }

    /// Reverts to the synced content. If bytes were appended since, a random prefix of them survives.
    pub(super) fn lose_power(&mut self, random: &mut impl Rng, lost: &mut Lost) {
        let Some(same) = self.same.take() else { return };
        let is_append = same >= self.synced.len();
        let tail = self.now.len().saturating_sub(same);
        let kept = if is_append { random.gen_range(0..=tail) } else { 0 };
        lost.bytes += (tail - kept) as u64;
        if kept > 0 {
            lost.torn += 1;
            self.synced
                .extend_from_slice(&self.now[self.synced.len()..same + kept]);
        }
        self.now = self.synced.clone();
    }
}
