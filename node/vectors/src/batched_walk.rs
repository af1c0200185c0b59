//! The HNSW search of a graph's base layer, over cached links and the table's vectors.
//!
//! USearch waits for memory at each node. This walk expands several nodes at a time, so that those waits overlap, and leaves the
//! vectors in the CPU cache for scoring.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use covey_state::value::vector::Vector;

use super::graph::{Candidate, Graph};
use super::link_cache::LinkCache;
use super::table::Table;

/// A step expands one node for this many results, so that few of them are expanded in vain.
const RESULTS_PER_EXPANSION: usize = 64;
const EXPANSIONS_MAX: usize = 8;
const SIGN: u32 = 1 << 31;

/// Like [`Graph::search_filtered`]. Distances are negated ranking scores.
pub(super) fn search(
    table: &Table,
    (graph, links): (&Graph, &LinkCache),
    query: &Vector,
    count: usize,
    tests_max: usize,
    passes: impl Fn(usize) -> bool,
) -> Option<Vec<Candidate>> {
    let entries = table.entries();
    let similarity = table.spec().similarity;
    let expansions = (count / RESULTS_PER_EXPANSION).clamp(1, EXPANSIONS_MAX);
    let mut visited = vec![0_u64; entries.len().div_ceil(64)];
    let mut frontier = BinaryHeap::with_capacity(count);
    let mut nearest = BinaryHeap::with_capacity(count);
    let mut reached = vec![graph.search(query, 1)?.first()?.0];
    let mut expanded = Vec::new();
    // The rank of the farthest result, once there are enough.
    let mut radius = u32::MAX;
    let mut tests = 0;
    while !reached.is_empty() {
        keep_unvisited(&mut reached, &mut visited);
        table.preload_vectors(&reached);
        for &slot in &reached {
            let score = similarity.ranking_score(similarity.compute(query, &entries[slot].as_ref()?.vector));
            let node = Node::new(slot, -score as f32);
            if node.rank() >= radius {
                continue;
            }
            frontier.push(Reverse(node));
            tests += 1;
            if !passes(slot) {
                continue;
            }
            if nearest.len() < count {
                nearest.push(node);
            } else {
                *nearest.peek_mut()? = node;
            }
            if nearest.len() == count {
                radius = nearest.peek()?.rank();
            }
        }
        if tests > tests_max {
            return None;
        }
        let next = std::iter::from_fn(|| frontier.pop().filter(|Reverse(node)| node.rank() <= radius));
        expanded.clear();
        expanded.extend(next.take(expansions).map(|Reverse(node)| node.slot()));
        links.neighbors(graph, &expanded, &mut reached);
    }
    let mut nearest = nearest.into_vec();
    nearest.sort_unstable();
    Some(
        nearest
            .iter()
            .map(|node| (node.slot(), node.distance()))
            .collect(),
    )
}

/// A distance and a slot in one integer, which compares without a branch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Node(u64);

impl Node {
    const fn new(slot: usize, distance: f32) -> Self {
        let bits = distance.to_bits();
        let rank = if bits & SIGN == 0 { bits | SIGN } else { !bits };
        Self(((rank as u64) << 32) | slot as u64)
    }

    /// An integer with the order of the distance.
    const fn rank(self) -> u32 {
        (self.0 >> 32) as u32
    }

    const fn slot(self) -> usize {
        self.0 as u32 as usize
    }

    const fn distance(self) -> f32 {
        let rank = self.rank();
        f32::from_bits(if rank & SIGN == 0 { !rank } else { rank & !SIGN })
    }
}

/// Keeps the slots that are not in a bit set, and adds them to it. `retain` would mispredict its branch.
fn keep_unvisited(slots: &mut Vec<usize>, visited: &mut [u64]) {
    let mut kept = 0;
    for index in 0..slots.len() {
        let slot = slots[index];
        let word = &mut visited[slot / 64];
        let bit = 1 << (slot % 64);
        slots[kept] = slot;
        kept += usize::from(*word & bit == 0);
        *word |= bit;
    }
    slots.truncate(kept);
}

#[cfg(test)]
mod tests {
    use covey_features::nearest::filter::Source;
    use covey_runtime::memory::Budget;
    use covey_state::entity::EntityKey;
    use covey_state::slot::Span;
    use covey_state::value::vector::Similarity;
    use covey_state::{Digest, GroupId, Row, Value, ViewId};

    use super::*;
    use crate::Spec;
    use crate::table::Generation;

    const ROWS: usize = 1_000;

    fn vector(seed: usize) -> Vector {
        let bytes = *Digest::of(&seed.to_le_bytes()).as_bytes();
        Vector::new(&bytes.map(|byte| f32::from(byte) - 128.0)[..12]).unwrap()
    }

    fn write(table: &mut Table, entity: usize, seed: Option<usize>) {
        let row = seed.map(|seed| Row {
            values: vec![Value::Vector(vector(seed))],
            ..Row::default()
        });
        table
            .apply(vec![(GroupId::new(1), EntityKey::integer(entity as i64), row)])
            .unwrap();
    }

    fn link(table: &mut Table) {
        let (graph, rows) = table.to_link(Generation::Current, usize::MAX).unwrap();
        for (slot, vector) in &rows {
            graph.add(*slot, vector).unwrap();
            table.mark_linked(Generation::Current, &[*slot]);
        }
    }

    fn cached_table(similarity: Similarity) -> Table {
        let spec = Spec {
            name: "items".to_owned(),
            view: ViewId::new(1),
            span: Span::initial(1),
            column: 0,
            dimension: 12,
            similarity,
            connectivity: 16,
            build_effort: 64,
            sources: vec![Source::Key(0)],
        };
        let mut table = Table::new(spec, 1);
        (0..ROWS).for_each(|row| write(&mut table, row, Some(row)));
        link(&mut table);
        assert!(
            table
                .missing_link_cache(&Budget::new("requests", 1_024, 1_024))
                .is_none()
        );
        let cache = table.missing_link_cache(&Budget::new("requests", 1 << 20, 1 << 20));
        table.set_link_cache(cache.unwrap());
        table
    }

    /// The even slots near a vector.
    fn walk(table: &Table, query: &Vector, count: usize, tests_max: usize) -> Option<Vec<usize>> {
        let found = search(table, table.cached_graph()?, query, count, tests_max, |slot| {
            slot.is_multiple_of(2)
        })?;
        assert!(found.len() == count && found.is_sorted_by_key(|(_, distance)| *distance));
        Some(found.into_iter().map(|(slot, _)| slot).collect())
    }

    #[test]
    fn a_walk_finds_the_nearest_rows_that_pass_or_gives_up() {
        for similarity in [Similarity::Cosine, Similarity::DotProduct, Similarity::Euclidean] {
            let table = cached_table(similarity);
            for query in (ROWS..ROWS + 5).map(vector) {
                let score = |row: &usize| similarity.ranking_score(similarity.compute(&query, &vector(*row)));
                let mut exact: Vec<usize> = (0..ROWS).step_by(2).collect();
                exact.sort_by(|one, other| score(other).total_cmp(&score(one)).then(one.cmp(other)));
                for count in [50, 300] {
                    assert_eq!(walk(&table, &query, count, ROWS).unwrap()[..10], exact[..10]);
                    assert_eq!(walk(&table, &query, count, count), None);
                }
            }
        }
    }

    #[test]
    fn cached_links_follow_the_graph() {
        let mut table = cached_table(Similarity::Euclidean);
        let all = |table: &Table, count| walk(table, &vector(0), count, usize::MAX);
        assert!(all(&table, ROWS / 2).is_some());
        write(&mut table, ROWS, Some(ROWS));
        assert!(table.cached_graph().is_none(), "an insertion may be running");
        link(&mut table);
        assert!(all(&table, ROWS / 2 + 1).unwrap().contains(&ROWS));
        write(&mut table, 2, None);
        assert!(table.cached_graph().is_none(), "a tombstone has no slot");
        (ROWS + 1..2 * ROWS).for_each(|row| write(&mut table, row, Some(row)));
        link(&mut table);
        assert!(table.cached_graph().is_none(), "the table has outgrown the cache");
    }
}
