//! Searches the table of an index: walks the graph if many rows pass the filter, and scans the passing rows otherwise.

use std::collections::BTreeSet;

use covey_state::entity::EntityKey;
use covey_state::{GroupId, Value};

use super::graph::Candidate;
use super::table::Table;
use super::{Declined, batched_walk};
use covey_features::group::{FilteredQuery, TopK};
use covey_features::nearest::filter::Predicate;

/// The estimate of the passing rows tests this many slots, or stops once this many have passed.
const SAMPLES_MAX: usize = 1_024;
const SAMPLE_PASSES_MAX: usize = 32;
/// A prime that scatters the sample, so that periodic values do not bias it.
const SAMPLE_STEP: u64 = 2_654_435_761;
/// The graph's distances are rounded, so an eighth more rows than requested are scored, and this many.
const ROUNDING_MARGIN: usize = 16;
/// A search whose result may suffer from rounding is repeated with this many times as many scored rows.
const RETRY_GROWTH: usize = 4;
/// The cost of a graph walk per candidate that it tests, in exact scores.
const SCORES_PER_CANDIDATE: usize = 8;
/// A walk gives up after testing this many times the expected number of candidates.
const OVERRUN_MAX: usize = 32;
/// The number of filter evaluations that cost as much as one exact score.
const TESTS_PER_SCORE: usize = 4;
/// The most vector components that an inline search may compare, which takes about a millisecond.
const INLINE_NUMBERS_MAX: usize = 1 << 19;
/// The cost of a score besides its components, in components.
const SCORE_OVERHEAD: usize = 32;
/// The number of rows whose cache misses overlap during scoring.
const PRELOADED_ROWS: usize = 32;

/// Where a search runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Execution {
    /// On an async worker, which it must not block.
    Inline,
    /// In the compute pool.
    Blocking,
}

/// One search. Its result borrows only the query, so it outlives the lock on the table.
pub(super) struct TableSearch<'t, 'q> {
    table: &'t Table,
    query: &'q FilteredQuery,
    /// The filter and its input columns.
    filter: Option<(&'t Predicate<'t>, Vec<&'t [Value]>)>,
    /// The groups to search; `None` if the table has no others.
    groups: Option<&'t [GroupId]>,
    /// The slots of excluded entities and of outdated rows.
    skipped: BTreeSet<usize>,
}

impl<'t, 'q> TableSearch<'t, 'q> {
    /// A search that ignores the `replaced` entities. Declines if the filter reads a column that the table does not hold.
    pub(super) fn new<'e>(
        table: &'t Table,
        query: &'q FilteredQuery,
        predicate: Option<&'t Predicate<'t>>,
        groups: &'t [GroupId],
        replaced: impl Iterator<Item = &'e EntityKey>,
    ) -> Result<Self, Declined> {
        let filter = match predicate {
            None => None,
            Some(predicate) => {
                let columns: Option<Vec<_>> =
                    predicate.sources().map(|source| table.column(source)).collect();
                Some((predicate, columns.ok_or(Declined::Unusable)?))
            }
        };
        let mut skipped: BTreeSet<usize> = replaced.filter_map(|entity| table.slot_of(entity)).collect();
        skipped.extend(query.excluded.iter().filter_map(|entity| table.slot_of(entity)));
        Ok(Self {
            table,
            query,
            filter,
            groups: (!table.is_within(groups)).then_some(groups),
            skipped,
        })
    }

    /// Finds the nearest rows, and returns whether they are approximate. Without an `effort` they are exact.
    pub(super) fn run(
        &self,
        effort: Option<usize>,
        execution: Execution,
    ) -> Result<(TopK<'q>, bool), Declined> {
        let nearest = &self.query.nearest;
        let slots = self.table.entries().len();
        let passing = self.estimate_passing();
        let effort = if nearest.similarity == self.table.spec().similarity { effort } else { None };
        let mut scored = nearest.count + nearest.count / 8 + ROUNDING_MARGIN;
        while let Some(kept) = effort.map(|effort| effort.max(scored)) {
            let candidates = kept * slots / passing.max(1);
            if candidates * SCORES_PER_CANDIDATE >= passing {
                break;
            }
            self.check_cost(
                candidates * SCORES_PER_CANDIDATE + self.table.unlinked().len(),
                execution,
            )?;
            let Some((mut found, ranked)) = self.walk(kept, scored, candidates * OVERRUN_MAX) else {
                break;
            };
            if !self.may_be_misranked(&mut found, &ranked) {
                return Ok((found, true));
            }
            scored *= RETRY_GROWTH;
        }
        self.check_cost(passing, execution)?;
        Ok((self.scan(execution)?, false))
    }

    /// Searches the graph and the unlinked rows. Also returns the graph's rows that it scored; `None` if they are too few.
    fn walk(&self, kept: usize, scored: usize, tests_max: usize) -> Option<(TopK<'q>, Vec<Candidate>)> {
        let graph = self.table.graph()?;
        let nearest = &self.query.nearest;
        // USearch does not write the key of a reused node atomically, and a panic in its callback would abort the process.
        let exists = |slot: usize| slot < self.table.entries().len();
        let passes = |slot: usize| exists(slot) && self.passes(slot);
        let batched = match self.table.cached_graph() {
            Some(cached) => {
                batched_walk::search(self.table, cached, &nearest.vector, kept, tests_max, passes)?
            }
            None => Vec::new(),
        };
        // A batched walk starts at a nearer node than USearch does, which may only link to its duplicates.
        let found = if batched.len() == kept {
            batched
        } else if self.is_restricted() {
            graph.search_filtered(&nearest.vector, kept, tests_max, passes)?
        } else {
            graph.search(&nearest.vector, kept)?
        };
        if found.len() < nearest.count {
            return None;
        }
        // A row that is being linked may be in both sets.
        let unlinked = self.table.unlinked();
        let linked: Vec<Candidate> = found
            .into_iter()
            .filter(|(slot, _)| exists(*slot) && !unlinked.contains(slot))
            .take(scored)
            .collect();
        let others = unlinked.iter().copied().filter(|slot| self.passes(*slot));
        Some((
            self.score(linked.iter().map(|(slot, _)| *slot).chain(others)),
            linked,
        ))
    }

    /// Whether rounding may have ranked one of the nearest rows behind all of `ranked`, judging by their rounding errors. This
    /// happens if vectors differ by little, for example because one dimension dominates.
    fn may_be_misranked(&self, found: &mut TopK<'q>, ranked: &[Candidate]) -> bool {
        let nearest = &self.query.nearest;
        let rounded = |distance: f32| self.table.graph()?.rounded_similarity(distance);
        let Some(last) = ranked.last().and_then(|(_, distance)| rounded(*distance)) else {
            return false;
        };
        let errors = ranked.iter().filter_map(|(slot, distance)| {
            let entry = self.table.entries()[*slot].as_ref()?;
            Some(nearest.similarity.compute(&nearest.vector, &entry.vector) - rounded(*distance)?)
        });
        let (low, high) = errors.fold((f64::MAX, f64::MIN), |(low, high), error| {
            (error.min(low), error.max(high))
        });
        // Another row's error may exceed those that were seen.
        let best_unscored = last + high + (high - low) / 4.0;
        // The last few of many results may differ, as in any graph search.
        let rank = nearest.count - nearest.count / 16 - 1;
        found
            .similarity_at(rank)
            .is_none_or(|similarity| best_unscored > similarity + f64::from(f32::EPSILON))
    }

    /// Scores every row that passes.
    fn scan(&self, execution: Execution) -> Result<TopK<'q>, Declined> {
        let selections = self.table.selections();
        let total = self.table.entries().len();
        let is_selected = |slot: usize| self.table.entries()[slot].is_some() && self.passes_filter(slot);
        // A kept value can expire without a change to its row.
        let is_stable = self.query.nearest.since.is_none() || !self.table.has_kept_values();
        let filter = if is_stable { self.filter.as_ref() } else { None };
        let key = filter.and_then(|(predicate, _)| predicate.cache_key());
        if let Some(slots) = key.and_then(|key| selections.get(key, is_selected)) {
            return Ok(self.score(slots.iter().copied().filter(|slot| self.is_eligible(*slot))));
        }
        self.check_cost(total / TESTS_PER_SCORE, execution)?;
        let Some(key) = key else {
            return Ok(self.score((0..total).filter(|slot| self.passes(*slot))));
        };
        let slots: Vec<usize> = (0..total).filter(|slot| is_selected(*slot)).collect();
        selections.insert(key, &slots, total);
        Ok(self.score(slots.into_iter().filter(|slot| self.is_eligible(*slot))))
    }

    fn score(&self, mut slots: impl Iterator<Item = usize>) -> TopK<'q> {
        let query: &'q FilteredQuery = self.query;
        let mut nearest = TopK::new(&query.nearest);
        let mut batch = Vec::with_capacity(PRELOADED_ROWS);
        loop {
            batch.extend(slots.by_ref().take(PRELOADED_ROWS));
            if batch.is_empty() {
                return nearest;
            }
            self.table.preload(&batch);
            for slot in batch.drain(..) {
                if let Some(entry) = &self.table.entries()[slot] {
                    nearest.offer(&entry.vector, || self.table.entity(slot));
                }
            }
        }
    }

    fn estimate_passing(&self) -> usize {
        let total = self.table.entries().len();
        if !self.is_restricted() {
            return self.table.rows();
        }
        let mut tested = 0_usize;
        let mut passed = 0_usize;
        while tested < SAMPLES_MAX.min(total) && passed < SAMPLE_PASSES_MAX {
            let slot = (tested as u64 * SAMPLE_STEP % total as u64) as usize;
            passed += usize::from(self.table.entries()[slot].is_some() && self.passes(slot));
            tested += 1;
        }
        total * passed / tested.max(1)
    }

    fn check_cost(&self, scores: usize, execution: Execution) -> Result<(), Declined> {
        let numbers = scores.saturating_mul(self.table.spec().dimension + SCORE_OVERHEAD);
        if execution == Execution::Inline && numbers > INLINE_NUMBERS_MAX {
            Err(Declined::NotInline)
        } else {
            Ok(())
        }
    }

    fn is_restricted(&self) -> bool {
        self.filter.is_some() || self.reads_entries() || !self.skipped.is_empty()
    }

    fn reads_entries(&self) -> bool {
        self.groups.is_some() || self.query.nearest.since.is_some()
    }

    fn passes(&self, slot: usize) -> bool {
        self.is_eligible(slot) && self.passes_filter(slot)
    }

    fn passes_filter(&self, slot: usize) -> bool {
        self.filter
            .as_ref()
            .is_none_or(|(predicate, columns)| match self.table.kept_values(slot) {
                Some(read) => predicate.passes_row(self.query.nearest.since, read),
                None => predicate.passes(columns, slot),
            })
    }

    /// Whether a row meets every condition other than the filter.
    fn is_eligible(&self, slot: usize) -> bool {
        let is_in_scope = || {
            self.table.entries()[slot].as_ref().is_some_and(|entry| {
                self.groups.is_none_or(|groups| groups.contains(&entry.group))
                    && self
                        .query
                        .nearest
                        .since
                        .is_none_or(|since| since <= entry.event_time)
            })
        };
        // Reading the entry is a cache miss.
        !self.skipped.contains(&slot) && (!self.reads_entries() || is_in_scope())
    }
}

#[cfg(test)]
mod tests {
    use covey_state::slot::Span;
    use covey_state::topology::split::{Cut, Shard};
    use covey_state::value::vector::{Similarity, Vector};
    use covey_state::{Row, Timestamp, ViewId};

    use super::*;
    use crate::Spec;
    use crate::table::{Generation, Update};
    use covey_features::group::Nearest;
    use covey_features::nearest::filter::Source;

    /// An entity at a position on a line. Even and odd entities are in different groups.
    fn update(entity: i16, position: Option<f32>) -> Update {
        let row = position.map(|position| Row {
            event_time: Timestamp::from_micros(i64::from(entity)),
            values: vec![Value::Vector(Vector::new(&[position, 0.0]).unwrap())],
            ..Row::default()
        });
        let group = GroupId::new(if entity % 2 == 0 { 1 } else { 2 });
        (group, EntityKey::integer(i64::from(entity)), row)
    }

    fn link(table: &mut Table) {
        link_into(table, Generation::Current, usize::MAX);
    }

    fn link_into(table: &mut Table, generation: Generation, limit: usize) {
        let (graph, rows) = table.to_link(generation, limit).unwrap();
        for (slot, vector) in &rows {
            graph.add(*slot, vector).unwrap();
            table.mark_linked(generation, &[*slot]);
        }
    }

    /// Whether the graph is being rebuilt after two inspections.
    fn is_rebuilt(table: &mut Table) -> bool {
        table.inspect().unwrap();
        table.inspect().unwrap();
        table.is_rebuilding()
    }

    fn line() -> Table {
        let spec = Spec {
            name: "line".to_owned(),
            view: ViewId::new(1),
            span: Span::initial(2),
            column: 0,
            dimension: 2,
            similarity: Similarity::Euclidean,
            connectivity: 8,
            build_effort: 32,
            sources: vec![Source::Key(0)],
        };
        let mut table = Table::new(spec, 1);
        table
            .apply(
                (0..1_000)
                    .map(|entity| update(entity, Some(f32::from(entity))))
                    .collect(),
            )
            .unwrap();
        link(&mut table);
        table
    }

    /// The three entities nearest to the origin, from a graph search.
    fn nearest(table: &Table, groups: &[u64], since: Option<i64>, replaced: &[EntityKey]) -> Vec<String> {
        let query = FilteredQuery {
            nearest: Nearest {
                view: ViewId::new(1),
                column: 0,
                vector: Vector::new(&[0.0, 0.0]).unwrap(),
                similarity: Similarity::Euclidean,
                count: 3,
                since: since.map(Timestamp::from_micros),
                but: None,
                now: None,
            },
            filter: None,
            excluded: Vec::new(),
            effort: Some(16),
        };
        let groups: Vec<GroupId> = groups.iter().copied().map(GroupId::new).collect();
        let search = TableSearch::new(table, &query, None, &groups, replaced.iter()).unwrap();
        let (found, is_approximate) = search.run(query.effort, Execution::Blocking).unwrap();
        assert!(is_approximate);
        found
            .finish()
            .found
            .iter()
            .map(|neighbour| neighbour.entity.to_string())
            .collect()
    }

    #[test]
    fn quantization_loses_no_neighbors_when_one_dimension_dominates() {
        for offset in [0.0, 300.0] {
            let mut state = 1_u64;
            let mut random = || {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                f32::from((state >> 48) as u16) / 32_768.0 - 1.0
            };
            let mut vector = || {
                let mut numbers: Vec<f32> = (0..32).map(|_| random()).collect();
                numbers[0] += offset;
                Vector::new(&numbers).unwrap()
            };
            let spec = Spec {
                dimension: 32,
                similarity: Similarity::Cosine,
                connectivity: 16,
                ..line().spec().clone()
            };
            let mut table = Table::new(spec, 1);
            let mut updates = Vec::new();
            for entity in 0..2_000 {
                let (group, key, mut row) = update(entity, Some(0.0));
                row.as_mut().unwrap().values[0] = Value::Vector(vector());
                updates.push((group, key, row));
            }
            table.apply(updates).unwrap();
            link(&mut table);
            let query = FilteredQuery {
                nearest: Nearest {
                    view: ViewId::new(1),
                    column: 0,
                    vector: vector(),
                    similarity: Similarity::Cosine,
                    count: 3,
                    since: None,
                    but: None,
                    now: None,
                },
                filter: None,
                excluded: Vec::new(),
                effort: None,
            };
            let groups = [1, 2].map(GroupId::new);
            let search = TableSearch::new(&table, &query, None, &groups, [].iter()).unwrap();
            let [(exact, _), (found, is_approximate)] =
                [None, Some(200)].map(|effort| search.run(effort, Execution::Blocking).unwrap());
            assert_eq!(found.finish().found, exact.finish().found, "offset {offset}");
            assert_eq!(is_approximate, offset == 0.0);
        }
    }

    #[test]
    fn updates_and_deletions_are_visible_before_and_after_linking() {
        let mut table = line();
        assert_eq!(nearest(&table, &[1, 2], None, &[]), ["0", "1", "2"]);
        table
            .apply(vec![
                update(0, None),
                update(1, Some(2_000.0)),
                update(700, Some(2.5)),
            ])
            .unwrap();
        assert_eq!(nearest(&table, &[1, 2], None, &[]), ["2", "700", "3"]);
        link(&mut table);
        assert_eq!(nearest(&table, &[1, 2], None, &[]), ["2", "700", "3"]);
    }

    #[test]
    fn a_deleted_vector_is_overwritten_or_its_graph_is_dropped() {
        let mut table = line();
        table
            .apply(vec![update(900, None), update(1_000, Some(900.0))])
            .unwrap();
        link(&mut table);
        assert!(!is_rebuilt(&mut table), "the new vector has overwritten it");
        table.apply(vec![update(0, None)]).unwrap();
        let old = std::sync::Arc::downgrade(table.graph().unwrap());
        assert!(is_rebuilt(&mut table));
        link_into(&mut table, Generation::Successor, 500);
        assert!(!table.is_successor_ready());
        table
            .apply(vec![update(1, None), update(700, Some(2.5))])
            .unwrap();
        assert_eq!(nearest(&table, &[1, 2], None, &[]), ["2", "700", "3"]);
        link_into(&mut table, Generation::Successor, usize::MAX);
        table.apply(vec![update(3, None)]).unwrap();
        assert!(table.is_successor_ready());
        drop(table.promote_successor());
        assert!(old.upgrade().is_none());
        assert_eq!(nearest(&table, &[1, 2], None, &[]), ["2", "700", "4"]);
        assert!(is_rebuilt(&mut table), "a vector was deleted during the rebuild");
    }

    #[test]
    fn other_groups_and_expired_or_replaced_rows_are_skipped() {
        let table = line();
        assert_eq!(nearest(&table, &[2], None, &[]), ["1", "3", "5"]);
        assert_eq!(nearest(&table, &[1, 2], Some(10), &[]), ["10", "11", "12"]);
        assert_eq!(
            nearest(&table, &[1, 2], None, &[EntityKey::integer(1)]),
            ["0", "2", "3"]
        );
    }

    #[test]
    fn a_split_hands_rows_to_the_child_without_a_reload() {
        let (_, shard) = Shard::ALL.halves().unwrap();
        let cut = Cut {
            parent: GroupId::new(1),
            child: GroupId::new(3),
            shard,
            index: 9,
        };
        let entities = (0..1_000).step_by(2).map(EntityKey::integer);
        let moved: Vec<EntityKey> = entities.filter(|entity| shard.owns(entity)).collect();
        for (is_loaded, is_listed) in [(true, true), (true, false), (false, true)] {
            let mut table = line();
            if is_loaded {
                table.finish_load(cut.parent);
            }
            table.split(cut, is_listed);
            assert_eq!(table.is_loaded(cut.parent), is_loaded);
            assert_eq!(table.is_loaded(cut.child), is_loaded && is_listed);
            let slots = table.unwritten_since(cut.child, u64::MAX);
            let found: Vec<EntityKey> = slots.into_iter().map(|slot| table.entity(slot)).collect();
            assert_eq!(found, moved);
            assert!(table.unlinked().is_empty());
            assert!(!table.is_within(&[1, 2].map(GroupId::new)));
            assert_eq!(nearest(&table, &[1, 2, 3], None, &[]), ["0", "1", "2"]);
        }
    }

    #[test]
    fn reloading_a_group_finds_the_rows_that_it_no_longer_has() {
        let mut table = line();
        let group = GroupId::new(1);
        let version = table.begin_load(group);
        let remaining = (2..1_000)
            .step_by(2)
            .map(|entity| update(entity, Some(f32::from(entity))));
        table.apply(remaining.collect()).unwrap();
        let gone = table.unwritten_since(group, version);
        assert_eq!(gone, [table.slot_of(&EntityKey::integer(0)).unwrap()]);
        assert!(table.unlinked().is_empty(), "unchanged vectors keep their links");
    }
}
