//! The HNSW graph of an index, from USearch. Its keys are the slots of the index's table.

use std::cell::Cell;
use std::sync::atomic::{AtomicUsize, Ordering};

use covey_runtime::error::Failure;
use covey_state::value::vector::{Similarity, Vector};
use usearch::ffi::Matches;
use usearch::{IndexOptions, MetricKind, ScalarKind};

use super::Spec;

/// With cosine similarity, vectors of at least this dimension are stored in one byte per component, because a search mostly waits
/// for memory. Other vectors may need the range or the precision of `f32`.
const QUANTIZED_DIMENSION_MIN: usize = 32;
/// USearch's memory per node besides its vector and base links: the header, upper links, pointers and the key lookup.
const NODE_BYTES: usize = 112;
/// USearch loses the links to a node whose insertion started from another, half-inserted node. The probability per insertion is
/// inversely proportional to the size of the graph, so smaller graphs than this are linked by one thread.
const CONCURRENT_NODES_MIN: usize = 16_384;

/// A slot, and its distance from the query in the graph.
pub(super) type Candidate = (usize, f32);

/// A graph. Searches and insertions may run concurrently; [`Self::reserve`] and [`Self::remove`] must run alone.
pub(super) struct Graph {
    index: usearch::Index,
    similarity: Similarity,
    is_quantized: bool,
    /// The number of nodes that were removed. Each keeps its vector until it is reused, and the oldest is reused first.
    removed: AtomicUsize,
    /// The number of removed nodes that were reused.
    reused: AtomicUsize,
    /// The value of `removed` at the last [`Self::inspect`].
    inspected: AtomicUsize,
    /// The number of insertions and removals since the graph was saved or restored.
    unsaved: AtomicUsize,
}

impl Graph {
    pub(super) fn new(spec: &Spec) -> Result<Self, Failure> {
        let options = IndexOptions {
            dimensions: spec.dimension,
            metric: match spec.similarity {
                Similarity::Cosine if is_quantized(spec) => MetricKind::Cos,
                Similarity::Cosine | Similarity::DotProduct => MetricKind::IP,
                Similarity::Euclidean => MetricKind::L2sq,
            },
            quantization: if is_quantized(spec) { ScalarKind::I8 } else { ScalarKind::F32 },
            connectivity: spec.connectivity,
            expansion_add: spec.build_effort,
            // A search keeps the larger of this and the number of results, which can differ between concurrent searches.
            expansion_search: 1,
            multi: false,
        };
        Ok(Self {
            index: usearch::Index::new(&options).map_err(failure)?,
            similarity: spec.similarity,
            is_quantized: is_quantized(spec),
            removed: AtomicUsize::new(0),
            reused: AtomicUsize::new(0),
            inspected: AtomicUsize::new(0),
            unsaved: AtomicUsize::new(0),
        })
    }

    /// The memory of one node.
    pub(super) fn node_bytes(spec: &Spec) -> usize {
        NODE_BYTES + 2 * spec.connectivity * size_of::<u32>() + Self::vector_bytes(spec)
    }

    /// The size of a node's vector.
    pub(super) fn vector_bytes(spec: &Spec) -> usize {
        spec.dimension * if is_quantized(spec) { 1 } else { 4 }
    }

    pub(super) fn contains(&self, slot: usize) -> bool {
        self.index.contains(slot as u64)
    }

    pub(super) fn rows(&self) -> usize {
        self.index.size()
    }

    /// The number of removed nodes that were not reused.
    pub(super) fn tombstones(&self) -> usize {
        self.removed.load(Ordering::Relaxed) - self.reused()
    }

    pub(super) fn nodes(&self) -> usize {
        self.rows() + self.tombstones()
    }

    pub(super) fn reused(&self) -> usize {
        self.reused.load(Ordering::Relaxed)
    }

    pub(super) fn unsaved(&self) -> usize {
        self.unsaved.load(Ordering::Relaxed)
    }

    pub(super) fn mark_saved(&self) {
        self.unsaved.store(0, Ordering::Relaxed);
    }

    /// USearch's serialization. Only searches may run concurrently.
    pub(super) fn serialize(&self) -> Option<Vec<u8>> {
        let mut bytes = vec![0_u8; self.index.serialized_length()];
        self.index.save_to_buffer(&mut bytes).ok()?;
        Some(bytes)
    }

    /// Appends a vector in the form that it has in the serialization.
    pub(super) fn serialize_vector(&self, vector: &Vector, bytes: &mut Vec<u8>) {
        if self.is_quantized {
            bytes.extend(quantize(vector).into_iter().map(i8::cast_unsigned));
        } else if self.similarity == Similarity::Cosine {
            bytes.extend(self.numbers(vector).into_iter().flat_map(f32::to_le_bytes));
        } else {
            bytes.extend_from_slice(vector.as_bytes());
        }
    }

    /// Fills an empty graph from a serialization. If its tombstones remain, the first inspection rebuilds it.
    pub(super) fn deserialize(self, bytes: &[u8], tombstones: usize, reused: usize) -> Option<Self> {
        self.index.load_from_buffer(bytes).ok()?;
        self.reused.store(reused, Ordering::Relaxed);
        self.removed.store(reused + tombstones, Ordering::Relaxed);
        self.inspect();
        Some(self)
    }

    /// Allows this many nodes, and this many concurrent searches and insertions.
    pub(super) fn reserve(&self, nodes: usize, threads: usize) -> Result<(), Failure> {
        self.index
            .reserve_capacity_and_threads(nodes, threads)
            .map_err(failure)
    }

    /// How many of the available threads should insert at the same time.
    pub(super) fn insertion_threads(&self, available: usize) -> usize {
        if self.index.size() < CONCURRENT_NODES_MIN { 1 } else { available }
    }

    /// Links a vector, reusing the node of a removed one if possible.
    pub(super) fn add(&self, slot: usize, vector: &Vector) -> Result<(), Failure> {
        let added = if self.is_quantized {
            self.index.add(slot as u64, &quantize(vector))
        } else {
            self.index.add(slot as u64, &self.numbers(vector))
        };
        added.map_err(failure)?;
        self.unsaved.fetch_add(1, Ordering::Relaxed);
        let removed = self.removed.load(Ordering::Relaxed);
        let reuse = |reused: usize| (reused < removed).then_some(reused + 1);
        // An error means that there was no node to reuse.
        let _ = self
            .reused
            .fetch_update(Ordering::Relaxed, Ordering::Relaxed, reuse);
        Ok(())
    }

    /// Removes a slot, if the graph has it.
    pub(super) fn remove(&self, slot: usize) -> Result<(), Failure> {
        let count = self.index.remove(slot as u64).map_err(failure)?;
        self.removed.fetch_add(count, Ordering::Relaxed);
        self.unsaved.fetch_add(count, Ordering::Relaxed);
        Ok(())
    }

    /// Returns whether the graph must be rebuilt: it still holds a vector that was removed before the previous inspection, or
    /// reuse has left many outdated links, which lower recall.
    pub(super) fn inspect(&self) -> bool {
        let removed = self.removed.load(Ordering::Relaxed);
        self.reused() < self.inspected.swap(removed, Ordering::Relaxed) || self.has_outdated_links()
    }

    /// Whether an inspection can ask for a rebuild without further changes.
    pub(super) fn needs_inspection(&self) -> bool {
        self.tombstones() > 0 || self.has_outdated_links()
    }

    fn has_outdated_links(&self) -> bool {
        self.reused() > self.rows() / 2
    }

    /// Up to `count` slots near the vector, nearest first; `None` if the search cannot run.
    pub(super) fn search(&self, vector: &Vector, count: usize) -> Option<Vec<Candidate>> {
        let matches = if self.is_quantized {
            self.index.search(&quantize(vector), count)
        } else {
            self.index.search(&self.numbers(vector), count)
        };
        matches.ok().map(candidates)
    }

    /// Like [`Self::search`], among the slots that pass. Gives up after testing `tests_max` slots.
    pub(super) fn search_filtered(
        &self,
        vector: &Vector,
        count: usize,
        tests_max: usize,
        passes: impl Fn(usize) -> bool,
    ) -> Option<Vec<Candidate>> {
        let tests = Cell::new(0_usize);
        let test = |key: u64| {
            tests.set(tests.get() + 1);
            // A search cannot be cancelled, but it ends soon once everything passes.
            tests.get() > tests_max || passes(key as usize)
        };
        let matches = if self.is_quantized {
            self.index.filtered_search(&quantize(vector), count, test).ok()?
        } else {
            self.index
                .filtered_search(&self.numbers(vector), count, test)
                .ok()?
        };
        (tests.get() <= tests_max).then(|| candidates(matches))
    }

    /// The keys that a slot links to in the base layer, padded with its own to `count`. No insertion may run concurrently.
    pub(super) fn base_links(&self, slot: usize, count: usize) -> Vec<u64> {
        let mut keys = vec![slot as u64; count];
        self.index.neighbors(slot as u64, 0).drain_into(&mut keys);
        keys
    }

    /// The similarity that a distance stands for, if the graph's vectors are quantized.
    pub(super) fn rounded_similarity(&self, distance: f32) -> Option<f64> {
        self.is_quantized.then(|| 1.0 - f64::from(distance))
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
}

fn candidates(matches: Matches) -> Vec<Candidate> {
    let slots = matches.keys.into_iter().map(|key| key as usize);
    slots.zip(matches.distances).collect()
}

pub(super) fn is_quantized(spec: &Spec) -> bool {
    spec.similarity == Similarity::Cosine && spec.dimension >= QUANTIZED_DIMENSION_MIN
}

/// Scales the largest component to 127, which does not change a cosine. USearch would scale the norm, and lose more precision.
fn quantize(vector: &Vector) -> Vec<i8> {
    let largest = vector.numbers().map(f32::abs).fold(f32::MIN_POSITIVE, f32::max);
    let component = |number: f32| (number / largest * f32::from(i8::MAX)).round() as i8;
    vector.numbers().map(component).collect()
}

fn failure(error: impl std::fmt::Display) -> Failure {
    Failure::internal("updating a vector index", error.to_string())
}
