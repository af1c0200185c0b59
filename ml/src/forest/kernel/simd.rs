//! Runtime SIMD dispatch and unchecked indexing.
//!
//! This is the crate's only module with unsafe code. Each block states its safety invariant, which outside code cannot violate.
#![allow(unsafe_code, reason = "see above")]

pub(super) mod page;
pub(crate) mod partition;

use std::fmt::Debug;

/// A SIMD instruction set that this CPU supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SimdLevel(InstructionSet);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InstructionSet {
    /// The target's baseline.
    Baseline,
    /// 256 bits.
    #[cfg(target_arch = "x86_64")]
    Avx2,
    /// 512 bits.
    #[cfg(target_arch = "x86_64")]
    Avx512,
    /// 512 bits with byte permutes (VBMI).
    #[cfg(target_arch = "x86_64")]
    Avx512Vbmi,
}

impl SimdLevel {
    /// The best level that the CPU supports.
    pub(crate) fn detect() -> SimdLevel {
        // The standard library caches feature detection.
        SimdLevel::all()
            .next_back()
            .unwrap_or(SimdLevel(InstructionSet::Baseline))
    }

    /// All supported levels, the best last.
    pub(super) fn all() -> impl DoubleEndedIterator<Item = SimdLevel> {
        #[cfg(target_arch = "x86_64")]
        let others = [
            is_x86_feature_detected!("avx2").then_some(InstructionSet::Avx2),
            (is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw"))
                .then_some(InstructionSet::Avx512),
            (is_x86_feature_detected!("avx512f")
                && is_x86_feature_detected!("avx512bw")
                && is_x86_feature_detected!("avx512vl")
                && is_x86_feature_detected!("avx512vbmi"))
            .then_some(InstructionSet::Avx512Vbmi),
        ];
        #[cfg(not(target_arch = "x86_64"))]
        let others = [None; 3];
        [Some(InstructionSet::Baseline)]
            .into_iter()
            .chain(others)
            .flatten()
            .map(SimdLevel)
    }

    /// Runs `work`. Code that is inlined into it is compiled for this instruction set.
    #[inline(always)]
    pub(crate) fn run<R>(self, work: impl FnOnce() -> R) -> R {
        match self.0 {
            InstructionSet::Baseline => work(),
            // SAFETY: only `all` constructs this variant, and only if the CPU supports it.
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx2 => unsafe { avx2(work) },
            // SAFETY: as above.
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx512 => unsafe { avx512(work) },
            // SAFETY: as above.
            #[cfg(target_arch = "x86_64")]
            InstructionSet::Avx512Vbmi => unsafe { avx512_vbmi(work) },
        }
    }

    /// Returns `None` if the CPU has no byte permutes.
    pub(super) fn lookup(self) -> Option<BytePermute> {
        #[cfg(target_arch = "x86_64")]
        let can = self.0 == InstructionSet::Avx512Vbmi;
        #[cfg(not(target_arch = "x86_64"))]
        let can = false;
        can.then_some(BytePermute(()))
    }
}

/// Proof that the CPU supports byte permutes.
#[derive(Debug, Clone, Copy)]
pub(super) struct BytePermute(());

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx2")]
fn avx2<R>(work: impl FnOnce() -> R) -> R {
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw")]
fn avx512<R>(work: impl FnOnce() -> R) -> R {
    work()
}

#[cfg(target_arch = "x86_64")]
#[target_feature(enable = "avx512f,avx512bw,avx512vl,avx512vbmi")]
fn avx512_vbmi<R>(work: impl FnOnce() -> R) -> R {
    work()
}

/// Prefetches an element into the cache. The index may be out of bounds.
#[inline(always)]
pub(crate) fn prefetch<T>(slice: &[T], place: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        // SAFETY: every x86-64 CPU has this instruction, and it has no observable effect at any address.
        unsafe { _mm_prefetch::<_MM_HINT_T0>(slice.as_ptr().wrapping_add(place).cast()) };
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = (slice, place);
}

/// A node of the traversal kernel. A split's `question` packs an index into the row's bins and a threshold: greater bins go
/// right. A leaf's is its index in the tree, which decodes to a test of the row's leading zeros, so no row goes right.
pub(super) trait Node: Copy + Debug {
    /// The integer type of a bin.
    type Bin: Copy + Debug + Default + PartialOrd + TryFrom<u16>;
    /// The number of low bits of `question` that hold the threshold. The rest hold the index.
    const BIN_BITS: u32;
    /// Returns `None` if the values do not fit. `next` is the offset to the left child, which the right child follows. For a
    /// leaf, it is the offset to the next tree's root.
    fn new(next: usize, question: u32) -> Option<Self>;
    fn next(self) -> u32;
    fn question(self) -> u32;
    fn bin(question: u32) -> Self::Bin;
}

/// A node of 4 bytes, for small trees and few bins.
#[derive(Debug, Clone, Copy)]
pub(super) struct SmallNode(u32);

impl Node for SmallNode {
    type Bin = u8;
    const BIN_BITS: u32 = 8;

    fn new(next: usize, question: u32) -> Option<SmallNode> {
        let fits = next < 1 << 16 && question < 1 << 16;
        fits.then_some(SmallNode((next as u32) << 16 | question))
    }

    #[inline(always)]
    fn next(self) -> u32 {
        self.0 >> 16
    }

    #[inline(always)]
    fn question(self) -> u32 {
        self.0 & 0xffff
    }

    #[inline(always)]
    fn bin(question: u32) -> u8 {
        question as u8
    }
}

/// A node of 8 bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct LargeNode {
    next: u32,
    question: u32,
}

impl Node for LargeNode {
    type Bin = u16;
    const BIN_BITS: u32 = 16;

    fn new(next: usize, question: u32) -> Option<LargeNode> {
        let next = u32::try_from(next).ok()?;
        Some(LargeNode { next, question })
    }

    #[inline(always)]
    fn next(self) -> u32 {
        self.next
    }

    #[inline(always)]
    fn question(self) -> u32 {
        self.question
    }

    #[inline(always)]
    fn bin(question: u32) -> u16 {
        question as u16
    }
}

/// A node array that a traversal can never leave.
#[derive(Debug)]
pub(super) struct Nodes<T> {
    /// Invariant: for every node but the last, the offsets `next` and `next + 1` are in bounds. The last node loops to itself if
    /// the row starts with a zero. The index in each `question` is below `width`.
    nodes: Vec<T>,
    width: usize,
    /// A `question` below this value is a leaf index.
    leaves: u32,
}

/// Number of steps between checks for whether all lanes have finished.
pub(super) const STEPS: usize = 8;

impl<T: Node> Nodes<T> {
    /// Validates nodes for rows of `width` bins with `zeros` leading zeros. Returns `None` if a node points out of bounds. The
    /// last leaves may point one past the end, where a sentinel is appended.
    pub(super) fn new(mut nodes: Vec<T>, zeros: usize, width: usize) -> Option<Nodes<T>> {
        nodes.extend([T::new(0, 0)?; 2]);
        let last = nodes.len() - 1;
        let inside = |(position, node): (usize, &T)| {
            position + (node.next() as usize) < last && ((node.question() >> T::BIN_BITS) as usize) < width
        };
        let leaves = (zeros as u32) << T::BIN_BITS;
        let all_inside =
            width > 0 && u32::try_from(last).is_ok() && nodes[..last].iter().enumerate().all(inside);
        all_inside.then_some(Nodes { nodes, width, leaves })
    }

    /// The position of the sentinel node.
    pub(super) fn end(&self) -> u32 {
        self.nodes.len() as u32 - 2
    }

    /// Traverses consecutive trees from each root and records the leaves reached in that root's part of `ends`, filling all but
    /// its last [`STEPS`] entries. Interleaving the lanes hides memory latency.
    ///
    /// # Panics
    /// If a root is out of bounds, the row does not have `width` bins or start with a zero, or `ends` does not divide evenly
    /// among the roots.
    #[inline(never)]
    pub(super) fn walk<const LANES: usize>(&self, row: &[T::Bin], roots: [u32; LANES], ends: &mut [u32]) {
        let part = ends.len() / LANES;
        assert!(row.len() == self.width && part > STEPS && ends.len() == part * LANES);
        assert!(row[0] == T::Bin::default(), "a row begins with a zero");
        assert!(roots.iter().all(|root| *root <= self.end()));
        let mut positions = roots;
        let mut cursors: [usize; LANES] = std::array::from_fn(|lane| lane * part);
        loop {
            for _ in 0..STEPS {
                for (position, cursor) in positions.iter_mut().zip(&mut cursors) {
                    // SAFETY: each position is a checked root or a node's successor, so it is in bounds by the invariant, as is
                    // the bin index. A cursor starts these steps at most `part - STEPS` into its part and advances by at most one
                    // per step.
                    unsafe {
                        let node = *self.nodes.get_unchecked(*position as usize);
                        let question = node.question();
                        let bin = *row.get_unchecked((question >> T::BIN_BITS) as usize);
                        *position += node.next() + u32::from(bin > T::bin(question));
                        *ends.get_unchecked_mut(*cursor) = question;
                        *cursor += usize::from(question < self.leaves);
                    }
                }
            }
            let mut done = true;
            for (lane, cursor) in cursors.iter_mut().enumerate() {
                let end = (lane + 1) * part - STEPS;
                done &= *cursor >= end;
                *cursor = end.min(*cursor);
            }
            if done {
                return;
            }
        }
    }

    /// Memory use in bytes.
    pub(super) fn bytes(&self) -> usize {
        size_of_val(&*self.nodes)
    }
}
