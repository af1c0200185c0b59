//! Compiled forest inference, bit-identical to [`Forest::predict`].
//!
//! Every split compares a value with thresholds, so each column gets a sorted list of *cuts*. Each value is replaced once by its
//! *bin*, the number of cuts at or below it, and the trees only see small integers (`cuts`, `conditions`). There are four
//! kernels:
//!
//! - `pages`, for small batches, evaluates 64 nodes at once if the CPU has byte permutes and a row fits in few bytes
//!   (`byte_codes`);
//! - `masks`, for small batches and small trees, precomputes the reachable leaves for each range of bins;
//! - `walk`, for small batches and large trees, traverses several trees at once;
//! - `bits`, for large batches, evaluates a node for 512 rows in one operation.
//!
//! All of them sum a row's leaves in tree order and at the forest's precision.

mod bin_classes;
mod bits;
mod byte_codes;
mod conditions;
mod cuts;
mod leaves;
mod masks;
mod number;
mod pages;
pub(crate) mod simd;
mod walk;

use std::sync::Arc;

use parking_lot::Mutex;

use super::transform::Transform;
use super::{Forest, Precision};
use bits::{BitsetKernel, Block};
use conditions::Conditions;
use cuts::Cuts;
use leaves::{Leaves, NodeSpan};
use masks::MaskKernel;
use number::{Number, Sums};
use pages::PageKernel;
use simd::page::Bytes;
use simd::{LargeNode, SimdLevel, SmallNode};
use walk::Walk;

/// Batch size from which the bitset kernel is faster than all others except the page kernel.
const BITS_ROWS_MIN: usize = 24;

/// Batch size from which the bitset kernel is faster than the page kernel.
const BITS_OVER_PAGES_ROWS_MIN: usize = 40;

/// Batch size from which values are binned a column at a time.
const BLOCK_BINS_MIN: usize = 8;

/// Maximum number of scratch buffers retained between calls.
const IDLE_MAX: usize = 64;

/// A forest compiled for speed. Threads can share it.
#[derive(Debug)]
pub struct Kernel {
    forest: Forest,
    engine: Arc<Engine>,
    /// A pool of scratch buffers, so that later calls do not allocate.
    idle: Mutex<Vec<Scratch>>,
}

/// The compiled forest, by accumulator type.
#[derive(Debug)]
enum Engine {
    Single(Compiled<f32>),
    Double(Compiled<f64>),
    /// The forest cannot be compiled, so the reference implementation is used.
    Reference,
}

/// The compiled trees.
#[derive(Debug)]
struct Compiled<N> {
    cuts: Vec<Cuts>,
    leaves: Leaves<N>,
    small_batch: SmallBatchKernel,
    /// `None` if a tree has too many leaves.
    bits: Option<BitsetKernel>,
    simd: SimdLevel,
}

/// The kernel for small batches.
#[derive(Debug)]
enum SmallBatchKernel {
    Pages(Box<PageKernel>),
    Masks(MaskKernel),
    Small(Walk<SmallNode>),
    Large(Walk<LargeNode>),
}

/// The working memory of a call.
#[derive(Debug, Default)]
struct Scratch {
    sums: Sums,
    bins: Vec<u16>,
    registers: Vec<Bytes>,
    masks: Vec<[u64; 8]>,
    small: walk::Scratch<u8>,
    large: walk::Scratch<u16>,
    bits: bits::Scratch,
}

impl Clone for Kernel {
    fn clone(&self) -> Kernel {
        Kernel {
            forest: self.forest.clone(),
            engine: Arc::clone(&self.engine),
            idle: Mutex::default(),
        }
    }
}

impl Kernel {
    /// Compiles a forest that passed [`Forest::check`].
    pub fn new(forest: Forest) -> Kernel {
        Kernel::with_simd(forest, SimdLevel::detect())
    }

    /// One kernel per SIMD level that this CPU supports. They differ only in speed.
    pub fn variants(forest: &Forest) -> Vec<Kernel> {
        SimdLevel::all()
            .map(|simd| Kernel::with_simd(forest.clone(), simd))
            .collect()
    }

    fn with_simd(forest: Forest, simd: SimdLevel) -> Kernel {
        Kernel {
            engine: Arc::new(Engine::compile(&forest, simd)),
            forest,
            idle: Mutex::default(),
        }
    }

    /// The source forest.
    pub fn forest(&self) -> &Forest {
        &self.forest
    }

    /// Disables the output transform, so that the kernel returns margins. Averaging still applies.
    pub fn disable_transform(&mut self) {
        self.forest.transform = Transform::Identity;
    }

    /// The number of outputs per row.
    pub fn outputs(&self) -> usize {
        self.forest.outputs()
    }

    /// Memory used by the compiled form, in bytes.
    pub fn bytes(&self) -> usize {
        match &*self.engine {
            Engine::Single(compiled) => compiled.bytes(),
            Engine::Double(compiled) => compiled.bytes(),
            Engine::Reference => 0,
        }
    }

    /// Scores a column-major batch, with NaN for missing values. Writes to `predictions` in row-major order.
    ///
    /// # Panics
    /// If the number of columns is wrong, they differ in length, or `predictions` is not `outputs` times as long.
    pub fn predict(&self, columns: &[&[f64]], predictions: &mut [f64]) {
        let rows = predictions.len() / self.outputs();
        assert_eq!(
            predictions.len(),
            rows * self.outputs(),
            "the output buffer holds complete rows"
        );
        assert_eq!(columns.len(), self.forest.columns, "a batch has all its columns");
        assert!(
            columns.iter().all(|column| column.len() == rows),
            "every column has one value per row"
        );
        let idle = || self.idle.lock();
        let mut scratch = idle().pop().unwrap_or_default();
        match &*self.engine {
            Engine::Single(compiled) => compiled.predict(&self.forest, columns, predictions, &mut scratch),
            Engine::Double(compiled) => compiled.predict(&self.forest, columns, predictions, &mut scratch),
            Engine::Reference => {
                let mut row = vec![0.0; columns.len()];
                for (index, predictions) in predictions.chunks_exact_mut(self.outputs()).enumerate() {
                    for (value, column) in row.iter_mut().zip(columns) {
                        *value = column[index];
                    }
                    predictions.copy_from_slice(&self.forest.predict(&row));
                }
            }
        }
        let mut idle = idle();
        if idle.len() < IDLE_MAX {
            idle.push(scratch);
        }
    }
}

impl Engine {
    fn compile(forest: &Forest, simd: SimdLevel) -> Engine {
        let compiled = match forest.precision {
            Precision::Single => Compiled::compile(forest, simd).map(Engine::Single),
            Precision::Mixed | Precision::Double => Compiled::compile(forest, simd).map(Engine::Double),
        };
        compiled.unwrap_or(Engine::Reference)
    }
}

impl SmallBatchKernel {
    /// Selects the fastest kernel that supports the forest.
    fn select(
        forest: &Forest,
        shapes: &[Vec<NodeSpan>],
        conditions: &Conditions,
        simd: SimdLevel,
    ) -> Option<SmallBatchKernel> {
        if let Some(pages) = PageKernel::compile(forest, shapes, conditions, simd) {
            return Some(SmallBatchKernel::Pages(Box::new(pages)));
        }
        if let Some(masks) = MaskKernel::compile(forest, shapes, conditions, simd) {
            return Some(SmallBatchKernel::Masks(masks));
        }
        match Walk::compile(forest, shapes, conditions) {
            Some(walk) => Some(SmallBatchKernel::Small(walk)),
            None => Walk::compile(forest, shapes, conditions).map(SmallBatchKernel::Large),
        }
    }

    /// The batch size from which the bitset kernel is faster.
    fn bits_rows_min(&self) -> usize {
        match self {
            SmallBatchKernel::Pages(_) => BITS_OVER_PAGES_ROWS_MIN,
            SmallBatchKernel::Masks(_) | SmallBatchKernel::Small(_) | SmallBatchKernel::Large(_) => {
                BITS_ROWS_MIN
            }
        }
    }
}

impl<N: Number> Compiled<N> {
    /// Returns `None` if no kernel supports the forest.
    fn compile(forest: &Forest, simd: SimdLevel) -> Option<Compiled<N>> {
        let shapes: Vec<_> = forest
            .trees
            .iter()
            .map(leaves::node_spans)
            .collect::<Option<_>>()?;
        let leaves = Leaves::compile(forest, &shapes)?;
        let conditions = Conditions::compile(forest)?;
        Some(Compiled {
            leaves,
            small_batch: SmallBatchKernel::select(forest, &shapes, &conditions, simd)?,
            bits: BitsetKernel::compile(forest, &shapes, &conditions, simd),
            cuts: conditions.cuts,
            simd,
        })
    }

    fn bytes(&self) -> usize {
        let cuts: usize = self.cuts.iter().map(Cuts::bytes).sum();
        let small_batch = match &self.small_batch {
            SmallBatchKernel::Pages(pages) => pages.bytes(),
            SmallBatchKernel::Masks(masks) => masks.bytes(),
            SmallBatchKernel::Small(walk) => walk.bytes(),
            SmallBatchKernel::Large(walk) => walk.bytes(),
        };
        cuts + self.leaves.bytes() + small_batch + self.bits.as_ref().map_or(0, BitsetKernel::bytes)
    }

    /// Adds the leaves of the rows to the sums, block by block.
    fn predict(&self, forest: &Forest, columns: &[&[f64]], predictions: &mut [f64], scratch: &mut Scratch) {
        let outputs = forest.outputs();
        for (block_index, predictions) in predictions.chunks_mut(bits::ROWS * outputs).enumerate() {
            let rows = predictions.len() / outputs;
            let first = block_index * bits::ROWS;
            let block = Block { columns, first, rows };
            match &self.bits {
                Some(bits) if rows >= self.small_batch.bits_rows_min() => {
                    self.add_large_batch(bits, block, predictions, &forest.start, scratch);
                }
                _ => self.add_small_batch(block, predictions, &forest.start, scratch),
            }
            for predictions in predictions.chunks_exact_mut(outputs) {
                for (prediction, offset) in predictions.iter_mut().zip(&forest.offset) {
                    *prediction = forest.finish(*prediction, *offset);
                }
                forest.transform.apply(predictions);
            }
        }
    }

    fn add_large_batch(
        &self,
        bits: &BitsetKernel,
        block: Block<'_>,
        predictions: &mut [f64],
        start: &[f64],
        scratch: &mut Scratch,
    ) {
        let sums = N::sums(&mut scratch.sums);
        sums.clear();
        for start in start {
            sums.resize(
                sums.len() + bits::ROWS,
                N::exactly(*start).expect("checked during compilation"),
            );
        }
        bits.add(&self.leaves, &self.cuts, block, sums, &mut scratch.bits);
        for (row, predictions) in predictions.chunks_exact_mut(start.len()).enumerate() {
            for (output, prediction) in predictions.iter_mut().enumerate() {
                *prediction = sums[output * bits::ROWS + row].into();
            }
        }
    }

    /// Bins the rows in row-major order.
    fn bin_rows(&self, block: Block<'_>, row_bins: &mut Vec<u16>) {
        let width = self.cuts.len();
        row_bins.clear();
        if block.rows < BLOCK_BINS_MIN {
            for row in 0..block.rows {
                let bins = self.cuts.iter();
                row_bins.extend(bins.map(|cuts| cuts.bin(block.values(cuts.column)[row])));
            }
            return;
        }
        row_bins.resize(block.rows * width, 0);
        let mut bins = [0; bits::ROWS];
        // Work column by column, because all searches in a column take the same number of steps.
        for (index, cuts) in self.cuts.iter().enumerate() {
            cuts.bins(block.values(cuts.column), &mut bins[..block.rows], self.simd);
            for (bin, to) in bins.iter().zip(row_bins[index..].iter_mut().step_by(width)) {
                *to = *bin;
            }
        }
    }

    fn add_small_batch(
        &self,
        block: Block<'_>,
        predictions: &mut [f64],
        start: &[f64],
        scratch: &mut Scratch,
    ) {
        let sums = N::sums(&mut scratch.sums);
        sums.clear();
        for _ in 0..block.rows {
            let start = start.iter();
            sums.extend(start.map(|start| N::exactly(*start).expect("checked during compilation")));
        }
        self.bin_rows(block, &mut scratch.bins);
        match &self.small_batch {
            SmallBatchKernel::Pages(pages) => {
                pages.add(&self.leaves, &scratch.bins, sums, &mut scratch.registers)
            }
            SmallBatchKernel::Masks(masks) => {
                masks.add(&self.leaves, &scratch.bins, sums, &mut scratch.masks)
            }
            SmallBatchKernel::Small(walk) => {
                walk.add(&self.leaves, &self.cuts, &scratch.bins, sums, &mut scratch.small)
            }
            SmallBatchKernel::Large(walk) => {
                walk.add(&self.leaves, &self.cuts, &scratch.bins, sums, &mut scratch.large)
            }
        }
        for (prediction, sum) in predictions.iter_mut().zip(&*sums) {
            *prediction = (*sum).into();
        }
    }
}
