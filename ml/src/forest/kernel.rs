//! Compiled forest inference, bit-identical to [`Forest::predict`].
//!
//! Every split compares a value with thresholds, so each column gets a sorted list of *cuts*. Each value is replaced once by its
//! *bin*, the number of cuts at or below it, and the trees only see small integers (`cuts`, `conditions`). There are four
//! kernels:
//!
//! - `pages`, for small batches, evaluates 64 nodes at once if the CPU has byte permutes and a row fits in few bytes
//!   (`questions`);
//! - `masks`, for small batches and small trees, precomputes the reachable leaves for each range of bins;
//! - `walk`, for small batches and large trees, traverses several trees at once;
//! - `bits`, for large batches, evaluates a node for 512 rows in one operation.
//!
//! All of them sum a row's leaves in tree order and at the forest's precision.

mod bits;
mod conditions;
mod cuts;
mod leaves;
pub(crate) mod machine;
mod masks;
mod number;
mod pages;
mod questions;
mod walk;

use std::sync::{Arc, Mutex, PoisonError};

use super::transform::Transform;
use super::{Forest, Precision};
use bits::{Bits, Block};
use conditions::Conditions;
use cuts::Cuts;
use leaves::{Leaves, Spot};
use machine::page::Bytes;
use machine::{Large, Small, Wide};
use masks::Masks;
use number::{Number, Sums};
use pages::Pages;
use walk::Walk;

/// Batch size from which the bitset kernel is faster than all others except the page kernel.
const BITS_ROWS_MIN: usize = 24;

/// Batch size from which the bitset kernel is faster than the page kernel.
const BITS_ROWS_MIN_OF_PAGES: usize = 40;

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
    Plain,
}

/// The compiled trees.
#[derive(Debug)]
struct Compiled<N> {
    cuts: Vec<Cuts>,
    leaves: Leaves<N>,
    few: Few,
    /// `None` if a tree has too many leaves.
    bits: Option<Bits>,
    wide: Wide,
}

/// The kernel for small batches.
#[derive(Debug)]
enum Few {
    Pages(Box<Pages>),
    Masks(Masks),
    Small(Walk<Small>),
    Large(Walk<Large>),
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
        Kernel::with(forest, Wide::detect())
    }

    /// One kernel per SIMD level that this CPU supports. They differ only in speed.
    pub fn variants(forest: &Forest) -> Vec<Kernel> {
        Wide::all()
            .map(|wide| Kernel::with(forest.clone(), wide))
            .collect()
    }

    fn with(forest: Forest, wide: Wide) -> Kernel {
        Kernel {
            engine: Arc::new(Engine::of(&forest, wide)),
            forest,
            idle: Mutex::default(),
        }
    }

    /// The source forest.
    pub fn forest(&self) -> &Forest {
        &self.forest
    }

    /// Disables the output transform, so that the kernel returns margins. Averaging still applies.
    pub fn answer_margins(&mut self) {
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
            Engine::Plain => 0,
        }
    }

    /// Scores a column-major batch, with NaN for missing values. Writes to `answers` in row-major order.
    ///
    /// # Panics
    /// If the number of columns is wrong, they differ in length, or `answers` is not `outputs` times as long.
    pub fn predict(&self, columns: &[&[f64]], answers: &mut [f64]) {
        let rows = answers.len() / self.outputs();
        assert_eq!(answers.len(), rows * self.outputs(), "the output buffer holds complete rows");
        assert_eq!(columns.len(), self.forest.columns, "a batch has all its columns");
        assert!(
            columns.iter().all(|column| column.len() == rows),
            "every column has one value per row"
        );
        // Nothing can panic while the lock is held, so poisoning is safe to ignore.
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let mut scratch = idle().pop().unwrap_or_default();
        match &*self.engine {
            Engine::Single(compiled) => compiled.predict(&self.forest, columns, answers, &mut scratch),
            Engine::Double(compiled) => compiled.predict(&self.forest, columns, answers, &mut scratch),
            Engine::Plain => {
                let mut row = vec![0.0; columns.len()];
                for (place, answers) in answers.chunks_exact_mut(self.outputs()).enumerate() {
                    for (value, column) in row.iter_mut().zip(columns) {
                        *value = column[place];
                    }
                    answers.copy_from_slice(&self.forest.predict(&row));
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
    fn of(forest: &Forest, wide: Wide) -> Engine {
        let compiled = match forest.precision {
            Precision::Single => Compiled::of(forest, wide).map(Engine::Single),
            Precision::Mixed | Precision::Double => Compiled::of(forest, wide).map(Engine::Double),
        };
        compiled.unwrap_or(Engine::Plain)
    }
}

impl Few {
    /// Selects the fastest kernel that supports the forest.
    fn of(forest: &Forest, shapes: &[Vec<Spot>], conditions: &Conditions, wide: Wide) -> Option<Few> {
        if let Some(pages) = Pages::of(forest, shapes, conditions, wide) {
            return Some(Few::Pages(Box::new(pages)));
        }
        if let Some(masks) = Masks::of(forest, shapes, conditions, wide) {
            return Some(Few::Masks(masks));
        }
        match Walk::of(forest, shapes, conditions) {
            Some(walk) => Some(Few::Small(walk)),
            None => Walk::of(forest, shapes, conditions).map(Few::Large),
        }
    }

    /// The batch size from which the bitset kernel is faster.
    fn bits_from(&self) -> usize {
        match self {
            Few::Pages(_) => BITS_ROWS_MIN_OF_PAGES,
            Few::Masks(_) | Few::Small(_) | Few::Large(_) => BITS_ROWS_MIN,
        }
    }
}

impl<N: Number> Compiled<N> {
    /// Returns `None` if no kernel supports the forest.
    fn of(forest: &Forest, wide: Wide) -> Option<Compiled<N>> {
        let shapes: Vec<_> = forest.trees.iter().map(leaves::spots).collect::<Option<_>>()?;
        let leaves = Leaves::of(forest, &shapes)?;
        let conditions = Conditions::of(forest)?;
        Some(Compiled {
            leaves,
            few: Few::of(forest, &shapes, &conditions, wide)?,
            bits: Bits::of(forest, &shapes, &conditions, wide),
            cuts: conditions.cuts,
            wide,
        })
    }

    fn bytes(&self) -> usize {
        let cuts: usize = self.cuts.iter().map(Cuts::bytes).sum();
        let few = match &self.few {
            Few::Pages(pages) => pages.bytes(),
            Few::Masks(masks) => masks.bytes(),
            Few::Small(walk) => walk.bytes(),
            Few::Large(walk) => walk.bytes(),
        };
        cuts + self.leaves.bytes() + few + self.bits.as_ref().map_or(0, Bits::bytes)
    }

    /// Adds the leaves of the rows to the sums, block by block.
    fn predict(&self, forest: &Forest, columns: &[&[f64]], answers: &mut [f64], scratch: &mut Scratch) {
        let outputs = forest.outputs();
        for (number, answers) in answers.chunks_mut(bits::ROWS * outputs).enumerate() {
            let rows = answers.len() / outputs;
            let first = number * bits::ROWS;
            let block = Block { columns, first, rows };
            match &self.bits {
                Some(bits) if rows >= self.few.bits_from() => {
                    self.add_many(bits, block, answers, &forest.start, scratch);
                }
                _ => self.add_few(block, answers, &forest.start, scratch),
            }
            for answers in answers.chunks_exact_mut(outputs) {
                for (answer, offset) in answers.iter_mut().zip(&forest.offset) {
                    *answer = forest.finish(*answer, *offset);
                }
                forest.transform.apply(answers);
            }
        }
    }

    fn add_many(
        &self,
        bits: &Bits,
        block: Block<'_>,
        answers: &mut [f64],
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
        for (row, answers) in answers.chunks_exact_mut(start.len()).enumerate() {
            for (output, answer) in answers.iter_mut().enumerate() {
                *answer = sums[output * bits::ROWS + row].into();
            }
        }
    }

    /// Bins the rows in row-major order.
    fn put_into_bins(&self, block: Block<'_>, all: &mut Vec<u16>) {
        let width = self.cuts.len();
        all.clear();
        if block.rows < BLOCK_BINS_MIN {
            for row in 0..block.rows {
                let bins = self.cuts.iter();
                all.extend(bins.map(|cuts| cuts.bin(block.values(cuts.column)[row])));
            }
            return;
        }
        all.resize(block.rows * width, 0);
        let mut bins = [0; bits::ROWS];
        // Work column by column, because all searches in a column take the same number of steps.
        for (place, cuts) in self.cuts.iter().enumerate() {
            cuts.bins(block.values(cuts.column), &mut bins[..block.rows], self.wide);
            for (bin, to) in bins.iter().zip(all[place..].iter_mut().step_by(width)) {
                *to = *bin;
            }
        }
    }

    fn add_few(&self, block: Block<'_>, answers: &mut [f64], start: &[f64], scratch: &mut Scratch) {
        let sums = N::sums(&mut scratch.sums);
        sums.clear();
        for _ in 0..block.rows {
            let start = start.iter();
            sums.extend(start.map(|start| N::exactly(*start).expect("checked during compilation")));
        }
        self.put_into_bins(block, &mut scratch.bins);
        match &self.few {
            Few::Pages(pages) => pages.add(&self.leaves, &scratch.bins, sums, &mut scratch.registers),
            Few::Masks(masks) => masks.add(&self.leaves, &scratch.bins, sums, &mut scratch.masks),
            Few::Small(walk) => walk.add(&self.leaves, &self.cuts, &scratch.bins, sums, &mut scratch.small),
            Few::Large(walk) => walk.add(&self.leaves, &self.cuts, &scratch.bins, sums, &mut scratch.large),
        }
        for (answer, sum) in answers.iter_mut().zip(&*sums) {
            *answer = (*sum).into();
        }
    }
}
