//! Uploads without created times, split into log entries in every way. A digit is an amount, and `-` a deletion.

use std::collections::{BTreeMap, BTreeSet};

use covey_plan::invariants::violations;
use covey_state::entity::EntityKey;
use covey_state::machine::output::CommandOutput;
use covey_state::rows::event::VERSIONS_MAX;
use covey_state::rows::marks::{Deferral, RowMarks, Upload};
use covey_state::{Command, Key, Record};

use super::{EventReport, row, view};
use crate::suite::samples;
use crate::suite::world::TestGroup;

fn group() -> TestGroup {
    TestGroup::after([Command::InstallSchema(samples::installed(view(), 1))])
}

/// Pushes the versions of one event, and returns its current one.
fn upload(group: &mut TestGroup, versions: &str, per_entry: usize) -> String {
    let id = group.index;
    let mut is_deferred = false;
    for part in versions.as_bytes().chunks(per_entry) {
        is_deferred |= push(group, id, Deferral::Allow(id), part);
    }
    if is_deferred {
        push(group, id, Deferral::Conclude(id), b"-");
    }
    current(group)
}

/// Pushes one log entry, and returns whether it deferred a deletion.
fn push(group: &mut TestGroup, id: u64, deferral: Deferral, part: &[u8]) -> bool {
    let upload = Some(Upload {
        deferral: Some(deferral),
        ..Upload::new(id)
    });
    let incoming = |version: &u8| {
        row(&EventReport {
            payment: 1,
            ago: 1,
            late: None,
            amount: i64::from(version.saturating_sub(b'0')),
            deleted: *version == b'-',
        })
    };
    let deleted = (0u32..).zip(part).filter(|(_, it)| **it == b'-');
    let command = Command::PushRows {
        view: samples::VIEW,
        schema_version: 1,
        rows: part.iter().map(incoming).collect(),
        faults: BTreeMap::new(),
        copies: Vec::new(),
        deleted: deleted.map(|(ordinal, _)| ordinal).collect(),
        omitted: BTreeSet::new(),
        partial: false,
        marks: RowMarks {
            upload,
            ..RowMarks::default()
        },
    };
    let output = group.execute(command).unwrap();
    matches!(output, CommandOutput::Rows { known, .. } if !known.deferred.is_empty())
}

fn current(group: &TestGroup) -> String {
    assert_eq!(violations(&group.map), []);
    let latest: Option<Record> = group.get(&Key::Latest(EntityKey::text("c1"), samples::VIEW));
    latest.map_or("-".to_owned(), |it| {
        covey_state::row::Row::try_from(it).unwrap().values[1].to_string()
    })
}

#[test]
fn the_last_row_wins_and_a_repeated_upload_undoes_no_correction() {
    for number in 0..81_usize {
        let versions: String = [1, 3, 9, 27]
            .iter()
            .map(|it: &usize| ['1', '2', '-'][number / it % 3])
            .collect();
        for (before, per_entry) in [("", 1), ("", 4), ("1", 1), ("1", 3), ("7-8", 1), ("7-8", 2)] {
            let mut group = group();
            upload(&mut group, before, 4);
            for size in [per_entry, per_entry, 4] {
                assert_eq!(
                    upload(&mut group, &versions, size),
                    &versions[3..],
                    "{before} {versions}"
                );
            }
            upload(&mut group, "9", 1);
            let expected = if versions == "----" { "-" } else { "9" };
            assert_eq!(
                upload(&mut group, &versions, per_entry),
                expected,
                "{before} {versions}"
            );
        }
    }
}

#[test]
fn a_new_deletion_of_a_recreated_event_applies_and_stays() {
    for deletion in ["-", "2-", "-2-"] {
        let mut group = group();
        upload(&mut group, "1-2", 1);
        assert_eq!(upload(&mut group, "-2", 1), "2");
        assert_eq!(upload(&mut group, deletion, 1), "-");
        assert_eq!(upload(&mut group, "1-2", 2), "-");
        assert_eq!(upload(&mut group, "--2", 2), "-");
    }
}

#[test]
fn concurrent_and_abandoned_repeats_never_hide_the_event() {
    let mut group = group();
    upload(&mut group, "1-23", 1);
    for id in [101, 102, 103] {
        assert!(push(&mut group, id, Deferral::Allow(id), b"--"));
        assert_eq!(current(&group), "3");
    }
    for id in [101, 102] {
        push(&mut group, id, Deferral::Allow(id), b"2");
        push(&mut group, id, Deferral::Conclude(id), b"-");
        assert_eq!(current(&group), "3");
    }
}

#[test]
fn a_deferred_deletion_outlasts_other_uploads_unless_one_resumes_it() {
    for (rest, concluding, expected) in [("2", 101, "-"), ("", 102, "-"), ("2", 102, "3")] {
        let mut group = group();
        upload(&mut group, "1-23", 1);
        push(&mut group, 101, Deferral::Allow(1), b"-");
        push(&mut group, 102, Deferral::Allow(2), rest.as_bytes());
        push(&mut group, concluding, Deferral::Conclude(1), b"-");
        assert_eq!(current(&group), expected, "{rest} {concluding}");
    }
}

#[test]
fn a_deferred_deletion_becomes_a_version_before_a_new_row() {
    let mut group = group();
    for (versions, expected) in [("1-2", "2"), ("-5", "5"), ("9", "9"), ("1-2-5", "9"), ("5-", "-")] {
        assert_eq!(upload(&mut group, versions, 1), expected, "{versions}");
    }
}

#[test]
fn repeats_do_not_evict_the_versions_that_identify_them() {
    let mut group = group();
    upload(&mut group, "1-23", 1);
    for _ in 0..VERSIONS_MAX {
        assert_eq!(upload(&mut group, "-2", 1), "3");
    }
    assert_eq!(upload(&mut group, "1", 1), "3");
}
