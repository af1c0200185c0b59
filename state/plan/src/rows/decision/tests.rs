//! One test per row of the decision table in `docs/internals/design/ingestion.md`, in its order.
//!
//! A history lists the versions of an event, oldest first: a digit is an amount, and `-` a deletion.

use covey_state::id::Timestamp;
use covey_state::producer::ProducerId;
use covey_state::rows::event::Event;
use covey_state::rows::last_copies::LostVersion;
use covey_state::value::Value;

use super::*;

const NEW: Verdict = Verdict::NEW;
const REPLACEMENT: Verdict = Verdict::REPLACEMENT;
const SETTLED: Verdict = Verdict::Repeat(Repeat::Settled);
const OUTDATED: Verdict = Verdict::Repeat(Repeat::Outdated);

/// An event whose version at position `n` was stored by log entry `n`.
struct History {
    identity: RowIdentity,
    event: Event,
    rows: Vec<Row>,
}

impl History {
    /// Versions without created times.
    fn of(versions: &str) -> Self {
        Self::created_at(versions, &[0; 9])
    }

    fn created_at(versions: &str, times: &[i64]) -> Self {
        let mut history = Self {
            identity: RowIdentity::with_original_columns(1),
            event: Event::default(),
            rows: Vec::new(),
        };
        for ((log_index, version), time) in (0..).zip(versions.chars()).zip(times) {
            let row = Row {
                log_index,
                ..timed(version, *time)
            };
            let deleted = version == '-';
            history.event.insert(EventVersion {
                row: row.version(),
                deleted,
            });
            if !deleted {
                history.rows.push(row);
            }
        }
        history
    }

    fn versions(&self) -> Versions<'_> {
        Versions {
            identity: &self.identity,
            event: &self.event,
            stored: &self.rows,
            new: &[],
            oldest: Timestamp::MIN,
        }
    }

    fn at(&self, position: usize) -> RowVersion {
        self.event.versions()[position].row
    }

    fn repeat_of(&self, position: usize) -> Verdict {
        Verdict::Repeat(Repeat::Of(self.at(position)))
    }

    fn cursor(&self, position: Option<usize>) -> Option<EventVersion> {
        position.map(|it| self.event.versions()[it])
    }

    /// Decides a row as if the versions were separate events of a view without an event key.
    fn keyless(&self, row: &Row, matched: &[usize], rule: impl Fn(Peers<'_>) -> Rule<'_>) -> Verdict {
        let matched = matched.iter().map(|it| self.at(*it)).collect();
        let peers = Peers {
            identity: &self.identity,
            rows: &self.rows,
            matched: &matched,
        };
        decide(row, rule(peers))
    }

    fn copy(&self, row: &Row, copy: u32) -> Verdict {
        self.keyless(row, &[], |peers| Rule::CopyNumber(peers, copy))
    }

    fn unordered(&self, version: char, time: i64) -> Verdict {
        decide(
            &timed(version, time),
            Rule::CreatedTime(self.versions(), form(version, time)),
        )
    }

    fn ordered(&self, version: char, time: i64) -> Verdict {
        decide(
            &timed(version, time),
            Rule::Ordered(self.versions(), form(version, time)),
        )
    }

    fn upload(&self, row: &Row, step: UploadStep) -> Verdict {
        decide(row, Rule::Upload(self.versions(), step))
    }

    fn write(&self, row: &Row, cursor: Option<usize>) -> Verdict {
        let cursor = self.cursor(cursor);
        self.upload(row, UploadStep::Write { cursor })
    }

    fn delete(&self, cursor: Option<usize>, next: NextRow) -> Verdict {
        let cursor = self.cursor(cursor);
        self.upload(&row('-'), UploadStep::Delete { cursor, next })
    }
}

fn row(version: char) -> Row {
    timed(version, 0)
}

/// The event time is 0, so a `created` time of 0 stands for none.
fn timed(version: char, created: i64) -> Row {
    let amount = version.to_digit(10).map(i64::from);
    Row {
        event_time: Timestamp::from_micros(0),
        created_time: Timestamp::from_micros(created),
        log_index: 100,
        values: vec![amount.map_or(Value::Null, Value::Int64)],
        ..Row::default()
    }
}

const fn form(version: char, created: i64) -> Form {
    Form {
        is_deletion: version == '-',
        has_created_time: created != 0,
    }
}

/// A row with a value in a column that was added later.
fn wider(version: char, added: Value) -> Row {
    let mut row = row(version);
    row.values.push(added);
    row
}

const fn recorded_rule(peers: Peers<'_>) -> Rule<'_> {
    Rule::Recorded(peers)
}

fn produced(version: char, producer: Option<ProducerId>) -> Row {
    Row {
        producer,
        ..row(version)
    }
}

/// Replays a row that was rejected at a log index. The current version arrived at index 5, and was created at time 20.
fn replay(row: &Row, rejected_at: Option<u64>, is_partial: bool) -> Verdict {
    let current = CurrentVersion {
        row: timed('2', 20).version(),
        arrival: Arrival::of((5, 0)),
        is_partial,
    };
    let letter = Letter::Version {
        arrival: rejected_at.map(|index| Arrival::of((index, 0))),
        current: Some(current),
    };
    decide(row, Rule::Replay(letter))
}

fn state(time: i64, index: u64) -> LogTime {
    LogTime {
        time: Timestamp::from_micros(time),
        index,
    }
}

fn derive(state: LogTime, known: Option<LogTime>, version: ClusterVersion) -> Verdict {
    decide(
        &row('1'),
        Rule::Derived {
            state,
            known,
            version,
        },
    )
}

#[test]
fn a_row_without_a_copy_number_is_new() {
    assert_eq!(History::of("1").copy(&row('1'), 0), NEW);
    assert_eq!(History::of("1").copy(&wider('1', Value::Int64(7)), 0), NEW);
}

#[test]
fn a_copy_is_a_repeat_if_as_many_equal_rows_are_stored() {
    let stored = History::of("121");
    assert_eq!(stored.copy(&row('1'), 1), stored.repeat_of(0));
    assert_eq!(stored.copy(&row('1'), 2), stored.repeat_of(2));
}

#[test]
fn a_recorded_event_repeats_each_delivered_row_once() {
    let mut stored = History::of("11");
    let recorded = produced('1', Some(ProducerId::RECORDED));
    stored.rows[0].producer = recorded.producer;
    stored.rows[1].producer = ProducerId::of("app");
    assert_eq!(stored.keyless(&recorded, &[], recorded_rule), stored.repeat_of(1));
    assert_eq!(stored.keyless(&recorded, &[1], recorded_rule), NEW);
}

#[test]
fn a_row_that_only_adds_columns_fills_an_unmatched_row() {
    let stored = History::of("11");
    let row = wider('1', Value::Int64(7));
    let fills = |position| Verdict::Replacement {
        fills: Some(stored.at(position)),
    };
    assert_eq!(stored.copy(&row, 1), fills(0));
    assert_eq!(stored.keyless(&row, &[0], |it| Rule::CopyNumber(it, 2)), fills(1));
    assert_eq!(stored.keyless(&row, &[0, 1], |it| Rule::CopyNumber(it, 3)), NEW);
}

#[test]
fn a_further_copy_or_one_of_another_producer_is_new() {
    let mut stored = History::of("1");
    assert_eq!(stored.copy(&row('1'), 2), NEW);
    stored.rows[0].producer = ProducerId::of("one");
    assert_eq!(stored.copy(&produced('1', ProducerId::of("other")), 1), NEW);
    assert_eq!(stored.copy(&row('1'), 1), stored.repeat_of(0));
    stored.rows[0].values.push(Value::Null);
    let warned = Verdict::New {
        differs_by_null: true,
    };
    assert_eq!(stored.copy(&wider('1', Value::Int64(7)), 1), warned);
}

#[test]
fn the_deletion_of_an_event_that_only_views_have_is_a_replacement() {
    let mut stored = History::created_at("1-", &[10, 20]);
    stored.event.notes.get_or_insert_default().lost = vec![LostVersion {
        state: 9,
        row: timed('2', 30).version(),
        known: Some([0].into_iter().collect()),
    }];
    assert_eq!(stored.unordered('-', 20), REPLACEMENT);
    assert_eq!(stored.ordered('-', 0), REPLACEMENT);
    assert_eq!(stored.delete(None, NextRow::Pending), REPLACEMENT);
    assert_eq!(stored.unordered('1', 10), stored.repeat_of(0));
}

#[test]
fn an_ordered_row_does_not_repeat_a_version_that_a_lost_one_has_replaced() {
    let mut stored = History::created_at("1", &[10]);
    stored.event.notes.get_or_insert_default().lost = vec![LostVersion {
        state: 9,
        row: timed('2', 30).version(),
        known: Some([0].into_iter().collect()),
    }];
    assert_eq!(stored.ordered('1', 0), REPLACEMENT);
    assert_eq!(stored.ordered('1', 10), stored.repeat_of(0));
}

#[test]
fn the_first_version_of_an_event_is_new() {
    let stored = History::of("");
    for version in ['1', '-'] {
        assert_eq!(stored.unordered(version, 10), NEW);
        assert_eq!(stored.ordered(version, 0), NEW);
    }
    assert_eq!(stored.write(&row('1'), None), NEW);
    assert_eq!(stored.delete(None, NextRow::Pending), NEW);
}

#[test]
fn a_row_that_only_adds_columns_fills_the_current_version() {
    let stored = History::of("12");
    let fills = Some(stored.at(1));
    assert_eq!(
        stored.write(&wider('2', Value::Int64(7)), None),
        Verdict::Replacement { fills }
    );
    assert_eq!(
        stored.write(&wider('1', Value::Int64(7)), None),
        stored.repeat_of(0)
    );
}

#[test]
fn a_row_repeats_an_equal_version_with_its_created_time() {
    let stored = History::created_at("1-2", &[10, 20, 30]);
    assert_eq!(stored.unordered('1', 10), stored.repeat_of(0));
    assert_eq!(stored.unordered('-', 20), stored.repeat_of(1));
}

#[test]
fn a_row_repeats_the_first_equal_version_from_its_uploads_cursor() {
    let stored = History::of("121-3");
    assert_eq!(stored.write(&row('1'), None), stored.repeat_of(0));
    assert_eq!(stored.write(&row('1'), Some(1)), stored.repeat_of(2));
    assert_eq!(stored.delete(Some(2), NextRow::Absent), stored.repeat_of(3));
}

#[test]
fn an_upload_that_begins_by_deleting_a_recreated_event_waits_for_its_next_row() {
    let stored = History::of("1-2");
    let deferred = Verdict::Deferred(Wait::NextRow(stored.at(1)));
    assert_eq!(stored.delete(None, NextRow::Pending), deferred);
    assert_eq!(
        History::of("1-").delete(None, NextRow::Pending),
        stored.repeat_of(1)
    );
}

#[test]
fn such_a_deletion_is_a_repeat_only_if_the_next_row_is_one() {
    let stored = History::of("1-2");
    assert_eq!(stored.delete(None, NextRow::Known), stored.repeat_of(1));
    assert_eq!(stored.delete(None, NextRow::Unknown), REPLACEMENT);
    assert_eq!(stored.delete(None, NextRow::Absent), REPLACEMENT);
    let resume = |has_created_time| UploadStep::Resume {
        cursor: stored.cursor(Some(1)),
        has_created_time,
    };
    assert_eq!(stored.upload(&row('2'), resume(false)), SETTLED);
    assert_eq!(stored.upload(&row('3'), resume(false)), REPLACEMENT);
    assert_eq!(stored.upload(&row('2'), resume(true)), REPLACEMENT);
    let conclude = |is_waiting| UploadStep::Conclude { is_waiting };
    assert_eq!(stored.upload(&row('-'), conclude(true)), REPLACEMENT);
    assert_eq!(stored.upload(&row('-'), conclude(false)), SETTLED);
    assert_eq!(History::of("1-2-").upload(&row('-'), conclude(true)), SETTLED);
}

#[test]
fn an_ordered_row_repeats_the_current_version_or_an_older_one_with_its_created_time() {
    let stored = History::created_at("12", &[10, 20]);
    assert_eq!(stored.ordered('2', 0), stored.repeat_of(1));
    assert_eq!(stored.ordered('1', 10), stored.repeat_of(0));
    let deleted = History::of("1-");
    assert_eq!(deleted.ordered('-', 0), deleted.repeat_of(1));
}

#[test]
fn any_other_row_of_a_known_event_is_a_replacement() {
    assert_eq!(History::created_at("1", &[10]).unordered('1', 20), REPLACEMENT);
    assert_eq!(History::created_at("1", &[10]).unordered('2', 5), REPLACEMENT);
    assert_eq!(History::of("12").write(&row('1'), Some(1)), REPLACEMENT);
    assert_eq!(History::of("12").delete(None, NextRow::Pending), REPLACEMENT);
    assert_eq!(History::of("12").ordered('1', 0), REPLACEMENT);
    assert_eq!(History::created_at("-1", &[10, 10]).ordered('-', 10), REPLACEMENT);
}

#[test]
fn a_dead_letter_is_replayed_once() {
    assert_eq!(decide(&row('1'), Rule::Replay(Letter::Replayed)), SETTLED);
    let earlier = History::of("1");
    let rule = Rule::Replay(Letter::Copy(&earlier.identity, &earlier.rows));
    assert_eq!(decide(&row('1'), rule), SETTLED);
    assert_eq!(decide(&row('2'), rule), NEW);
}

#[test]
fn a_replay_continues_if_its_created_time_orders_it_or_it_arrived_last() {
    assert_eq!(replay(&timed('1', 10), None, false), REPLACEMENT);
    assert_eq!(replay(&timed('1', 30), Some(4), false), REPLACEMENT);
    assert_eq!(replay(&row('1'), Some(6), false), REPLACEMENT);
}

#[test]
fn a_replay_does_not_override_a_later_version() {
    assert_eq!(replay(&row('1'), Some(4), false), OUTDATED);
    assert_eq!(replay(&timed('1', 20), Some(4), false), OUTDATED);
}

#[test]
fn a_replay_is_deferred_if_its_order_is_unknown_or_a_partial_update_followed() {
    assert_eq!(
        replay(&row('1'), None, false),
        Verdict::Deferred(Wait::UnknownOrder)
    );
    assert_eq!(
        replay(&row('1'), Some(4), true),
        Verdict::Deferred(Wait::LaterPartial)
    );
}

#[test]
fn a_derived_view_ignores_an_earlier_state() {
    let known = Some(state(20, 7));
    assert_eq!(derive(state(10, 6), known, ClusterVersion::V5), OUTDATED);
    assert_eq!(derive(state(30, 6), known, ClusterVersion::V5), OUTDATED);
    assert_eq!(derive(state(10, 8), known, ClusterVersion::V4), OUTDATED);
}

#[test]
fn a_derived_view_follows_any_other_state() {
    let known = Some(state(20, 7));
    assert_eq!(derive(state(20, 7), None, ClusterVersion::V5), NEW);
    assert_eq!(derive(state(20, 7), known, ClusterVersion::V5), REPLACEMENT);
    assert_eq!(derive(state(30, 8), known, ClusterVersion::V5), REPLACEMENT);
    assert_eq!(derive(state(30, 6), known, ClusterVersion::V4), REPLACEMENT);
}

#[test]
fn before_cluster_version_4_a_row_without_a_created_time_repeats_any_equal_version() {
    let stored = History::of("1-2");
    assert_eq!(stored.unordered('1', 0), stored.repeat_of(0));
    assert_eq!(stored.unordered('-', 0), REPLACEMENT);
}
