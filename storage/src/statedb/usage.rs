//! Storage usage by view and deployment.
//!
//! Row keys start with the entity, so a view is not a key range that RocksDB could size. Instead, tables are scanned in ranges
//! delimited by each file's first key. Long ranges are extrapolated from a sample at their start.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Table;
use covey_state::{Key, ViewId};
use rocksdb::{DB, Range, ReadOptions};

use super::layout::{PREFIX_BYTES, TABLES, table_name};
use super::{StateDb, family, value_index};
use crate::error::{DataLocation, Error};
use crate::key;

/// Minimum keys per sample, and the interval at which the sample size is rechecked.
const SAMPLE_KEYS_MIN: usize = 4_096;
/// Minimum on-disk sample size, since sizes have block granularity.
const SAMPLE_BYTES_MIN: u64 = 128 << 10;
/// Sorts after every key.
const END: [u8; PREFIX_BYTES + 1] = [0xff; PREFIX_BYTES + 1];

/// The bytes of keys and values in all groups of a database, before compression.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct StateUsage {
    /// Current rows, history, tiles and dead letters, by view.
    pub views: BTreeMap<ViewId, u64>,
    /// Recorded predictions, labels and drift counters, by deployment.
    pub deployments: BTreeMap<String, u64>,
    /// Everything else.
    pub other: u64,
    /// Whether any part is extrapolated from a sample.
    pub is_sampled: bool,
}

impl StateDb {
    /// Estimates usage from about `keys` keys per table, and at least a few thousand per file. Returns `None` if canceled.
    pub fn estimate_usage(
        &self,
        keys: usize,
        should_continue: &dyn Fn() -> bool,
    ) -> Result<Option<StateUsage>, Error> {
        estimate(&self.0.db, (&END[..0], &END), keys, should_continue)
    }
}

/// Like [`StateDb::estimate_usage`], for the stored keys from `start` to `end`.
pub(super) fn estimate(
    db: &DB,
    (start, end): (&[u8], &[u8]),
    keys: usize,
    should_continue: &dyn Fn() -> bool,
) -> Result<Option<StateUsage>, Error> {
    let failed = |source| {
        let path = db.path().to_owned();
        Error::from_read(|| DataLocation::Database { path }, source)
    };
    let files = db.live_files().map_err(failed)?;
    let mut usage = StateUsage::default();
    for table in TABLES {
        let table_files = files
            .iter()
            .filter(|file| file.column_family_name == table_name(table));
        let mut boundaries: BTreeSet<&[u8]> =
            table_files.filter_map(|file| file.start_key.as_deref()).collect();
        boundaries.retain(|key| (start..end).contains(key));
        boundaries.extend([start, end]);
        let keys_per_range = keys / boundaries.len().saturating_sub(2).max(1);
        for range in boundaries.iter().copied().zip(boundaries.iter().copied().skip(1)) {
            if !should_continue() {
                return Ok(None);
            }
            usage.read(db, table, range, keys_per_range).map_err(failed)?;
        }
    }
    Ok(Some(usage))
}

impl StateUsage {
    /// Adds a key range of a table, reading about `keys` keys.
    fn read(
        &mut self,
        db: &DB,
        table: Table,
        (start, end): (&[u8], &[u8]),
        keys: usize,
    ) -> Result<(), rocksdb::Error> {
        let in_files = |until: &[u8]| -> u64 {
            let sizes = db.get_approximate_sizes_cf(family(db, table), &[Range::new(start, until)]);
            sizes.iter().sum()
        };
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end.to_vec());
        // Do not evict blocks that requests use.
        options.fill_cache(false);
        let mut stored = db.raw_iterator_cf_opt(family(db, table), options);
        stored.seek(start);
        let mut sample = Self::default();
        let mut read = 0_usize;
        while let Some((key, value)) = stored.item() {
            if read > keys && read.is_multiple_of(SAMPLE_KEYS_MIN) {
                let sampled_bytes = in_files(key);
                if sampled_bytes >= SAMPLE_BYTES_MIN {
                    self.add(
                        sample,
                        in_files(end).max(sampled_bytes) as f64 / sampled_bytes as f64,
                    );
                    self.is_sampled = true;
                    return Ok(());
                }
            }
            *sample.counter_for(key) += (key.len() + value.len()) as u64;
            read += 1;
            stored.next();
        }
        stored.status()?;
        self.add(sample, 1.0);
        Ok(())
    }

    /// The counter that a stored key contributes to.
    fn counter_for(&mut self, stored: &[u8]) -> &mut u64 {
        let indexed = value_index::indexed_key(stored);
        let stored = indexed.as_deref().unwrap_or(stored);
        match key::decode(stored.get(PREFIX_BYTES..).unwrap_or_default()) {
            Ok(
                Key::Latest(_, view)
                | Key::History(_, view, _)
                | Key::Replaced(_, view, _)
                | Key::Event(_, view, _)
                | Key::Replacement(_, view)
                | Key::Tile(_, view, ..)
                | Key::DeadLetter(view, ..),
            ) => self.views.entry(view).or_default(),
            Ok(
                Key::Served(name, ..)
                | Key::Prediction(name, _)
                | Key::PredictionAge(name, ..)
                | Key::Outcome(name, ..)
                | Key::EarlyLabel(name, ..)
                | Key::ScorePair(name, _)
                | Key::DriftSegment(name, ..)
                | Key::DriftWindow(name, ..),
            ) => self.deployments.entry(name).or_default(),
            Ok(_) | Err(_) => &mut self.other,
        }
    }

    /// Adds a sample scaled by `factor`.
    fn add(&mut self, sample: Self, factor: f64) {
        let scaled = |bytes: u64| (bytes as f64 * factor) as u64;
        for (view, bytes) in sample.views {
            *self.views.entry(view).or_default() += scaled(bytes);
        }
        for (deployment, bytes) in sample.deployments {
            *self.deployments.entry(deployment).or_default() += scaled(bytes);
        }
        self.other += scaled(sample.other);
    }
}
