//! Records which account recently uploaded which chunks through this node.
//!
//! A hash does not prove that a caller has a file, but an upload does. Receipts cover the time between an upload and the request that
//! attaches the file to an object. They are kept in memory only: losing one can deny access, but never grant it.

use std::collections::HashSet;
use std::mem::take;

use covey_state::Digest;
use parking_lot::{Mutex, MutexGuard};

/// The maximum number of receipts per generation. At 1 MiB per chunk, this covers about 100 GiB of uploads.
const GENERATION_MAX: usize = 100_000;

/// The most recent receipts of this node.
#[derive(Default)]
pub struct UploadReceipts(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    current: HashSet<Digest>,
    previous: HashSet<Digest>,
}

impl UploadReceipts {
    /// The receipt for the upload of a chunk by an account.
    pub fn receipt(account: &str, chunk: Digest) -> Digest {
        Digest::of(&[&chunk.as_bytes()[..], account.as_bytes()].concat())
    }

    /// Adds a receipt. When the current generation is full, the previous one is dropped.
    pub fn insert(&self, receipt: Digest) {
        let mut generations = self.generations();
        if generations.current.len() >= GENERATION_MAX {
            generations.previous = take(&mut generations.current);
        }
        generations.current.insert(receipt);
    }

    /// Whether this node has a receipt.
    pub fn contains(&self, receipt: Digest) -> bool {
        let generations = self.generations();
        generations.current.contains(&receipt) || generations.previous.contains(&receipt)
    }

    fn generations(&self) -> MutexGuard<'_, Generations> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_oldest_receipts_are_dropped() {
        let receipts = UploadReceipts::default();
        let receipt = |number: usize| Digest::of(&number.to_be_bytes());
        (0..=2 * GENERATION_MAX).for_each(|number| receipts.insert(receipt(number)));
        assert!(!receipts.contains(receipt(GENERATION_MAX - 1)));
        assert!(receipts.contains(receipt(GENERATION_MAX)));
        assert!(receipts.contains(receipt(2 * GENERATION_MAX)));
    }
}
