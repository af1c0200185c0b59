//! Content-defined chunking, so that a slightly changed file shares most chunks with its previous version.
//!
//! A rolling hash (FastCDC's gear hash) determines the boundaries. Invariant: a chunk's end depends only on its own bytes, so
//! equal content is chunked equally at any offset.

/// Minimum chunk size, except for a file's last chunk.
const CHUNK_BYTES_MIN: usize = 256 << 10;
/// Maximum chunk size.
const CHUNK_BYTES_MAX: usize = 4 << 20;
/// A chunk ends where these hash bits are zero: on average, 512 KiB past the minimum size.
const BOUNDARY_MASK: u64 = ((1 << 19) - 1) << 45;

/// The gear hash value of each byte.
static GEAR: [u64; 256] = gear();

/// Splits a byte stream into chunks.
#[derive(Debug, Default)]
pub struct ContentChunker {
    chunk: Vec<u8>,
    hash: u64,
}

impl ContentChunker {
    /// Consumes the next bytes of a file, and calls `on_chunk` with each completed chunk.
    pub fn push<E>(
        &mut self,
        data: &[u8],
        mut on_chunk: impl FnMut(&[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        for byte in data {
            self.chunk.push(*byte);
            self.hash = (self.hash << 1).wrapping_add(GEAR[usize::from(*byte)]);
            let is_end = self.chunk.len() >= CHUNK_BYTES_MIN && self.hash & BOUNDARY_MASK == 0;
            if is_end || self.chunk.len() == CHUNK_BYTES_MAX {
                on_chunk(&self.chunk)?;
                self.chunk.clear();
                self.hash = 0;
            }
        }
        Ok(())
    }

    /// The last chunk, if any bytes are left.
    pub fn finish(self) -> Option<Vec<u8>> {
        Some(self.chunk).filter(|chunk| !chunk.is_empty())
    }
}

/// Generates the gear table with SplitMix64. It is the same in every release.
const fn gear() -> [u64; 256] {
    let mut table = [0; 256];
    let mut state = 0_u64;
    let mut index = 0;
    while index < table.len() {
        state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = state;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        table[index] = mixed ^ (mixed >> 31);
        index += 1;
    }
    table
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

    /// Chunks `content`, pushing `write_size` bytes at a time.
    fn split_chunks(content: &[u8], write_size: usize) -> Vec<Vec<u8>> {
        let mut chunker = ContentChunker::default();
        let mut chunks = Vec::new();
        for data in content.chunks(write_size) {
            let result = chunker.push(data, |chunk| {
                chunks.push(chunk.to_vec());
                Ok::<_, Infallible>(())
            });
            result.unwrap();
        }
        chunks.extend(chunker.finish());
        chunks
    }

    #[test]
    fn chunks_cover_the_content_regardless_of_write_size() {
        let content = content(12 << 20);
        let chunks = split_chunks(&content, 1_000);
        assert!(chunks.concat() == content);
        assert!(chunks == split_chunks(&content, 1 << 20));
        assert!(chunks.len() > 6 && chunks.iter().all(|chunk| chunk.len() <= CHUNK_BYTES_MAX));
        assert!(split_chunks(&[], 1).is_empty());
        assert_eq!(
            split_chunks(&vec![0; CHUNK_BYTES_MAX + 1], 4_096).len(),
            2,
            "content without a boundary is split at the maximum size"
        );
    }

    #[test]
    fn insertion_changes_only_nearby_chunks() {
        let before = content(24 << 20);
        let mut after = before.clone();
        after.splice((12 << 20)..(12 << 20), *b"a new row");
        let known: BTreeSet<Vec<u8>> = split_chunks(&before, 4_096).into_iter().collect();
        let new = split_chunks(&after, 4_096)
            .into_iter()
            .filter(|chunk| !known.contains(chunk));
        assert!((1..=3).contains(&new.count()));
    }
}
