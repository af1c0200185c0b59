//! An HNSW graph for approximate nearest neighbor search (Malkov and Yashunin, 2018).
//!
//! A search mostly waits for memory. Addresses therefore follow from node numbers, and the vectors of all unvisited neighbors are
//! prefetched before the first is compared. Each layer has one of every `connectivity` nodes of the layer below, and node 0 is in all.
//!
//! Invariant: a link points to a node of its layer that has a vector. Searches read links without locking them.

mod blocks;
mod words;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::sync::atomic::{AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use blocks::Blocks;
pub use words::{Metric, prefetch};

/// The key of a removed node, and the node of an absent key.
const NONE: u32 = u32::MAX;
/// The number of locks for changing links.
const LINK_LOCKS: usize = 256;
/// The memory per node for its key, the key lookup, the list of removed nodes and the visited sets.
const BOOKKEEPING_BYTES: usize = 24;

/// The parameters of a graph.
#[derive(Debug, Clone, Copy)]
pub struct Config {
    /// The distance function.
    pub metric: Metric,
    /// The number of components of every vector, at least 1.
    pub dimension: usize,
    /// The links per node (`M`), at least 2. The base layer has twice as many.
    pub connectivity: usize,
    /// The candidates per insertion (`efConstruction`).
    pub build_effort: usize,
}

/// A graph of vectors with small integer keys. Searches and insertions may run concurrently.
pub struct Hnsw {
    config: Config,
    vectors: Blocks<AtomicU64>,
    keys: Blocks<AtomicU32>,
    /// For each layer and node the number of links, followed by the links.
    layers: Vec<Blocks<AtomicU32>>,
    /// The number of nodes, including removed ones.
    nodes: AtomicUsize,
    allocation: Mutex<Allocation>,
    link_locks: Vec<Mutex<()>>,
    /// Empty visited sets, at most one for each search that ever ran concurrently.
    idle: Mutex<Vec<Visited>>,
}

/// How many nodes a graph has, and had.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The nodes that have a key.
    pub present: usize,
    /// All removals so far. A removed node keeps its vector until it is reused, and the oldest is reused first.
    pub removed: usize,
    /// The removed nodes that were reused.
    pub reused: usize,
}

impl Config {
    /// The memory of one node, in bytes.
    pub const fn node_bytes(&self) -> usize {
        let upper = (self.connectivity + 1).div_ceil(self.connectivity - 1);
        let links = (2 * self.connectivity + 1 + upper) * size_of::<u32>();
        self.metric.words(self.dimension) * size_of::<u64>() + links + BOOKKEEPING_BYTES
    }
}

impl Hnsw {
    /// The maximum number of keys.
    pub const KEYS_MAX: usize = NONE as usize;

    /// An empty graph that allows no keys yet.
    pub fn new(config: Config) -> Self {
        Self {
            config,
            vectors: Blocks::new(config.metric.words(config.dimension)),
            keys: Blocks::new(1),
            layers: vec![Blocks::new(1 + 2 * config.connectivity)],
            nodes: AtomicUsize::new(0),
            allocation: Mutex::default(),
            link_locks: (0..LINK_LOCKS).map(|_| Mutex::new(())).collect(),
            idle: Mutex::default(),
        }
    }

    /// Allows the keys below `keys`, which is at most [`Self::KEYS_MAX`].
    pub fn reserve(&mut self, keys: usize) {
        self.vectors.reserve(keys);
        self.keys.reserve(keys);
        let (mut layer, mut rows) = (0, keys);
        while layer == 0 || rows > 1 {
            if layer == self.layers.len() {
                self.layers.push(Blocks::new(1 + self.config.connectivity));
            }
            self.layers[layer].reserve(rows);
            (layer, rows) = (layer + 1, rows.div_ceil(self.config.connectivity));
        }
        let mut allocation = lock(&self.allocation);
        let keys = keys.max(allocation.node_of_key.len());
        allocation.node_of_key.resize(keys, NONE);
    }

    /// The current counts.
    pub fn counts(&self) -> Counts {
        lock(&self.allocation).counts
    }

    /// Inserts a vector of the graph's dimension. Returns `false` if the key is present or not reserved.
    #[must_use]
    pub fn insert(&self, key: usize, numbers: &[f32]) -> bool {
        let query = self.config.metric.pack(numbers);
        let Some((node, is_first)) = self.allocate(key, &query) else {
            return false;
        };
        if is_first {
            return true;
        }
        let (level, mut entry, mut chosen) = (self.level(node), 0, Vec::new());
        let mut visited = self.visited();
        for layer in (0..self.layers.len()).rev() {
            let effort = if layer <= level {
                self.config.build_effort
            } else {
                1
            };
            // Old links may lead to a reused node.
            let found = self.walk(&query, (layer, entry, effort), &mut visited, &|other| {
                other != node
            });
            entry = found.first().map_or(entry, |nearest| nearest.node());
            if layer <= level {
                chosen.push((layer, self.diverse(&found, self.links(layer, node).len() - 1)));
            }
        }
        lock(&self.idle).push(visited);
        // The node needs links in all its layers before a search can reach it in any.
        for (layer, neighbors) in &chosen {
            let _guard = lock(&self.link_locks[node as usize % LINK_LOCKS]);
            store_links(self.links(*layer, node), neighbors);
        }
        for (layer, neighbors) in chosen.iter().rev() {
            for neighbor in neighbors {
                self.link(*layer, *neighbor, node);
            }
        }
        true
    }

    /// Removes a key, if it is present. Searches still pass through its node.
    pub fn remove(&mut self, key: usize) {
        let mut allocation = lock(&self.allocation);
        let node = allocation
            .node_of_key
            .get_mut(key)
            .map_or(NONE, |node| std::mem::replace(node, NONE));
        if node != NONE {
            self.keys.row(node as usize)[0].store(NONE, Ordering::Relaxed);
            allocation.free.push_back(node);
            allocation.counts.present -= 1;
            allocation.counts.removed += 1;
        }
    }

    /// Up to `count` keys that pass, nearest first. `count` is also the search's effort (`efSearch`).
    pub fn search(&self, numbers: &[f32], count: usize, passes: &dyn Fn(usize) -> bool) -> Vec<usize> {
        if self.nodes.load(Ordering::Acquire) == 0 {
            return Vec::new();
        }
        let (query, mut visited, mut entry) = (self.config.metric.pack(numbers), self.visited(), 0);
        for layer in (1..self.layers.len()).rev() {
            let found = self.walk(&query, (layer, entry, 1), &mut visited, &|_| true);
            entry = found.first().map_or(entry, |nearest| nearest.node());
        }
        let key = |node: u32| self.keys.row(node as usize)[0].load(Ordering::Relaxed);
        let accepts = |node: u32| match key(node) {
            NONE => false,
            key => passes(key as usize),
        };
        let found = self.walk(&query, (0, entry, count), &mut visited, &accepts);
        lock(&self.idle).push(visited);
        found.iter().map(|found| key(found.node()) as usize).collect()
    }

    /// Stores a vector in a removed or new node. Returns the node, and whether it is the only one.
    fn allocate(&self, key: usize, vector: &[u64]) -> Option<(u32, bool)> {
        let mut allocation = lock(&self.allocation);
        if allocation.node_of_key.get(key) != Some(&NONE) {
            return None;
        }
        let (nodes, reused) = (self.nodes.load(Ordering::Relaxed), allocation.free.pop_front());
        let node = reused.unwrap_or(nodes as u32);
        for (stored, word) in self.vectors.row(node as usize).iter().zip(vector) {
            stored.store(*word, Ordering::Relaxed);
        }
        self.keys.row(node as usize)[0].store(key as u32, Ordering::Relaxed);
        allocation.node_of_key[key] = node;
        allocation.counts.present += 1;
        allocation.counts.reused += usize::from(reused.is_some());
        let nodes = nodes + usize::from(reused.is_none());
        self.nodes.store(nodes, Ordering::Release);
        Some((node, nodes == 1))
    }

    /// The highest layer of a node. A hash picks the promoted node of each run, so that periodic data does not bias the layers.
    fn level(&self, node: u32) -> usize {
        let (run, mut index, mut level) = (self.config.connectivity as u64, u64::from(node), 0);
        let promoted = |number: u64| ((number.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 32) * run) >> 32;
        while level + 1 < self.layers.len() && index % run == promoted(index / run) {
            (index, level) = (index / run, level + 1);
        }
        level
    }

    #[inline]
    fn links(&self, layer: usize, node: u32) -> &[AtomicU32] {
        let index = (0..layer).fold(node as usize, |index, _| index / self.config.connectivity);
        self.layers[layer].row(index)
    }

    #[inline]
    fn candidate(&self, query: &[u64], node: u32) -> Candidate {
        let distance = self
            .config
            .metric
            .distance(query, self.vectors.row(node as usize));
        Candidate(u64::from(distance) << 32 | u64::from(node))
    }

    fn vector(&self, node: u32) -> Vec<u64> {
        let words = self.vectors.row(node as usize);
        words.iter().map(|word| word.load(Ordering::Relaxed)).collect()
    }

    fn visited(&self) -> Visited {
        lock(&self.idle).pop().unwrap_or_default()
    }

    /// The nearest `effort` accepted nodes that a best-first search of one layer finds, nearest first.
    fn walk(
        &self,
        query: &[u64],
        (layer, entry, effort): (usize, u32, usize),
        visited: &mut Visited,
        accepts: &dyn Fn(u32) -> bool,
    ) -> Vec<Candidate> {
        let mut nearest: BinaryHeap<Candidate> = BinaryHeap::with_capacity(effort);
        let mut frontier: BinaryHeap<Reverse<Candidate>> = BinaryHeap::with_capacity(2 * effort);
        // The distance of the farthest result, once there are enough. Ties end the search, however many vectors are equal.
        let (mut bound, mut compared) = (u64::MAX, 0);
        visited.insert(entry);
        loop {
            for node in &visited.nodes[compared..] {
                let candidate = self.candidate(query, *node);
                if candidate.distance() >= bound {
                    continue;
                }
                frontier.push(Reverse(candidate));
                if !accepts(*node) {
                    continue;
                }
                if nearest.len() < effort {
                    nearest.push(candidate);
                } else if let Some(mut farthest) = nearest.peek_mut() {
                    *farthest = candidate;
                }
                if nearest.len() == effort {
                    bound = nearest.peek().map_or(0, |farthest| farthest.distance());
                }
            }
            compared = visited.nodes.len();
            let Some(Reverse(next)) = frontier.pop().filter(|next| next.0.distance() <= bound) else {
                break;
            };
            if let Some(Reverse(after)) = frontier.peek() {
                prefetch(self.links(layer, after.node()));
            }
            for neighbor in load_links(self.links(layer, next.node())) {
                if visited.insert(neighbor) {
                    prefetch(self.vectors.row(neighbor as usize));
                }
            }
        }
        visited.clear();
        let mut found = nearest.into_vec();
        found.sort_unstable();
        found
    }

    /// Selects up to `limit` of the sorted candidates, skipping those that are nearer to a selected one than to the query.
    fn diverse(&self, candidates: &[Candidate], limit: usize) -> Vec<u32> {
        let mut selected: Vec<(u32, Vec<u64>)> = Vec::with_capacity(limit);
        for candidate in candidates {
            if selected.len() == limit {
                break;
            }
            let node = candidate.node();
            if selected
                .iter()
                .all(|(_, vector)| self.candidate(vector, node) >= *candidate)
            {
                selected.push((node, self.vector(node)));
            }
        }
        selected.into_iter().map(|(node, _)| node).collect()
    }

    /// Adds a link, and prunes the node's links if they are too many.
    fn link(&self, layer: usize, from: u32, to: u32) {
        let _guard = lock(&self.link_locks[from as usize % LINK_LOCKS]);
        let links = self.links(layer, from);
        let mut neighbors: Vec<u32> = load_links(links).collect();
        if neighbors.contains(&to) {
            return;
        }
        neighbors.push(to);
        if neighbors.len() == links.len() {
            for node in &neighbors {
                prefetch(self.vectors.row(*node as usize));
            }
            let query = self.vector(from);
            let mut candidates: Vec<Candidate> = neighbors
                .iter()
                .map(|node| self.candidate(&query, *node))
                .collect();
            candidates.sort_unstable();
            neighbors = self.diverse(&candidates, links.len() - 1);
        }
        store_links(links, &neighbors);
    }
}

#[derive(Default)]
struct Allocation {
    node_of_key: Vec<u32>,
    /// The removed nodes, oldest first.
    free: VecDeque<u32>,
    counts: Counts,
}

/// A distance in the upper half and a node in the lower half.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate(u64);

impl Candidate {
    const fn node(self) -> u32 {
        self.0 as u32
    }

    const fn distance(self) -> u64 {
        self.0 >> 32
    }
}

/// The nodes that a walk has reached.
#[derive(Default)]
struct Visited {
    bits: Vec<u64>,
    /// In the order of insertion.
    nodes: Vec<u32>,
}

impl Visited {
    /// The capacity of `nodes` that is kept between walks.
    const KEPT_MAX: usize = 1 << 14;

    /// Returns whether the node is new.
    #[inline]
    fn insert(&mut self, node: u32) -> bool {
        let (word, bit) = (node as usize / 64, 1_u64 << (node % 64));
        if word >= self.bits.len() {
            self.bits.resize(word + 1, 0);
        }
        let is_new = self.bits[word] & bit == 0;
        if is_new {
            self.bits[word] |= bit;
            self.nodes.push(node);
        }
        is_new
    }

    fn clear(&mut self) {
        for node in self.nodes.drain(..) {
            self.bits[node as usize / 64] = 0;
        }
        self.nodes.shrink_to(Self::KEPT_MAX);
    }
}

#[inline]
fn load_links(links: &[AtomicU32]) -> impl Iterator<Item = u32> {
    let count = links[0].load(Ordering::Acquire) as usize;
    links[1..=count].iter().map(|link| link.load(Ordering::Acquire))
}

fn store_links(links: &[AtomicU32], neighbors: &[u32]) {
    for (link, neighbor) in links[1..].iter().zip(neighbors) {
        link.store(*neighbor, Ordering::Release);
    }
    links[0].store(neighbors.len() as u32, Ordering::Release);
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests;
