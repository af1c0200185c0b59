//! Content-defined chunking, so that a slightly changed file shares most chunks with its previous version.
//!
//! A rolling hash (FastCDC's gear hash) determines the boundaries. Invariant: a chunk's end depends only on its own bytes, so
//! equal content is chunked equally at any offset.

/// Minimum chunk size, except for a file's last chunk.
const PIECE_BYTES_MIN: usize = 256 << 10;
/// Maximum chunk size.
const PIECE_BYTES_MAX: usize = 4 << 20;
/// A chunk ends where these hash bits are zero: on average, 512 KiB past the minimum size.
const END_BITS: u64 = ((1 << 19) - 1) << 45;

/// The gear hash value of each byte.
static GEAR: [u64; 256] = gear();

/// Splits a byte stream into chunks.
#[derive(Debug, Default)]
pub struct Cutter {
    piece: Vec<u8>,
    sum: u64,
}

impl Cutter {
    /// Consumes the next bytes of a file, and calls `take` with each completed chunk.
    pub fn push<E>(&mut self, data: &[u8], mut take: impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        for byte in data {
            self.piece.push(*byte);
            self.sum = (self.sum << 1).wrapping_add(GEAR[usize::from(*byte)]);
            let is_end = self.piece.len() >= PIECE_BYTES_MIN && self.sum & END_BITS == 0;
            if is_end || self.piece.len() == PIECE_BYTES_MAX {
                take(&self.piece)?;
                self.piece.clear();
                self.sum = 0;
            }
        }
        Ok(())
    }

    /// The last chunk, if any bytes are left.
    pub fn finish(self) -> Option<Vec<u8>> {
        Some(self.piece).filter(|piece| !piece.is_empty())
    }
}

/// Generates the gear table with SplitMix64. It is the same in every release.
const fn gear() -> [u64; 256] {
    let mut numbers = [0; 256];
    let (mut state, mut place) = (0_u64, 0);
    while place < numbers.len() {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        numbers[place] = mixed ^ (mixed >> 31);
        place += 1;
    }
    numbers
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::convert::Infallible;

    use super::*;

    fn content(bytes: usize) -> Vec<u8> {
        let mut state = 7_u64;
        let next = |_| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            state.to_be_bytes()[0]
        };
        (0..bytes).map(next).collect()
    }

    /// Chunks `content`, pushing `part` bytes at a time.
    fn cut(content: &[u8], part: usize) -> Vec<Vec<u8>> {
        let (mut cutter, mut pieces) = (Cutter::default(), Vec::new());
        for data in content.chunks(part) {
            let taken = cutter.push(data, |piece| {
                pieces.push(piece.to_vec());
                Ok::<_, Infallible>(())
            });
            taken.unwrap();
        }
        pieces.extend(cutter.finish());
        pieces
    }

    #[test]
    fn pieces_are_the_whole_content_whatever_the_parts_in_which_it_comes() {
        let content = content(12 << 20);
        let pieces = cut(&content, 1_000);
        assert!(pieces.concat() == content);
        assert!(pieces == cut(&content, 1 << 20));
        assert!(pieces.len() > 6 && pieces.iter().all(|piece| piece.len() <= PIECE_BYTES_MAX));
        assert!(cut(&[], 1).is_empty());
        assert_eq!(
            cut(&vec![0; PIECE_BYTES_MAX + 1], 4_096).len(),
            2,
            "content without a boundary is split at the maximum size"
        );
    }

    #[test]
    fn a_few_bytes_more_in_the_middle_change_only_the_pieces_around_them() {
        let before = content(24 << 20);
        let mut after = before.clone();
        after.splice((12 << 20)..(12 << 20), *b"a new row");
        let known: BTreeSet<Vec<u8>> = cut(&before, 4_096).into_iter().collect();
        let new = cut(&after, 4_096)
            .into_iter()
            .filter(|piece| !known.contains(piece));
        assert!((1..=3).contains(&new.count()));
    }
}
