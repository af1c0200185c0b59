//! The HNSW graph of an index. Its keys are the slots of the index's table.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use covey_ml::hnsw::{Config, Hnsw, Metric};
use covey_runtime::error::Failure;
use covey_state::value::vector::{Similarity, Vector};

use super::Spec;

/// Unit vectors of at least this dimension are stored in 16 bits, which halves the cache misses of a search. Other vectors may
/// need the range or the precision of `f32`.
const FIXED_POINT_DIMENSION_MIN: usize = 32;

/// A graph. Searches and insertions may run concurrently; [`Self::reserve`] and [`Self::remove`] wait for them.
pub(super) struct Graph {
    hnsw: RwLock<Hnsw>,
    similarity: Similarity,
    /// The number of removed nodes at the last [`Self::inspect`].
    inspected: AtomicUsize,
}

impl Graph {
    pub(super) fn new(spec: &Spec) -> Self {
        Self {
            hnsw: RwLock::new(Hnsw::new(config(spec))),
            similarity: spec.similarity,
            inspected: AtomicUsize::new(0),
        }
    }

    /// The memory of one node.
    pub(super) fn node_bytes(spec: &Spec) -> usize {
        config(spec).node_bytes()
    }

    /// Allows this many slots.
    pub(super) fn reserve(&self, slots: usize) -> Result<(), Failure> {
        if slots > Hnsw::KEYS_MAX {
            return Err(failure(format!("{slots} rows, the limit is {}", Hnsw::KEYS_MAX)));
        }
        self.write().reserve(slots);
        Ok(())
    }

    /// Links a vector, reusing the node of a removed one if possible.
    pub(super) fn add(&self, slot: usize, vector: &Vector) -> Result<(), Failure> {
        match self.read().insert(slot, &self.numbers(vector)) {
            true => Ok(()),
            false => Err(failure(format!("slot {slot} is already linked, or not reserved"))),
        }
    }

    /// Removes a slot, if the graph has it.
    pub(super) fn remove(&self, slot: usize) {
        self.write().remove(slot);
    }

    /// Returns whether the graph must be rebuilt: it still holds a vector that was removed before the previous inspection, or
    /// reuse has left many outdated links, which lower recall.
    pub(super) fn inspect(&self) -> bool {
        let counts = self.read().counts();
        counts.reused < self.inspected.swap(counts.removed, Ordering::Relaxed)
            || counts.reused > counts.present / 2
    }

    /// Up to `count` slots near the vector, nearest first.
    pub(super) fn search(&self, vector: &Vector, count: usize) -> Vec<usize> {
        self.read().search(&self.numbers(vector), count, &|_| true)
    }

    /// Like [`Self::search`], among the slots that pass. Gives up after testing `tests_max` slots.
    pub(super) fn search_filtered(
        &self,
        vector: &Vector,
        (count, tests_max): (usize, usize),
        passes: impl Fn(usize) -> bool,
    ) -> Option<Vec<usize>> {
        let tests = Cell::new(0_usize);
        let test = |slot: usize| {
            tests.set(tests.get() + 1);
            // A search ends soon once everything passes.
            tests.get() > tests_max || passes(slot)
        };
        let slots = self.read().search(&self.numbers(vector), count, &test);
        (tests.get() <= tests_max).then_some(slots)
    }

    /// The vector as the graph compares it. Cosine similarity is the dot product of unit vectors.
    fn numbers(&self, vector: &Vector) -> Vec<f32> {
        if self.similarity != Similarity::Cosine {
            return vector.numbers().collect();
        }
        let norm = Similarity::DotProduct.compute(vector, vector).sqrt();
        let scale = if norm > 0.0 { norm.recip() } else { 0.0 };
        vector
            .numbers()
            .map(|number| (f64::from(number) * scale) as f32)
            .collect()
    }

    fn read(&self) -> RwLockReadGuard<'_, Hnsw> {
        self.hnsw.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Hnsw> {
        self.hnsw.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn config(spec: &Spec) -> Config {
    Config {
        metric: match spec.similarity {
            Similarity::Cosine if spec.dimension >= FIXED_POINT_DIMENSION_MIN => Metric::UnitDotProduct,
            Similarity::Cosine | Similarity::DotProduct => Metric::DotProduct,
            Similarity::Euclidean => Metric::Euclidean,
        },
        dimension: spec.dimension,
        connectivity: spec.connectivity,
        build_effort: spec.build_effort,
    }
}

fn failure(reason: String) -> Failure {
    Failure::internal("updating a vector index", reason)
}
