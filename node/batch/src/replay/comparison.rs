//! Makes one batch of logged decisions on both sides, and counts the differences.

mod counting;

use covey_runtime::error::Failure;
use covey_state::Timestamp;
use covey_state::monitoring::prediction_log::{LoggedDefinitions, ServedColumn, ServedRows};
use covey_state::serving::labels::{EffectiveLabel, LabelRule};

use self::counting::Compared;
use super::cost::Costs;
use super::features::{Features, Gaps};
use super::layout::Column;
use super::partition::{Partition, Tally};
use super::side::{Side, Sides};
use super::store::Store;

/// Logged decisions of one version with the same columns.
pub(super) struct Batch {
    pub(super) rows: ServedRows,
    pub(super) labels: Vec<Option<EffectiveLabel>>,
}

/// What a job compares its batches with.
pub(super) struct Comparison<'a> {
    pub(super) store: Store<'a>,
    pub(super) sides: &'a Sides,
    pub(super) columns: &'a [Column],
    pub(super) labels: &'a LabelRule,
    /// With today's data, the rows that were created before this time are known.
    pub(super) now: Timestamp,
}

impl Batch {
    /// Whether other rows have the same version and columns.
    pub(super) fn accepts(&self, other: &ServedRows) -> bool {
        let is_same = |one: &[ServedColumn], other: &[ServedColumn]| {
            one.iter()
                .map(|it| (&it.name, it.data_type))
                .eq(other.iter().map(|it| (&it.name, it.data_type)))
        };
        self.rows.version == other.version
            && is_same(&self.rows.keys, &other.keys)
            && is_same(&self.rows.features, &other.features)
    }

    /// Appends a batch that it [accepts](Self::accepts).
    pub(super) fn append(&mut self, other: Self) {
        let rows = &mut self.rows;
        rows.ids.extend(other.rows.ids);
        rows.at.extend(other.rows.at);
        rows.scores.extend(other.rows.scores);
        let added = other.rows.keys.into_iter().chain(other.rows.features);
        for (column, added) in rows.keys.iter_mut().chain(&mut rows.features).zip(added) {
            column.values.extend(added.values);
        }
        self.labels.extend(other.labels);
    }
}

impl Comparison<'_> {
    /// Adds a batch's results to a partition.
    pub(super) async fn add(&self, batch: &Batch, partition: &mut Partition) -> Result<(), Failure> {
        let mut tally = Tally::default();
        let mut gaps = Gaps(vec![None; batch.rows.len()]);
        self.compare(batch, &mut gaps, &mut tally, partition).await?;
        for reason in gaps.0.into_iter().flatten() {
            *tally.skipped.entry(reason).or_default() += 1;
        }
        let replay = self.store.replay;
        let rows = &batch.rows;
        tally.logged = rows.len() as u64;
        if let Some(traffic) = replay.traffic {
            tally.counted = rows
                .at
                .iter()
                .filter(|at| (traffic.from..traffic.until).contains(at))
                .count() as u64;
        }
        if rows.sample_share(0).is_some() {
            let shares = (0..rows.len()).filter_map(|row| rows.sample_share(row));
            tally.sampled_out = shares.map(|share| share.recip() - 1.0).sum();
        }
        partition.tally.merge(tally, replay.has_default_segments)
    }

    async fn compare(
        &self,
        batch: &Batch,
        gaps: &mut Gaps,
        tally: &mut Tally,
        partition: &mut Partition,
    ) -> Result<(), Failure> {
        let Self { store, sides, .. } = self;
        let rows = &batch.rows;
        let definitions = definitions(&sides.before, rows);

        let mut logged = Features::logged(&sides.before, rows, definitions.as_ref());
        let scores = sides
            .before
            .can_reuse_scores(&rows.version)
            .then_some(rows.scores.as_slice());
        logged
            .complete(store, &wanted(&sides.before, scores), gaps)
            .await?;
        let mut before = sides
            .before
            .decide(store.context, store.caller, &logged, scores, &rows.at, gaps)
            .await?;
        let mut hindsight = std::mem::take(&mut logged.hindsight);
        tally.undated = std::mem::take(&mut logged.undated);

        let mut features = Features::logged(&sides.after, rows, definitions.as_ref());
        let mut scores = sides
            .keeps_scores(&rows.version)
            .then_some(rows.scores.as_slice());
        let mut differences = Vec::new();
        if store.replay.has_current_data {
            (features, differences) = features
                .with_current_data(store, &sides.after.wanted(), self.now, gaps)
                .await?;
            if scores.is_some() && !differences.is_empty() {
                // A logged score may be that of an earlier ensemble, so both sides are scored again.
                scores = None;
                logged.complete(store, &sides.before.wanted(), gaps).await?;
                before = sides
                    .before
                    .decide(store.context, store.caller, &logged, None, &rows.at, gaps)
                    .await?;
            }
        } else {
            features
                .complete(store, &wanted(&sides.after, scores), gaps)
                .await?;
            hindsight.extend(&features.hindsight);
        }
        let after = sides
            .after
            .decide(store.context, store.caller, &features, scores, &rows.at, gaps)
            .await?;
        if gaps.is_full() {
            return Ok(());
        }

        tally.undated.extend(features.undated.iter().cloned());
        let remaining = gaps.remaining();
        tally.hindsight = remaining.iter().filter(|row| hindsight.contains(row)).count() as u64;
        let compared = Compared {
            comparison: self,
            batch,
            before: &before,
            after: &after,
            features: &features,
            differences: &differences,
            costs: Costs::new(store.replay, sides)?,
            remaining,
        };
        compared.count(tally, partition)
    }
}

/// The features that a side reads, given the logged scores that it can use.
fn wanted(side: &Side, scores: Option<&[f64]>) -> Vec<String> {
    if scores.is_some() { side.wanted_without_model() } else { side.wanted() }
}

/// The definitions that rows were served with. Without fingerprints, only those of their own version are known.
fn definitions(current: &Side, rows: &ServedRows) -> Option<LoggedDefinitions> {
    if let Some(logged) = rows.features.iter().rev().find_map(ServedColumn::definitions) {
        return Some(logged);
    }
    if current.version != rows.version {
        return None;
    }
    let mut definitions = LoggedDefinitions::default();
    for (name, fingerprint) in current.plan.names.iter().zip(&current.fingerprints) {
        definitions.add(name, *fingerprint);
    }
    Some(definitions)
}
