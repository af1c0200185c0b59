//! Expires the rows and tiles of views with a retention period.
//!
//! There are no explicit deletions: compactions drop expired records from the files that they rewrite anyway, so expiry costs
//! nothing extra. Replicas do that at different times, so a comparison of replicas has to skip expired records.
//!
//! Invariant: a record is dropped only when it has been expired for a day, by the group's own clock, so no reader is affected if it
//! checks [`covey_state::catalog::InstalledView::retained_since`].

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use covey_state::catalog::InstalledView;
use covey_state::key::Table;
use covey_state::machine::clock::GroupClock;
use covey_state::time_span::DAY;
use covey_state::{GroupId, Key, Record, Timestamp, ViewId};
use parking_lot::RwLock;
use rocksdb::Options;
use rocksdb::compaction_filter::Decision;

use super::dropped::DroppedViews;
use super::view::GroupView;
use super::{layout, value_index};
use crate::error::Error;
use crate::record;

/// The earliest retained event time of each view with a retention period.
pub(super) type RetentionCutoffs = BTreeMap<ViewId, Timestamp>;

/// The cutoffs that compactions apply, by group.
#[derive(Debug, Default)]
pub(super) struct RetentionFilter {
    cutoffs: RwLock<BTreeMap<GroupId, RetentionCutoffs>>,
    /// A table has only one filter.
    pub(super) dropped: Arc<DroppedViews>,
}

impl RetentionFilter {
    /// Updates a group's retention cutoffs.
    pub(super) fn update(&self, group: GroupId, cutoffs: RetentionCutoffs) {
        let mut groups = self.cutoffs.write();
        if cutoffs.is_empty() {
            groups.remove(&group);
        } else {
            let with_grace = cutoffs
                .into_iter()
                .map(|(view, since)| (view, since.plus_micros(-DAY)));
            groups.insert(group, with_grace.collect());
        }
    }

    /// For a key of the value index, `stored_key` is that of the listed record.
    fn should_drop(&self, stored_key: &[u8], value: &[u8], is_index: bool) -> bool {
        let groups = self.cutoffs.read();
        if groups.is_empty() {
            return false;
        }
        let group = layout::group_of(stored_key);
        let cutoffs = group.and_then(|group| groups.get(&group).map(|cutoffs| (group, cutoffs)));
        cutoffs.is_some_and(|(group, cutoffs)| {
            // Keep corrupt keys, so that a reader reports them.
            match layout::parse_key(group, Table::History, stored_key) {
                Ok(Key::History(_, view, oldest)) if is_index => {
                    let newest = value_index::newest_listed(value).unwrap_or(oldest.0.event_time);
                    cutoffs.get(&view).is_some_and(|since| newest < *since)
                }
                Ok(key) => is_expired(cutoffs, &key, stored_key, value),
                Err(_) => false,
            }
        })
    }
}

/// Whether everything under a key is older than the retention of its view.
pub(super) fn is_expired(cutoffs: &RetentionCutoffs, key: &Key, stored_key: &[u8], value: &[u8]) -> bool {
    let (view, newest) = match key {
        Key::History(_, view, oldest)
            if cutoffs
                .get(view)
                .is_some_and(|since| oldest.0.event_time < *since) =>
        {
            let newest = record::newest_time(stored_key, value, oldest.0.event_time);
            (view, newest.unwrap_or(Timestamp::MAX))
        }
        Key::Replaced(_, view, version) => (view, version.0.event_time),
        Key::Event(_, view, _) if cutoffs.contains_key(view) => {
            // Keep corrupt records, so that a reader reports them.
            let Ok(Record::Event(event)) = record::decode(stored_key, value) else {
                return false;
            };
            (view, event.event_times().max().unwrap_or(Timestamp::MAX))
        }
        Key::Tile(_, view, hop, start) => (view, start.plus_micros(hop.micros() - 1)),
        _ => return false,
    };
    cutoffs.get(view).is_some_and(|since| newest < *since)
}

/// Installs the compaction filter that removes expired and dropped records.
pub(super) fn install_filter(table: Table, expired: &Arc<RetentionFilter>, options: &mut Options) {
    if table == Table::Records {
        return;
    }
    let filter = Arc::clone(expired);
    let decide = move |_: u32, key: &[u8], value: &[u8]| {
        // A key of the value index shares the fate of its record.
        let indexed = value_index::indexed_key(key);
        let key = indexed.as_deref().unwrap_or(key);
        let is_expired = table != Table::Latest && filter.should_drop(key, value, indexed.is_some());
        if is_expired || filter.dropped.removes(key) {
            Decision::Remove
        } else {
            Decision::Keep
        }
    };
    options.set_compaction_filter("retention", decide);
}

impl GroupView {
    /// The retention cutoffs of the group's views, according to the group's clock.
    pub(super) fn retention_cutoffs(&self) -> Result<RetentionCutoffs, Error> {
        let clock = self.read_one(&Key::Clock, &self.read_options())?;
        let clock = clock.and_then(|record| GroupClock::try_from(record).ok());
        let now = clock.map_or(Timestamp::MIN, |clock| clock.now);
        let table = Table::Records;
        let group = self.group();
        let first = layout::stored_key(group, &Key::SchemaHead(ViewId::new(0)));
        let mut newest = Vec::new();
        self.scan_stored(table, &first, |key, value| {
            let Key::SchemaHead(view) = layout::parse_key(group, table, key)? else {
                return Ok(ControlFlow::Break(()));
            };
            if let Record::Number(version) = self.decode(table, key, value)? {
                newest.extend(u32::try_from(version).map(|version| Key::Schema(view, version)));
            }
            Ok(ControlFlow::Continue(()))
        })?;
        let schemas = self.read_many(&newest)?.into_iter().flatten();
        let schemas = schemas.filter_map(|record| InstalledView::try_from(record).ok());
        Ok(schemas
            .filter_map(|schema| Some((schema.id, schema.retained_since(now)?)))
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use std::cmp::Reverse;

    use bytes::Bytes;
    use covey_state::catalog::{FeatureView, Phase};
    use covey_state::entity::EntityKey;
    use covey_state::slot::Span;
    use covey_state::{Change, Row};
    use rocksdb::{BottommostLevelCompaction, CompactOptions};

    use super::*;
    use crate::statedb::{Position, Split, StateDb, StateDbConfig, family};

    const VIEW: ViewId = ViewId::new(3);
    const GROUP: GroupId = GroupId::new(7);

    fn schema() -> InstalledView {
        let definition = FeatureView {
            name: "payments".to_owned(),
            description: String::new(),
            entity: "card".to_owned(),
            columns: Vec::new(),
            ttl_micros: Some(DAY),
            future_tolerance_micros: 0,
            aggregates: Vec::new(),
            retention_micros: Some(10 * DAY),
            event_key: Vec::new(),
            stream: None,
            annotations: Default::default(),
            indexes: Vec::new(),
            computed: Vec::new(),
            joined: Vec::new(),
        };
        InstalledView {
            id: VIEW,
            schema_version: 1,
            phase: Phase::Active,
            join_keys: Vec::new(),
            span: Span::initial(8),
            definition,
            changed_at: Timestamp::default(),
            kept_since: None,
            loads: Default::default(),
            storage: None,
            succession: None,
            origins: Vec::new(),
            first_id: None,
            derived_in: None,
        }
    }

    fn row(day: i64) -> Change {
        let row = Row {
            schema_version: 1,
            event_time: Timestamp::from_micros(day * DAY),
            created_time: Timestamp::default(),
            log_index: 1,
            ordinal: 0,
            producer: None,
            partial: None,
            values: Vec::new(),
        };
        let key = Key::History(EntityKey::integer(1), VIEW, Reverse(row.version()));
        Change::Put(key, Record::Row(row))
    }

    fn days(view: &GroupView) -> Vec<i64> {
        let mut days = Vec::new();
        let first = Key::history_from(EntityKey(Vec::new()), ViewId::new(0), Timestamp::MAX);
        let visit = &mut |key, _| {
            if let Key::History(_, _, version) = key {
                days.push(version.0.event_time.micros() / DAY);
            }
            ControlFlow::Continue(())
        };
        covey_state::StateReader::scan(view, &first, visit).unwrap();
        days
    }

    #[test]
    fn compaction_drops_expired_rows_without_changing_checksums() {
        let directory = tempfile::tempdir().unwrap();
        let db = StateDb::open(directory.path(), StateDbConfig::default()).unwrap();
        let group = db.group(GROUP);
        let clock = GroupClock {
            now: Timestamp::from_micros(30 * DAY),
            version: covey_state::ClusterVersion::V2,
            ..GroupClock::START
        };
        let mut batch = group.batch();
        let before = [
            Change::Put(Key::Clock, clock.into()),
            Change::Put(Key::SchemaHead(VIEW), Record::Number(1)),
            Change::Put(Key::Schema(VIEW, 1), schema().into()),
        ];
        before
            .into_iter()
            .chain([1, 15, 19, 20, 29].map(row))
            .for_each(|change| batch.stage(change));
        batch.commit(Bytes::from_static(b"applied")).unwrap();

        let split = Split::Every {
            keys: 100,
            bytes: u64::MAX,
            ranges: 100,
        };
        let sums = |db: &StateDb| {
            db.group(GROUP)
                .read()
                .checksums(&Position::default(), &split)
                .unwrap()
        };
        let original = sums(&db);
        db.refresh_retention().unwrap();
        let mut everything = CompactOptions::default();
        everything.set_bottommost_level_compaction(BottommostLevelCompaction::Force);
        let table = family(&db.0.db, Table::History);
        db.0.db.flush_cf(table).unwrap();
        db.0.db
            .compact_range_cf_opt(table, None::<&[u8]>, None::<&[u8]>, &everything);
        assert_eq!(
            days(&group.read()),
            [29, 20, 19],
            "expired rows have a one-day grace period"
        );
        assert_eq!(sums(&db), original);
    }
}
