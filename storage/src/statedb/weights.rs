//! Whose rows take how many bytes of the state.
//!
//! The keys of rows begin with their entities, so a view is no range of keys whose size RocksDB could tell. The tables are read instead, in
//! stretches from the first key of one file to that of the next. Of a long stretch the beginning stands for all of it.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::key::Table;
use covey_state::{Key, ViewId};
use rocksdb::{DB, Range, ReadOptions};

use super::layout::{PREFIX_BYTES, TABLES, table_name};
use super::{StateDb, family};
use crate::error::{Error, Place};
use crate::key;

/// The fewest keys of a sample, and after how many more it is asked again whether it is large enough.
const SAMPLE_KEYS_MIN: usize = 4_096;
/// The fewest bytes in files of a sample: these are known block by block only.
const SAMPLE_BYTES_MIN: u64 = 128 << 10;
/// Sorts after every key.
const END: [u8; PREFIX_BYTES + 1] = [0xff; PREFIX_BYTES + 1];

/// The bytes of keys and values in all groups of a database, before compression.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Weights {
    /// Current rows, history, tiles and dead letters, by view.
    pub views: BTreeMap<ViewId, u64>,
    /// Recorded predictions, labels and counters of drift, by deployment.
    pub deployments: BTreeMap<String, u64>,
    /// Everything else.
    pub other: u64,
    /// Whether samples stand for a part of it.
    pub is_sampled: bool,
}

impl StateDb {
    /// Reads about `keys` keys of each table, and some thousands of each file at least. `None` if it is not wanted any more before that is
    /// done.
    pub fn weigh(&self, keys: usize, is_wanted: &dyn Fn() -> bool) -> Result<Option<Weights>, Error> {
        let db: &DB = &self.0.db;
        let failed = |source| {
            let path = db.path().to_owned();
            Error::reading(|| Place::Database { path }, source)
        };
        let files = db.live_files().map_err(failed)?;
        let mut weights = Weights::default();
        for table in TABLES {
            let of_table = files
                .iter()
                .filter(|file| file.column_family_name == table_name(table));
            let mut cuts: BTreeSet<&[u8]> = of_table.filter_map(|file| file.start_key.as_deref()).collect();
            cuts.extend([&END[..0], &END[..]]);
            let share = keys / cuts.len().saturating_sub(2).max(1);
            for stretch in cuts.iter().copied().zip(cuts.iter().copied().skip(1)) {
                if !is_wanted() {
                    return Ok(None);
                }
                weights.read((db, table), stretch, share).map_err(failed)?;
            }
        }
        Ok(Some(weights))
    }
}

impl Weights {
    /// Adds a stretch of a table, of which about so many keys are read.
    fn read(
        &mut self,
        (db, table): (&DB, Table),
        (start, end): (&[u8], &[u8]),
        keys: usize,
    ) -> Result<(), rocksdb::Error> {
        let in_files = |until: &[u8]| -> u64 {
            let sizes = db.get_approximate_sizes_cf(family(db, table), &[Range::new(start, until)]);
            sizes.iter().sum()
        };
        let mut options = ReadOptions::default();
        options.set_iterate_upper_bound(end.to_vec());
        // What requests read stays in the cache.
        options.fill_cache(false);
        let mut stored = db.raw_iterator_cf_opt(family(db, table), options);
        stored.seek(start);
        let (mut sample, mut read) = (Self::default(), 0_usize);
        while let Some((key, value)) = stored.item() {
            if read > keys && read.is_multiple_of(SAMPLE_KEYS_MIN) {
                let seen = in_files(key);
                if seen >= SAMPLE_BYTES_MIN {
                    self.add(sample, in_files(end).max(seen) as f64 / seen as f64);
                    self.is_sampled = true;
                    return Ok(());
                }
            }
            *sample.of(key) += (key.len() + value.len()) as u64;
            read += 1;
            stored.next();
        }
        stored.status()?;
        self.add(sample, 1.0);
        Ok(())
    }

    /// The sum in which a stored key counts.
    fn of(&mut self, stored: &[u8]) -> &mut u64 {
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
                | Key::DriftWindow(name, ..),
            ) => self.deployments.entry(name).or_default(),
            Ok(_) | Err(_) => &mut self.other,
        }
    }

    /// Adds a sample so many times.
    fn add(&mut self, sample: Self, times: f64) {
        let scaled = |bytes: u64| (bytes as f64 * times) as u64;
        for (view, bytes) in sample.views {
            *self.views.entry(view).or_default() += scaled(bytes);
        }
        for (deployment, bytes) in sample.deployments {
            *self.deployments.entry(deployment).or_default() += scaled(bytes);
        }
        self.other += scaled(sample.other);
    }
}
