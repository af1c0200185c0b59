//! Rows of equal width in blocks that are allocated on first use, so that growth neither copies rows nor leaves unused memory.

use std::sync::OnceLock;

/// The maximum size of a block with several rows.
const BLOCK_BYTES_MAX: usize = 256 << 10;

pub(super) struct Blocks<T> {
    width: usize,
    /// The base 2 logarithm of the rows per block.
    shift: u32,
    blocks: Vec<OnceLock<Box<[T]>>>,
}

impl<T: Default> Blocks<T> {
    pub(super) fn new(width: usize) -> Self {
        Self {
            width,
            shift: (BLOCK_BYTES_MAX / (width * size_of::<T>())).max(1).ilog2(),
            blocks: Vec::new(),
        }
    }

    /// Allows at least this many rows.
    pub(super) fn reserve(&mut self, rows: usize) {
        let blocks = rows.div_ceil(1 << self.shift).max(self.blocks.len());
        self.blocks.resize_with(blocks, OnceLock::new);
    }

    #[inline]
    pub(super) fn row(&self, index: usize) -> &[T] {
        let allocate = || {
            (0..self.width << self.shift)
                .map(|_| T::default())
                .collect::<Box<[T]>>()
        };
        let block = self.blocks[index >> self.shift].get_or_init(allocate);
        let start = (index & ((1 << self.shift) - 1)) * self.width;
        &block[start..start + self.width]
    }
}
