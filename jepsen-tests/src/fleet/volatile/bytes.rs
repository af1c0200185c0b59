//! The content of a file, both as readers see it and as it would survive a power failure.

use rand::Rng;

/// The data that a power failure discarded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DataLoss {
    /// The number of written bytes that had not been synced.
    pub(crate) bytes: u64,
    /// The number of files whose unsynced bytes partly survived.
    pub(crate) torn: u64,
    /// The number of names that had been created, moved or removed without a sync.
    pub(crate) names: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct FileContent {
    /// The current content, as readers see it.
    pub(super) current: Vec<u8>,
    /// The content that a power failure would leave.
    pub(super) synced: Vec<u8>,
    /// The length of the common prefix of both, or `None` if they are equal.
    pub(super) dirty_from: Option<usize>,
}

impl FileContent {
    /// Records that both may differ from this offset on.
    pub(super) fn mark_dirty(&mut self, offset: usize) {
        let offset = offset.min(self.current.len());
        self.dirty_from = Some(
            self.dirty_from
                .map_or(offset, |dirty_from| dirty_from.min(offset)),
        );
    }

    /// Makes the current content durable.
    pub(super) fn sync(&mut self) {
        if let Some(dirty_from) = self.dirty_from.take() {
            self.synced.truncate(dirty_from);
            self.synced.extend_from_slice(&self.current[self.synced.len()..]);
        }
    }

    /// Reverts to the synced content. If bytes were appended since, a random prefix of them survives.
    pub(super) fn lose_power(&mut self, rng: &mut impl Rng, lost: &mut DataLoss) {
        let Some(dirty_from) = self.dirty_from.take() else {
            return;
        };
        let is_append = dirty_from >= self.synced.len();
        let tail = self.current.len().saturating_sub(dirty_from);
        let surviving = if is_append { rng.gen_range(0..=tail) } else { 0 };
        lost.bytes += (tail - surviving) as u64;
        if surviving > 0 {
            lost.torn += 1;
            self.synced
                .extend_from_slice(&self.current[self.synced.len()..dirty_from + surviving]);
        }
        self.current = self.synced.clone();
    }
}
