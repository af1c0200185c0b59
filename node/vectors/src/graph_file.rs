//! The stored form of a graph: its links, without vectors or entity keys. A node is identified by the *fingerprint* of its vector.
//!
//! Decoding gives each node to a row with that vector. A node without such a row becomes a *tombstone*: a removed node, which
//! searches pass through but never return. It borrows the vector of a neighbor.
//!
//! A file has a [`Header`], USearch's serialization without the vectors and with fingerprints as keys, and the SHA-256 of both.
//!
//! Invariant: a decoded graph holds only the table's vectors, whatever the age and origin of the file.

use std::collections::{BTreeSet, HashMap};

use covey_state::Digest;
use covey_state::value::vector::Vector;

use super::Spec;
use super::graph::Graph;
use super::table::Table;

/// Files of another format or USearch version are ignored.
const FORMAT: u32 = 1;
pub(super) const HEADER_BYTES: usize = 5 * size_of::<u64>();
const CHECKSUM_BYTES: usize = 32;

/// USearch writes the number and size of the vectors, the vectors, its metadata, the level of each node, and the nodes.
const SHAPE_BYTES: usize = 8;
const METADATA_BYTES: usize = 64 + 40;
const LEVEL_BYTES: usize = 2;
/// A node has a key and a level, and for each level a count and a fixed number of links.
const KEY_BYTES: usize = 8;
const LINK_BYTES: usize = 4;
/// USearch's key of a removed node.
const TOMBSTONE: u64 = u64::MAX;
/// How far a tombstone looks for a vector to borrow, in links.
const BORROW_DISTANCE_MAX: usize = 8;

/// The start of a file, after a hash of the format and the file's name.
#[derive(Debug, Clone, Copy)]
pub(super) struct Header {
    pub(super) file_bytes: usize,
    /// The number of nodes, including tombstones.
    pub(super) nodes: usize,
    pub(super) rows: usize,
    /// The number of times that a tombstone was reused.
    reused: usize,
}

impl Header {
    /// `None` unless the bytes begin a file for this spec.
    pub(super) fn parse(spec: &Spec, file: &[u8]) -> Option<Self> {
        let field = |number: usize| usize::try_from(u64_at(file, number * size_of::<u64>())?).ok();
        let header = Self {
            file_bytes: field(1)?,
            nodes: field(2)?,
            rows: field(3)?,
            reused: field(4)?,
        };
        (u64_at(file, 0)? == tag(spec)).then_some(header)
    }

    /// Whether the graph is usable with this many rows. More tombstones would slow searches and lower their recall.
    pub(super) const fn suits(self, rows: usize) -> bool {
        rows >= self.nodes - self.nodes / 4
    }
}

/// The name of an index's file, which includes everything that its links depend on.
pub(super) fn name(spec: &Spec) -> String {
    format!(
        "vectors-{}-{}-{}-{:?}-{}-{}",
        spec.view.get(),
        spec.column,
        spec.dimension,
        spec.similarity,
        spec.connectivity,
        spec.build_effort
    )
}

/// The file of a table's graph, in which the `outdated` slots are tombstones. No insertion may run concurrently.
pub(super) fn encode(table: &Table, outdated: &BTreeSet<usize>) -> Option<Vec<u8>> {
    let spec = table.spec();
    let graph = table.graph()?;
    let mut file = graph.serialize()?;
    let nodes = u32_at(&file, 0)?;
    let mut rows = 0_usize;
    drop(file.splice(
        ..SHAPE_BYTES + nodes * Graph::vector_bytes(spec),
        [0_u8; HEADER_BYTES],
    ));
    let links = &mut file[HEADER_BYTES..];
    for offset in node_offsets(spec, links, nodes)? {
        let slot = u64_at(links, offset)? as usize;
        let entry = if outdated.contains(&slot) {
            None
        } else {
            table.entries().get(slot).and_then(Option::as_ref)
        };
        rows += usize::from(entry.is_some());
        put_u64(
            links,
            offset,
            entry.map_or(TOMBSTONE, |entry| fingerprint(&entry.vector)),
        );
    }
    put_u64(&mut file, 0, tag(spec));
    let fields = [file.len() + CHECKSUM_BYTES, nodes, rows, graph.reused()];
    for (number, field) in fields.into_iter().enumerate() {
        put_u64(&mut file, (1 + number) * size_of::<u64>(), field as u64);
    }
    let checksum = Digest::of(&file);
    file.extend_from_slice(checksum.as_bytes());
    Some(file)
}

/// A file's graph over a table's rows. `None` if the file is corrupt, links fewer than `rows_min` of them, or has too many others.
pub(super) fn decode(table: &Table, file: &[u8], rows_min: usize) -> Option<Graph> {
    let (contents, checksum) = file.split_last_chunk::<CHECKSUM_BYTES>()?;
    if Digest::of(contents).as_bytes() != checksum {
        return None;
    }
    let spec = table.spec();
    let header = Header::parse(spec, contents)?;
    let links = contents.get(HEADER_BYTES..)?;
    let offsets = node_offsets(spec, links, header.nodes)?;
    let slots = match_rows(table, links, &offsets);
    let rows = slots.iter().flatten().count();
    if rows < rows_min || !header.suits(rows) {
        return None;
    }
    let graph = Graph::new(spec).ok()?;
    let vector_bytes = Graph::vector_bytes(spec);
    let start = SHAPE_BYTES + header.nodes * vector_bytes;
    let mut serialized: Vec<u8> = Vec::with_capacity(start + links.len());
    for size in [header.nodes, vector_bytes] {
        serialized.extend_from_slice(&u32::try_from(size).ok()?.to_le_bytes());
    }
    for slot in vector_sources(links, &offsets, &slots)? {
        graph.serialize_vector(&table.entries()[slot].as_ref()?.vector, &mut serialized);
    }
    serialized.extend_from_slice(links);
    for (offset, slot) in offsets.into_iter().zip(slots) {
        put_u64(
            &mut serialized,
            start + offset,
            slot.map_or(TOMBSTONE, |slot| slot as u64),
        );
    }
    graph.deserialize(&serialized, header.nodes - rows, header.reused)
}

/// The position of each node in USearch's serialization after the vectors; `None` if its layout is not the expected one.
fn node_offsets(spec: &Spec, links: &[u8], nodes: usize) -> Option<Vec<usize>> {
    let mut end = METADATA_BYTES + nodes * LEVEL_BYTES;
    let (levels, _) = links.get(METADATA_BYTES..end)?.as_chunks::<LEVEL_BYTES>();
    let mut offsets = Vec::with_capacity(nodes);
    for level in levels {
        offsets.push(end);
        let upper = usize::from(u16::from_le_bytes(*level)) * (1 + spec.connectivity);
        end += KEY_BYTES + LEVEL_BYTES + (1 + 2 * spec.connectivity + upper) * LINK_BYTES;
    }
    (end == links.len()).then_some(offsets)
}

/// For each node, a slot with its vector. No slot is used twice.
fn match_rows(table: &Table, links: &[u8], offsets: &[usize]) -> Vec<Option<usize>> {
    // Slots with equal vectors form a linked list.
    let mut heads: HashMap<u64, usize> = HashMap::with_capacity(table.rows());
    let mut next: Vec<Option<usize>> = Vec::with_capacity(table.entries().len());
    for (slot, entry) in table.entries().iter().enumerate() {
        next.push(
            entry
                .as_ref()
                .and_then(|entry| heads.insert(fingerprint(&entry.vector), slot)),
        );
    }
    let take = |offset: &usize| -> Option<usize> {
        let key = u64_at(links, *offset)?;
        let slot = heads.remove(&key)?;
        if let Some(other) = next[slot] {
            heads.insert(key, other);
        }
        Some(slot)
    };
    offsets.iter().map(take).collect()
}

/// For each node, the slot whose vector it gets: its own, a neighbor's, or else any.
fn vector_sources(links: &[u8], offsets: &[usize], slots: &[Option<usize>]) -> Option<Vec<usize>> {
    let mut sources = slots.to_vec();
    let mut lacking: Vec<usize> = (0..slots.len()).filter(|node| slots[*node].is_none()).collect();
    for _ in 0..BORROW_DISTANCE_MAX {
        let known = sources.clone();
        for &node in &lacking {
            let list = offsets[node] + KEY_BYTES + LEVEL_BYTES;
            let source =
                |link: usize| -> Option<usize> { *known.get(u32_at(links, list + link * LINK_BYTES)?)? };
            sources[node] = (1..=u32_at(links, list)?).find_map(source);
        }
        lacking.retain(|node| sources[*node].is_none());
    }
    let any = *slots.iter().flatten().next()?;
    Some(sources.into_iter().map(|slot| slot.unwrap_or(any)).collect())
}

/// Never [`TOMBSTONE`]. A collision gives one row poor links, but not a wrong score.
fn fingerprint(vector: &Vector) -> u64 {
    hash(vector.as_bytes()).min(TOMBSTONE - 1)
}

fn tag(spec: &Spec) -> u64 {
    hash(format!("{FORMAT} {} {}", usearch::version(), name(spec)).as_bytes())
}

fn hash(bytes: &[u8]) -> u64 {
    u64_at(Digest::of(bytes).as_bytes(), 0).expect("a digest has 32 bytes")
}

fn u64_at(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(*bytes.get(offset..)?.first_chunk::<8>()?))
}

fn u32_at(bytes: &[u8], offset: usize) -> Option<usize> {
    Some(u32::from_le_bytes(*bytes.get(offset..)?.first_chunk::<4>()?) as usize)
}

fn put_u64(bytes: &mut [u8], offset: usize, value: u64) {
    bytes[offset..offset + size_of::<u64>()].copy_from_slice(&value.to_le_bytes());
}

#[cfg(test)]
mod tests {
    use covey_features::nearest::filter::Source;
    use covey_state::entity::EntityKey;
    use covey_state::slot::Span;
    use covey_state::value::vector::Similarity;
    use covey_state::{GroupId, Row, Value, ViewId};

    use super::*;
    use crate::table::Generation;

    fn vector(seed: u32) -> Vector {
        let bytes = *Digest::of(&seed.to_le_bytes()).as_bytes();
        Vector::new(&bytes.map(|byte| f32::from(byte) - 128.0)).unwrap()
    }

    /// An unlinked table with one vector per seed.
    fn table(similarity: Similarity, seeds: impl Iterator<Item = u32>) -> Table {
        let spec = Spec {
            name: "items".to_owned(),
            view: ViewId::new(1),
            span: Span::initial(1),
            column: 0,
            dimension: 32,
            similarity,
            connectivity: 16,
            build_effort: 64,
            sources: vec![Source::Key(0)],
        };
        let mut table = Table::new(spec, 1);
        for (entity, seed) in (0_i64..).zip(seeds) {
            let row = Row {
                values: vec![Value::Vector(vector(seed))],
                ..Row::default()
            };
            table
                .apply(vec![(GroupId::new(1), EntityKey::integer(entity), Some(row))])
                .unwrap();
        }
        table
    }

    fn linked(mut table: Table) -> Table {
        let (graph, rows) = table.to_link(Generation::Current, usize::MAX).unwrap();
        for (slot, vector) in &rows {
            graph.add(*slot, vector).unwrap();
            table.mark_linked(Generation::Current, &[*slot]);
        }
        table
    }

    fn file_of(table: &Table) -> Vec<u8> {
        encode(table, &BTreeSet::new()).unwrap()
    }

    #[test]
    fn a_decoded_graph_equals_the_encoded_one() {
        for similarity in [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean] {
            let original = linked(table(similarity, 0..400));
            let graph = decode(&original, &file_of(&original), 400).unwrap();
            assert_eq!(graph.serialize(), original.graph().unwrap().serialize());
            assert!(!graph.needs_inspection());
        }
    }

    #[test]
    fn an_outdated_file_links_exactly_the_rows_that_it_has() {
        let file = file_of(&linked(table(Similarity::Euclidean, 0..400)));
        let mut changed = table(Similarity::Euclidean, (80..420).rev());
        let graph = decode(&changed, &file, 0).unwrap();
        drop(changed.adopt(graph).unwrap());
        assert!(changed.unlinked().iter().copied().eq(0..20_usize));
        let changed = linked(changed);
        let graph = changed.graph().unwrap();
        assert_eq!((graph.rows(), graph.tombstones()), (340, 60));
        for seed in 0..420_u32 {
            let (slot, distance) = graph.search(&vector(seed), 200).unwrap()[0];
            assert_eq!(distance < 1.0, seed >= 80);
            assert!(seed < 80 || slot == 419 - seed as usize);
        }
        let again = decode(&changed, &file_of(&changed), 340).unwrap();
        assert_eq!((again.reused(), again.tombstones()), (20, 60));
        assert!(again.inspect(), "a restart does not cancel the rebuild");
    }

    #[test]
    fn rows_with_equal_vectors_get_a_node_each() {
        let original = linked(table(Similarity::Cosine, (0..400_u32).map(|seed| seed / 4)));
        let graph = decode(&original, &file_of(&original), 400).unwrap();
        assert!((0..400).all(|slot| graph.contains(slot)));
    }

    #[test]
    fn a_file_has_no_vector_and_no_fingerprint_of_a_deleted_or_outdated_row() {
        let mut original = linked(table(Similarity::Euclidean, 0..100));
        original
            .apply(vec![(GroupId::new(1), EntityKey::integer(0), None)])
            .unwrap();
        let file = encode(&original, &BTreeSet::from([1])).unwrap();
        let has = |bytes: &[u8]| file.windows(bytes.len()).any(|window| window == bytes);
        for seed in 0..4 {
            assert!(!has(vector(seed).as_bytes()));
            assert_eq!(has(&fingerprint(&vector(seed)).to_le_bytes()), seed >= 2);
        }
    }

    #[test]
    fn a_corrupt_truncated_or_unrelated_file_is_rejected() {
        let original = linked(table(Similarity::Euclidean, 0..100));
        let file = file_of(&original);
        for position in (0..HEADER_BYTES).chain((0..file.len()).rev().step_by(97)) {
            let mut corrupt = file.clone();
            corrupt[position] ^= 1;
            assert!(decode(&original, &corrupt, 0).is_none());
            assert!(decode(&original, &file[..position], 0).is_none());
        }
        assert!(decode(&original, &file, 101).is_none());
        assert!(decode(&table(Similarity::DotProduct, 0..100), &file, 0).is_none());
        assert!(decode(&table(Similarity::Euclidean, 26..126), &file, 0).is_none());
    }
}
