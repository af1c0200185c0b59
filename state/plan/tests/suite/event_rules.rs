//! A stream whose label is known 100 seconds after its event, written by pushes, a source and merges.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use covey_plan::invariants::violations;
use covey_state::entity::EntityKey;
use covey_state::machine::output::{CommandOutput, RowWarning};
use covey_state::row::Row;
use covey_state::rows::event::Event;
use covey_state::rows::event_rules::{EventRules, Known, Writer};
use covey_state::time_span::SECOND;
use covey_state::{Command, Key, Value};

use crate::suite::last_copies::{self, stream};
use crate::suite::samples::VIEW;
use crate::suite::world::{START, TestGroup};

const CARD: usize = 0;
const AMOUNT: usize = 1;
const LABEL: usize = 2;
/// The event's time, in seconds since the start of the test.
const OCCURRED: i64 = -1_000;

/// The amount and the label that reads see; `None` while the event is deleted.
type Seen = Option<(i32, Option<bool>)>;

pub(crate) fn group() -> TestGroup {
    TestGroup::after([Command::InstallSchema(stream())])
}

/// A row of the event without a created time.
pub(crate) fn write(writer: Writer, amount: i32, label: Option<bool>) -> Command {
    let card = Value::String("c1".to_owned());
    let values = [card, Value::Int32(amount), label.map_or(Value::Null, Value::Bool)];
    let mut command = last_copies::push(OCCURRED, values, &[]);
    if let Command::PushRows { partial, .. } = &mut command {
        *partial = writer.merges();
    }
    add_rules(&mut command, writer);
    command
}

/// Adds the stream's rules, as a node does.
fn add_rules(command: &mut Command, writer: Writer) {
    if let Command::PushRows { marks, .. } = command {
        marks.rules = Some(Box::new(EventRules {
            writer,
            arrived: None,
            late: [(LABEL, Known::After(100 * SECOND))].into(),
            masked: [CARD].into(),
        }));
    }
}

/// The same row, created this many seconds after the event.
fn created(mut command: Command, seconds: i64) -> Command {
    if let Command::PushRows { rows, .. } = &mut command {
        rows[0].created_time = START.plus_micros((OCCURRED + seconds) * SECOND);
    }
    command
}

/// An update of only the label, this many seconds after the event.
fn report(label: bool, seconds: i64) -> Command {
    let values = [Value::Null, Value::Null, Value::Bool(label)];
    created(last_copies::push(OCCURRED, values, &[CARD, AMOUNT]), seconds)
}

fn deletion(writer: Writer) -> Command {
    let mut command = write(writer, 0, None);
    if let Command::PushRows { deleted, .. } = &mut command {
        deleted.insert(0);
    }
    command
}

/// Executes a write, and returns whether its row was stored, with its warnings.
fn run(group: &mut TestGroup, command: Command) -> (bool, Vec<RowWarning>) {
    let output = group.execute(command).unwrap();
    let CommandOutput::Rows {
        accepted,
        refused,
        warnings,
        ..
    } = output
    else {
        panic!("{output:?} is not the response to a push");
    };
    assert_eq!(refused, []);
    assert_eq!(violations(&group.map), []);
    (accepted == 1, warnings.into_keys().collect())
}

pub(crate) fn event(group: &TestGroup) -> Event {
    let key = Key::Event(EntityKey::integer(7), VIEW, EntityKey(Vec::new()));
    Event::try_from(group.get(&key).unwrap()).unwrap()
}

/// What reads see, from each time in seconds after the event at which that changes.
fn timeline(group: &TestGroup) -> Vec<(i64, Seen)> {
    let mut seen = BTreeMap::new();
    for version in event(group).versions() {
        let replaced = group.get(&Key::Replaced(EntityKey::integer(7), VIEW, Reverse(version.row)));
        let current = group.history().pop().map(|(_, row)| row);
        let row = replaced.map(|it| Row::try_from(it).unwrap()).or(current);
        let values = match row {
            Some(row) if !version.deleted => {
                assert_eq!(*row.value(CARD), Value::String("c1".to_owned()));
                let Value::Int32(amount) = *row.value(AMOUNT) else {
                    panic!("{row:?} has no amount");
                };
                let label = row.value(LABEL);
                Some((amount, (!label.is_null()).then(|| *label == Value::Bool(true))))
            }
            _ => None,
        };
        let seconds = (version.row.created_time.micros() - START.micros()) / SECOND;
        seen.insert(seconds - OCCURRED, values);
    }
    let mut changes: Vec<(i64, Seen)> = seen.into_iter().collect();
    changes.dedup_by_key(|(_, values)| *values);
    changes
}

#[test]
fn every_writer_hides_a_label_until_it_is_known_and_repeats_nothing() {
    for writer in [Writer::Push, Writer::Source, Writer::Merge, Writer::Restore] {
        let mut group = group();
        assert!(run(&mut group, write(writer, 10, Some(true))).0);
        assert!(!run(&mut group, write(writer, 10, Some(true))).0, "{writer:?}");
        assert_eq!(
            timeline(&group),
            [(0, Some((10, None))), (100, Some((10, Some(true))))]
        );
        assert_eq!(event(&group).versions().len(), 2, "{writer:?}");
    }
}

#[test]
fn a_label_that_a_later_row_adds_is_hidden_too() {
    for writer in [Writer::Push, Writer::Source, Writer::Merge] {
        let mut group = group();
        run(&mut group, write(writer, 10, None));
        run(&mut group, write(writer, 20, Some(true)));
        let expected = [(0, Some((20, None))), (100, Some((20, Some(true))))];
        assert_eq!(timeline(&group), expected, "{writer:?}");
    }
}

#[test]
fn an_old_file_does_not_undo_a_correction() {
    for writer in [Writer::Push, Writer::Source] {
        let mut group = group();
        for amount in [10, 20, 10] {
            run(&mut group, write(writer, amount, Some(true)));
        }
        let expected = [(0, Some((10, None))), (100, Some((20, Some(true))))];
        assert_eq!(timeline(&group), expected, "{writer:?}");
    }
}

#[test]
fn a_push_with_its_own_created_time_is_stored_as_given() {
    let mut group = group();
    run(&mut group, created(write(Writer::Push, 10, Some(true)), 5));
    assert_eq!(timeline(&group), [(5, Some((10, Some(true))))]);
}

#[test]
fn a_source_changes_only_what_has_changed_in_its_row() {
    for first in [Writer::Source, Writer::Merge, Writer::Push] {
        let mut group = group();
        run(&mut group, write(first, 10, None));
        run(&mut group, report(true, 200));
        // The source is unchanged, corrects the amount, takes over the label, and then retracts that.
        let polls = [(10, None), (20, None), (20, Some(true)), (20, None)];
        for (seconds, (amount, label)) in (300..).step_by(100).zip(polls) {
            run(&mut group, created(write(Writer::Source, amount, label), seconds));
        }
        let expected = [
            (0, Some((10, None))),
            (200, Some((10, Some(true)))),
            (400, Some((20, Some(true)))),
            (600, Some((20, None))),
        ];
        assert_eq!(timeline(&group), expected, "{first:?}");
    }
}

#[test]
fn a_source_restores_an_event_only_if_it_has_deleted_or_changed_it() {
    for (deleter, amount, is_restored) in [
        (Writer::Merge, 10, false),
        (Writer::Merge, 20, true),
        (Writer::Source, 10, true),
    ] {
        let mut group = group();
        run(&mut group, write(Writer::Source, 10, None));
        run(&mut group, deletion(deleter));
        let poll = created(write(Writer::Source, amount, None), 300);
        assert_eq!(run(&mut group, poll).0, is_restored, "{deleter:?} {amount}");
    }
}

/// The timeline after a source has sent rows with their created times. An amount of 0 is a deletion.
fn after_source(rows: &[(i64, i32, Option<bool>)]) -> Vec<(i64, Seen)> {
    let mut group = group();
    for &(seconds, amount, label) in rows {
        let row = if amount == 0 {
            deletion(Writer::Source)
        } else {
            write(Writer::Source, amount, label)
        };
        run(&mut group, created(row, seconds));
    }
    timeline(&group)
}

#[test]
fn the_rows_of_a_source_give_the_same_reads_in_every_order() {
    let stories = [
        [(200, 10, None), (300, 15, None), (400, 20, None), (500, 15, None)],
        [
            (200, 10, None),
            (300, 20, None),
            (400, 10, None),
            (500, 10, Some(true)),
        ],
        [
            (200, 10, Some(true)),
            (300, 50, Some(true)),
            (400, 10, Some(false)),
            (500, 10, None),
        ],
        [(200, 10, None), (300, 0, None), (400, 20, None), (500, 30, None)],
    ];
    for rows in stories {
        let seen = |(at, amount, label): (i64, i32, _)| (at, (amount > 0).then_some((amount, label)));
        let mut expected = rows.map(seen).to_vec();
        expected.dedup_by_key(|(_, values)| *values);
        for number in 0..24 {
            let mut remaining = rows.to_vec();
            let order = [number % 4, number / 4 % 3, number / 12, 0].map(|it| remaining.remove(it));
            assert_eq!(after_source(&order), expected, "{order:?}");
        }
    }
}

#[test]
fn a_source_that_lags_overrides_the_labels_that_it_has_scheduled() {
    let labeled = (10, 10, Some(true));
    assert_eq!(after_source(&[labeled, (20, 10, None)]), [(10, Some((10, None)))]);
    assert_eq!(
        after_source(&[labeled, (20, 0, None)]),
        [(10, Some((10, None))), (20, None)]
    );
    let recreated = [
        (10, Some((10, None))),
        (20, None),
        (30, Some((30, None))),
        (100, Some((30, Some(false)))),
    ];
    assert_eq!(
        after_source(&[labeled, (20, 0, None), (30, 30, Some(false))]),
        recreated
    );
}

#[test]
fn a_sources_corrected_label_is_not_visible_before_it_is_known() {
    let mut group = group();
    run(&mut group, write(Writer::Source, 10, Some(false)));
    run(&mut group, write(Writer::Source, 10, Some(true)));
    assert_eq!(
        timeline(&group),
        [(0, Some((10, None))), (100, Some((10, Some(true))))]
    );
}

#[test]
fn a_moved_event_keeps_its_masked_values_and_its_reported_label() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, None));
    run(&mut group, report(true, 200));
    for seconds in [50, -50] {
        let mut moved = created(write(Writer::Restore, 20, None), seconds);
        if let Command::PushRows { rows, .. } = &mut moved {
            rows[0].event_time = rows[0].created_time;
            rows[0].values[CARD] = Value::Null;
        }
        assert!(run(&mut group, moved.clone()).0);
        assert!(!run(&mut group, moved).0);
        let mut found = timeline(&group);
        found.retain(|(_, values)| values.is_some());
        assert_eq!(
            found,
            [(seconds, Some((20, None))), (200, Some((20, Some(true))))]
        );
    }
}

#[test]
fn a_replacement_corrects_the_tables_label_and_keeps_a_reported_one() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, Some(true)));
    for label in [Some(false), None, Some(true), Some(false)] {
        assert_eq!(run(&mut group, write(Writer::Restore, 10, label)), (true, vec![]));
        assert_eq!(
            run(&mut group, write(Writer::Restore, 10, label)),
            (false, vec![])
        );
        let mut expected = vec![(0, Some((10, None))), (100, Some((10, label)))];
        expected.dedup_by_key(|(_, values)| *values);
        assert_eq!(timeline(&group), expected);
    }

    run(&mut group, report(true, 200));
    let reported = timeline(&group);
    let stale = run(&mut group, write(Writer::Restore, 10, Some(false)));
    assert_eq!(stale, (false, vec![RowWarning::KeptValue]));
    // An export with the reported label must not make it known earlier.
    assert_eq!(
        run(&mut group, write(Writer::Restore, 10, Some(true))),
        (false, vec![])
    );
    assert_eq!(timeline(&group), reported);
}

#[test]
fn an_update_of_a_restored_event_reaches_its_later_versions() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, Some(true)));
    run(&mut group, deletion(Writer::Merge));
    run(&mut group, write(Writer::Restore, 10, Some(true)));
    let values = [Value::Null, Value::Int32(20), Value::Null];
    let mut update = created(last_copies::push(OCCURRED, values, &[CARD, LABEL]), 50);
    add_rules(&mut update, Writer::Push);
    run(&mut group, update);
    let expected = [
        (0, Some((10, None))),
        (50, Some((20, None))),
        (100, Some((20, Some(true)))),
    ];
    assert_eq!(timeline(&group), expected);
}

#[test]
fn any_number_of_corrections_keeps_the_arrival_and_the_label() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 1, Some(false)));
    run(&mut group, report(true, 200));
    for amount in 2..150 {
        run(&mut group, write(Writer::Merge, amount, None));
    }
    let labels = [(0, None), (100, Some(false)), (200, Some(true))];
    assert_eq!(
        timeline(&group),
        labels.map(|(at, label)| (at, Some((149, label))))
    );
}

#[test]
fn a_merge_corrects_the_past_and_keeps_later_updates() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, Some(false)));
    run(&mut group, report(true, 200));
    for amount in [20, 10, 20] {
        let result = run(&mut group, write(Writer::Merge, amount, Some(false)));
        assert_eq!(result, (true, vec![RowWarning::KeptValue]));
        let labels = [(0, None), (100, Some(false)), (200, Some(true))];
        assert_eq!(
            timeline(&group),
            labels.map(|(at, label)| (at, Some((amount, label))))
        );
    }
}

#[test]
fn a_null_in_a_masked_column_changes_nothing() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, None));
    let mut masked = write(Writer::Merge, 20, None);
    if let Command::PushRows { rows, .. } = &mut masked {
        rows[0].values[CARD] = Value::Null;
    }
    run(&mut group, masked);
    assert_eq!(timeline(&group), [(0, Some((20, None)))]);
}

#[test]
fn a_merged_deletion_hides_an_event_at_all_times_until_it_is_restored() {
    let mut group = group();
    run(&mut group, write(Writer::Merge, 10, Some(true)));
    run(&mut group, report(false, 200));
    assert!(run(&mut group, deletion(Writer::Merge)).0);
    assert!(!run(&mut group, deletion(Writer::Merge)).0);
    let result = run(&mut group, write(Writer::Merge, 10, Some(true)));
    assert_eq!(result, (false, vec![RowWarning::StaysDeleted]));
    assert_eq!(timeline(&group), [(0, None)]);
    for (writer, amount) in [(Writer::Restore, 30), (Writer::Merge, 40)] {
        assert!(run(&mut group, write(writer, amount, Some(true))).0);
        assert_eq!(
            timeline(&group),
            [(0, Some((amount, None))), (100, Some((amount, Some(true))))]
        );
    }
}
