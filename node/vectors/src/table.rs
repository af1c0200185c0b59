//! The rows of an index: exact vectors and filter columns in numbered slots, and the graph over them.
//!
//! Invariant: a slot is in the graph only with its current vector, and every other occupied slot is in `unlinked`.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use covey_runtime::error::Failure;
use covey_runtime::memory::Budget;
use covey_state::entity::{EntityKey, KeyPart};
use covey_state::topology::split::Cut;
use covey_state::value::Content;
use covey_state::value::vector::Vector;
use covey_state::{GroupId, Row, Timestamp, Value};

use super::Spec;
use super::graph::{Graph, is_quantized};
use super::link_cache::LinkCache;
use super::selection::Selections;
use covey_features::nearest::filter::Source;

const CACHE_LINE_BYTES: usize = 64;
/// The memory per slot for the entity lookup, the free and unlinked slots, and cached selections.
const BOOKKEEPING_BYTES: usize = 112;
/// The memory of an index with any rows besides its slots: the row feed, batches and search buffers.
const BASE_BYTES: usize = 4 << 20;
/// With longer vectors, a search spends its time on distances, which USearch computes faster than a batched walk.
const LINK_CACHE_DIMENSION_MAX: usize = 128;

/// The current row of an entity; `None` if it was deleted.
pub(super) type Update = (GroupId, EntityKey, Option<Row>);

/// A slot and its vector.
pub(super) type Link = (usize, Vector);

/// An occupied slot.
pub(super) struct Entry {
    pub(super) vector: Vector,
    pub(super) group: GroupId,
    pub(super) event_time: Timestamp,
    /// The table's version when the row was last written.
    version: u64,
}

/// A graph that is built alongside the searched one, to replace it.
struct Successor {
    graph: Arc<Graph>,
    unlinked: BTreeSet<usize>,
}

/// The graph that rows are linked into.
#[derive(Debug, Clone, Copy)]
pub(super) enum Generation {
    Current,
    Successor,
}

pub(super) struct Table {
    spec: Spec,
    /// The maximum number of concurrent searches and insertions.
    threads: usize,
    slots: HashMap<EntityKey, usize>,
    entries: Vec<Option<Entry>>,
    /// One column per source of the spec.
    columns: Vec<Vec<Value>>,
    /// The event time of each column, for the slots with a value that expires before their vector.
    kept_times: BTreeMap<usize, Box<[Timestamp]>>,
    free: Vec<usize>,
    capacity: usize,
    /// The memory that the keys and column values own.
    value_bytes: usize,
    unlinked: BTreeSet<usize>,
    /// `None` until there are rows.
    graph: Option<Arc<Graph>>,
    /// Has an entry for each slot up to `capacity`.
    link_cache: Option<LinkCache>,
    successor: Option<Successor>,
    /// The groups whose rows are complete, apart from the changes in the feed.
    loaded: BTreeSet<GroupId>,
    group_rows: BTreeMap<GroupId, usize>,
    selections: Selections,
}

impl Table {
    pub(super) fn new(spec: Spec, threads: usize) -> Self {
        Self {
            columns: vec![Vec::new(); spec.sources.len()],
            spec,
            threads,
            slots: HashMap::new(),
            entries: Vec::new(),
            kept_times: BTreeMap::new(),
            free: Vec::new(),
            capacity: 0,
            value_bytes: 0,
            unlinked: BTreeSet::new(),
            graph: None,
            link_cache: None,
            successor: None,
            loaded: BTreeSet::new(),
            group_rows: BTreeMap::new(),
            selections: Selections::default(),
        }
    }

    /// Empties the table and returns its contents.
    pub(super) fn take(&mut self) -> Self {
        let empty = Self::new(self.spec.clone(), self.threads);
        std::mem::replace(self, empty)
    }

    pub(super) const fn spec(&self) -> &Spec {
        &self.spec
    }

    pub(super) fn rows(&self) -> usize {
        self.slots.len()
    }

    /// All slots; `None` for a free one.
    pub(super) fn entries(&self) -> &[Option<Entry>] {
        &self.entries
    }

    /// Loads the keys and vectors of these slots into the CPU cache, so that the cache misses overlap.
    pub(super) fn preload(&self, slots: &[usize]) {
        if let Some(keys) = self.columns.first() {
            std::hint::black_box(slots.iter().filter(|slot| keys[**slot].is_null()).count());
        }
        self.preload_vectors(slots);
    }

    /// Like [`Self::preload`], without the keys.
    pub(super) fn preload_vectors(&self, slots: &[usize]) {
        std::hint::black_box(slots.iter().filter(|slot| self.entries[**slot].is_some()).count());
        let entries = slots.iter().filter_map(|slot| self.entries[*slot].as_ref());
        let lines = entries.flat_map(|entry| entry.vector.as_bytes().iter().step_by(CACHE_LINE_BYTES));
        std::hint::black_box(lines.fold(0_u8, |all, byte| all | byte));
    }

    pub(super) fn slot_of(&self, entity: &EntityKey) -> Option<usize> {
        self.slots.get(entity).copied()
    }

    /// The entity in an occupied slot.
    pub(super) fn entity(&self, slot: usize) -> EntityKey {
        let columns = self.spec.sources.iter().zip(&self.columns);
        let keys = columns.take_while(|(source, _)| matches!(source, Source::Key(_)));
        let mut parts = Vec::with_capacity(keys.clone().count());
        parts.extend(keys.filter_map(|(_, column)| column[slot].key_part()));
        EntityKey(parts)
    }

    /// The values of a filter input by slot, if the table holds them.
    pub(super) fn column(&self, source: Source) -> Option<&[Value]> {
        let position = self.spec.sources.iter().position(|held| *held == source)?;
        Some(&self.columns[position])
    }

    /// Whether a value of any row expires before its vector.
    pub(super) fn has_kept_values(&self) -> bool {
        !self.kept_times.is_empty()
    }

    /// A reader of a slot's values and their event times; `None` if none expires before the vector.
    pub(super) fn kept_values(&self, slot: usize) -> Option<impl Fn(Source) -> (Value, Timestamp)> {
        let times = self.kept_times.get(&slot)?;
        Some(move |source| {
            let position = self.spec.sources.iter().position(|held| *held == source);
            position.map_or((Value::Null, Timestamp::MIN), |it| {
                (self.columns[it][slot].clone(), times[it])
            })
        })
    }

    pub(super) const fn unlinked(&self) -> &BTreeSet<usize> {
        &self.unlinked
    }

    pub(super) const fn graph(&self) -> Option<&Arc<Graph>> {
        self.graph.as_ref()
    }

    /// The graph and its link cache, if its nodes are exactly the table's rows. No insertion runs then.
    pub(super) fn cached_graph(&self) -> Option<(&Graph, &LinkCache)> {
        let graph = self
            .graph
            .as_deref()
            .filter(|graph| self.unlinked.is_empty() && graph.tombstones() == 0);
        graph.zip(self.link_cache.as_ref())
    }

    /// A new link cache, if the table needs one and it fits.
    pub(super) fn missing_link_cache(&self, budget: &Budget) -> Option<LinkCache> {
        let is_useful =
            self.rows() > 0 && self.spec.dimension <= LINK_CACHE_DIMENSION_MAX && !is_quantized(&self.spec);
        if !is_useful || self.link_cache.is_some() {
            return None;
        }
        LinkCache::new(budget, self.capacity, self.spec.connectivity)
    }

    pub(super) fn set_link_cache(&mut self, cache: LinkCache) {
        self.link_cache = Some(cache);
    }

    pub(super) const fn has_link_cache(&self) -> bool {
        self.link_cache.is_some()
    }

    pub(super) fn drop_link_cache(&mut self) {
        self.link_cache = None;
    }

    pub(super) const fn selections(&self) -> &Selections {
        &self.selections
    }

    pub(super) fn is_loaded(&self, group: GroupId) -> bool {
        self.loaded.contains(&group)
    }

    /// Whether all rows belong to these groups.
    pub(super) fn is_within(&self, groups: &[GroupId]) -> bool {
        self.group_rows
            .iter()
            .all(|(group, rows)| *rows == 0 || groups.contains(group))
    }

    /// Marks a group as incomplete, and returns the version to pass to [`Self::unwritten_since`].
    pub(super) fn begin_load(&mut self, group: GroupId) -> u64 {
        self.loaded.remove(&group);
        self.selections.version()
    }

    pub(super) fn finish_load(&mut self, group: GroupId) {
        self.loaded.insert(group);
    }

    /// Gives the rows that a cut has moved to the child. They keep their links. `is_listed` is whether the feed has all the child's
    /// changes; otherwise the child must be loaded.
    pub(super) fn split(&mut self, cut: Cut, is_listed: bool) {
        let is_new = self.group_rows.get(&cut.child).is_none_or(|rows| *rows == 0);
        if is_listed && is_new && self.is_loaded(cut.parent) {
            self.loaded.insert(cut.child);
        } else {
            self.loaded.remove(&cut.child);
        }
        let mut moved: usize = 0;
        for (entity, slot) in &self.slots {
            if let Some(entry) = &mut self.entries[*slot]
                && entry.group == cut.parent
                && cut.shard.owns(entity)
            {
                entry.group = cut.child;
                moved += 1;
            }
        }
        *self.group_rows.entry(cut.parent).or_default() -= moved;
        *self.group_rows.entry(cut.child).or_default() += moved;
    }

    /// The slots of a group that were not written after a version.
    pub(super) fn unwritten_since(&self, group: GroupId, version: u64) -> Vec<usize> {
        let is_old = |entry: &Entry| entry.group == group && entry.version <= version;
        (0..self.entries.len())
            .filter(|slot| self.entries[*slot].as_ref().is_some_and(is_old))
            .collect()
    }

    /// An upper bound on the memory after [`Self::apply`].
    pub(super) fn bytes_with(&self, updates: &[Update]) -> u64 {
        let times_bytes = BOOKKEEPING_BYTES + self.columns.len() * size_of::<Timestamp>();
        let mut slots = self.rows();
        let mut value_bytes = self.value_bytes + self.kept_times.len() * times_bytes;
        for (_, entity, row) in updates {
            if let Some(row) = row {
                slots += usize::from(!self.slots.contains_key(entity));
                let values = self
                    .spec
                    .sources
                    .iter()
                    .map(|source| owned_bytes(&source.value(entity, row)));
                value_bytes += key_bytes(entity) + values.sum::<usize>();
                value_bytes += row.sparse().map_or(0, |_| times_bytes);
            }
        }
        // Vectors and graph nodes are allocated on use, and graph nodes outlive their rows.
        let used = slots.max(self.entries.len());
        let graphs = 1 + usize::from(self.is_rebuilding());
        let used_bytes = self.spec.dimension * size_of::<f32>() + graphs * Graph::node_bytes(&self.spec);
        let slot_bytes =
            size_of::<Option<Entry>>() + self.columns.len() * size_of::<Value>() + BOOKKEEPING_BYTES;
        let base_bytes = if used == 0 { 0 } else { BASE_BYTES };
        // A restored graph may have more nodes than the table has slots.
        let nodes = self.graph.as_ref().map_or(0, |graph| graph.nodes());
        let surplus_bytes = nodes.saturating_sub(used) * Graph::node_bytes(&self.spec);
        (base_bytes + value_bytes + surplus_bytes + used * used_bytes + self.capacity_for(slots) * slot_bytes)
            as u64
    }

    /// Writes and deletes rows. After an error the table must be discarded.
    pub(super) fn apply(&mut self, updates: Vec<Update>) -> Result<(), Failure> {
        for (group, entity, row) in updates {
            // Entities move only to groups with larger numbers, so this update is from a former owner.
            let entry = self.slot_of(&entity).and_then(|slot| self.entries[slot].as_ref());
            if entry.is_some_and(|entry| entry.group > group) {
                continue;
            }
            let stored = row
                .as_ref()
                .and_then(|row| Some((row, row.values.get(self.spec.column)?)));
            match stored {
                Some((row, Value::Vector(vector))) => self.put(group, entity, row, vector)?,
                _ => self.delete(&entity)?,
            }
        }
        Ok(())
    }

    /// A graph and up to `limit` rows that it lacks; `None` if there is no such graph.
    pub(super) fn to_link(&self, generation: Generation, limit: usize) -> Option<(Arc<Graph>, Vec<Link>)> {
        let (graph, unlinked) = match generation {
            Generation::Current => (self.graph.as_ref()?, &self.unlinked),
            Generation::Successor => self
                .successor
                .as_ref()
                .map(|next| (&next.graph, &next.unlinked))?,
        };
        let row = |slot: &usize| Some((*slot, self.entries[*slot].as_ref()?.vector.clone()));
        Some((
            Arc::clone(graph),
            unlinked.iter().take(limit).filter_map(row).collect(),
        ))
    }

    /// Records that a graph has these slots.
    pub(super) fn mark_linked(&mut self, generation: Generation, slots: &[usize]) {
        if let (Generation::Current, Some(cache)) = (generation, &mut self.link_cache) {
            cache.invalidate();
        }
        let unlinked = match (generation, &mut self.successor) {
            (Generation::Current, _) => &mut self.unlinked,
            (Generation::Successor, Some(successor)) => &mut successor.unlinked,
            (Generation::Successor, None) => return,
        };
        for slot in slots {
            unlinked.remove(slot);
        }
    }

    pub(super) const fn is_rebuilding(&self) -> bool {
        self.successor.is_some()
    }

    /// Starts a successor if [`Graph::inspect`] asks for one. USearch cannot overwrite a removed vector in any other way that
    /// preserves recall.
    pub(super) fn inspect(&mut self) -> Result<(), Failure> {
        if self.is_rebuilding() || !self.graph.as_ref().is_some_and(|graph| graph.inspect()) {
            return Ok(());
        }
        let graph = Arc::new(Graph::new(&self.spec)?);
        graph.reserve(self.capacity, self.threads)?;
        let unlinked = self.slots.values().copied().collect();
        self.successor = Some(Successor { graph, unlinked });
        Ok(())
    }

    /// Whether there is a successor that has caught up with the graph.
    pub(super) fn is_successor_ready(&self) -> bool {
        self.successor
            .as_ref()
            .is_some_and(|successor| successor.unlinked.len() <= self.unlinked.len())
    }

    /// Replaces the graph with its successor, however incomplete, and returns the old graph.
    pub(super) fn promote_successor(&mut self) -> Option<Arc<Graph>> {
        let Successor { graph, unlinked } = self.successor.take()?;
        // The next inspection must find the vectors that were removed during the build.
        graph.inspect();
        self.unlinked = unlinked;
        self.link_cache = None;
        self.graph.replace(graph)
    }

    /// Replaces the graph with one that was decoded for the current rows, and returns the old graph.
    pub(super) fn adopt(&mut self, graph: Graph) -> Result<Option<Arc<Graph>>, Failure> {
        graph.reserve(self.capacity, self.threads)?;
        let slots = self.slots.values().copied();
        self.unlinked = slots.filter(|slot| !graph.contains(*slot)).collect();
        self.link_cache = None;
        Ok(self.graph.replace(Arc::new(graph)))
    }

    fn put(&mut self, group: GroupId, entity: EntityKey, row: &Row, vector: &Vector) -> Result<(), Failure> {
        let known = self.slot_of(&entity);
        let slot = match known {
            Some(slot) => slot,
            None => self.allocate()?,
        };
        for (source, column) in self.spec.sources.iter().zip(&mut self.columns) {
            let value = source.value(&entity, row);
            self.value_bytes = self.value_bytes + owned_bytes(&value) - owned_bytes(&column[slot]);
            column[slot] = value;
        }
        let event_time = row.time_of(self.spec.column);
        let times = self.spec.sources.iter().map(|source| source.time(row));
        if times.clone().any(|time| time < event_time) {
            self.kept_times.insert(slot, times.collect());
        } else {
            self.kept_times.remove(&slot);
        };
        if known.is_none() {
            self.value_bytes += key_bytes(&entity);
            self.slots.insert(entity, slot);
        }
        *self.group_rows.entry(group).or_default() += 1;
        let previous = self.entries[slot].replace(Entry {
            vector: vector.clone(),
            group,
            event_time,
            version: self.selections.record_change(slot),
        });
        if let Some(previous) = &previous {
            *self.group_rows.entry(previous.group).or_default() -= 1;
        }
        // A row whose other columns change keeps its links.
        if previous.is_none_or(|previous| previous.vector != *vector) {
            self.for_each_graph(|graph, unlinked| {
                if unlinked.insert(slot) && known.is_some() {
                    graph.remove(slot)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    fn delete(&mut self, entity: &EntityKey) -> Result<(), Failure> {
        let Some(slot) = self.slots.remove(entity) else {
            return Ok(());
        };
        self.value_bytes -= key_bytes(entity);
        for column in &mut self.columns {
            self.value_bytes -= owned_bytes(&std::mem::replace(&mut column[slot], Value::Null));
        }
        if let Some(entry) = self.entries[slot].take() {
            *self.group_rows.entry(entry.group).or_default() -= 1;
        }
        self.kept_times.remove(&slot);
        self.free.push(slot);
        self.selections.record_change(slot);
        self.for_each_graph(
            |graph, unlinked| if unlinked.remove(&slot) { Ok(()) } else { graph.remove(slot) },
        )
    }

    /// Changes the graph and its successor, each with the slots that it lacks.
    fn for_each_graph(
        &mut self,
        change: impl Fn(&Graph, &mut BTreeSet<usize>) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        if let Some(graph) = self.graph.as_deref() {
            change(graph, &mut self.unlinked)?;
        }
        match &mut self.successor {
            Some(successor) => change(successor.graph.as_ref(), &mut successor.unlinked),
            None => Ok(()),
        }
    }

    /// A free slot.
    fn allocate(&mut self) -> Result<usize, Failure> {
        if let Some(slot) = self.free.pop() {
            return Ok(slot);
        }
        let slot = self.entries.len();
        if slot == self.capacity {
            self.grow(self.capacity_for(slot + 1))?;
        }
        self.entries.push(None);
        for column in &mut self.columns {
            column.push(Value::Null);
        }
        Ok(slot)
    }

    /// The capacity once this many slots are in use. It grows by a quarter, because unused slots count against the budget.
    fn capacity_for(&self, slots: usize) -> usize {
        let mut capacity = self.capacity;
        while capacity < slots {
            capacity += (capacity / 4).max(256);
        }
        capacity
    }

    fn grow(&mut self, capacity: usize) -> Result<(), Failure> {
        if self.graph.is_none() {
            self.graph = Some(Arc::new(Graph::new(&self.spec)?));
        }
        let threads = self.threads;
        self.for_each_graph(|graph, _| graph.reserve(capacity, threads))?;
        let additional = capacity - self.entries.len();
        self.entries.reserve_exact(additional);
        for column in &mut self.columns {
            column.reserve_exact(additional);
        }
        self.capacity = capacity;
        self.link_cache = None;
        Ok(())
    }
}

/// The heap memory of a value.
fn owned_bytes(value: &Value) -> usize {
    match value.content() {
        Content::Null | Content::Bits(_) => 0,
        Content::Text(text) => text.len().next_multiple_of(16),
        Content::Bytes(bytes) => bytes.len().next_multiple_of(16),
    }
}

/// The heap memory of a key.
fn key_bytes(entity: &EntityKey) -> usize {
    let text_bytes = |part: &KeyPart| match part {
        KeyPart::Int64(_) => 0,
        KeyPart::String(text) => text.len().next_multiple_of(16),
    };
    size_of_val(entity.0.as_slice()) + entity.0.iter().map(text_bytes).sum::<usize>()
}
