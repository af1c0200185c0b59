//! Turns the steps of a sequence into requests, and applies them to a group.

use std::collections::{BTreeMap, BTreeSet};

use covey_state::catalog::window::Function;
use covey_state::catalog::{Column, FeatureView, InstalledView, Rule};
use covey_state::entity::EntityKey;
use covey_state::producer::ProducerId;
use covey_state::row::IncomingRow;
use covey_state::rows::columnar_push::{ColumnarPush, PackedRows};
use covey_state::rows::dead_letter::{Provenance, ReplayedRow, SourcePositions, SourceUnit, TracedPush};
use covey_state::rows::derivation::{DerivedRows, LogTime, StreamCommand};
use covey_state::rows::marks::{self, RowMarks, Upload};
use covey_state::rows::suppression::{HashKey, ListFile, SuppressionCommand, SuppressionLevel};
use covey_state::time_span::DAY;
use covey_state::{
    ClusterVersion, Command, DataType, Decision, Digest, GroupId, RequestId, Timestamp, Value,
};

use super::sequence::{
    AMOUNT_MAX, Deferral, Derivation, Letter, Push, Report, Route, Sequence, Shape, Step, UploadPart,
};
use crate::suite::samples::{self, VIEW};
use crate::suite::world::{START, TestGroup};

/// A group with one view.
pub(super) struct Driver {
    pub(super) group: TestGroup,
    /// The newest schema.
    pub(super) view: InstalledView,
    waited_micros: i64,
}

impl Driver {
    pub(super) fn new(sequence: &Sequence, version: ClusterVersion) -> Self {
        let view = InstalledView {
            derived_in: (sequence.shape == Shape::Derived).then_some(1),
            ..samples::installed(definition(sequence, version), 1)
        };
        Self {
            group: TestGroup::at_version(version, [Command::InstallSchema(view.clone())]),
            view,
            waited_micros: 0,
        }
    }

    pub(super) fn apply(&mut self, step: &Step) -> Decision {
        let command = match step {
            Step::Push(push) => push_command(push),
            Step::Derive(derivations) => derive_command(derivations, self.view.schema_version),
            Step::AddColumn => {
                self.view.schema_version += 1;
                let name = format!("added_{}", self.view.schema_version);
                self.view.definition.columns.push(column(&name));
                Command::InstallSchema(self.view.clone())
            }
            Step::Wait => {
                self.waited_micros += 2 * DAY;
                Command::Stream(StreamCommand::Barrier)
            }
            Step::Suppress { is_only_for_sources } => suppress_command(*is_only_for_sources),
        };
        let mut request = self.group.request(command);
        request.at = request.at.plus_micros(self.waited_micros);
        if let Step::Push(push) = step
            && let Some(producer) = push.producer
        {
            request.id = RequestId::Producer(producer_name(producer), self.group.index, 0);
        }
        self.group.apply(&request)
    }
}

pub(super) fn entity(card: u64) -> EntityKey {
    EntityKey::text(format!("c{card}"))
}

pub(super) fn timestamp(micros: i64) -> Timestamp {
    START.plus_micros(micros)
}

fn column(name: &str) -> Column {
    Column {
        name: name.to_owned(),
        data_type: DataType::Int64,
        nullable: true,
        rules: Vec::new(),
        pii: false,
        renamed_from: None,
        model_readers: Vec::new(),
    }
}

fn definition(sequence: &Sequence, version: ClusterVersion) -> FeatureView {
    let payment = Column {
        nullable: false,
        ..column("payment_id")
    };
    let amount = Column {
        nullable: !sequence.requires_amount,
        rules: vec![Rule::Max(AMOUNT_MAX as f64)],
        ..column("amount")
    };
    let event_key = match sequence.shape {
        Shape::Keyless => None,
        Shape::Stream if version >= ClusterVersion::V4 => Some("card_id"),
        Shape::Keyed | Shape::Forwarded | Shape::Stream | Shape::Derived => Some("payment_id"),
    };
    let stream = match sequence.shape {
        Shape::Keyless | Shape::Keyed => None,
        Shape::Stream => Some("payments"),
        Shape::Forwarded | Shape::Derived => Some("events"),
    };
    let functions = [Function::Count, Function::Sum, Function::Last];
    FeatureView {
        columns: vec![payment, amount, column("label")],
        aggregates: functions
            .map(|it| samples::aggregate("amount", it, 2 * DAY))
            .to_vec(),
        event_key: event_key.into_iter().map(str::to_owned).collect(),
        stream: stream.map(str::to_owned),
        ttl_micros: Some(2 * DAY),
        retention_micros: sequence.has_retention.then_some(3 * DAY),
        ..samples::payments()
    }
}

fn row(report: &Report, schema_version: u32, omitted: &BTreeSet<usize>) -> IncomingRow {
    let mut values = vec![Some(report.payment), Some(report.amount), report.label];
    values.resize(2 + schema_version as usize, report.added);
    for position in omitted {
        values[*position] = None;
    }
    IncomingRow {
        key: vec![Value::String(format!("c{}", report.card))],
        event_time: timestamp(report.event_time),
        created_time: timestamp(report.created()),
        values: values
            .iter()
            .map(|it| it.map_or(Value::Null, Value::Int64))
            .collect(),
    }
}

fn ordinals(reports: &[Report], is_wanted: impl Fn(&Report) -> bool) -> BTreeSet<u32> {
    let wanted = (0..).zip(reports).filter(|(_, report)| is_wanted(report));
    wanted.map(|(ordinal, _)| ordinal).collect()
}

fn push_command(push: &Push) -> Command {
    let reports = &push.reports;
    let schema_version = push.schema_version;
    let omitted: BTreeSet<usize> = push
        .kept
        .map(|it| it + 1)
        .into_iter()
        .chain(push.unsent)
        .collect();
    let rows: Vec<IncomingRow> = reports
        .iter()
        .map(|it| row(it, schema_version, &omitted))
        .collect();
    let faults = ordinals(reports, |it| it.is_faulty).into_iter();
    let faults = faults.map(|it| (it, "unreadable".to_owned())).collect();
    let mut copies: Vec<u32> = reports.iter().map(|it| it.copy).collect();
    if copies.iter().all(|copy| *copy == 0) {
        copies.clear();
    }
    let deleted = ordinals(reports, |it| it.is_deletion);
    let partial = push.kept.is_some();
    let marks = RowMarks {
        timed: ordinals(reports, |it| it.created_time == Some(it.event_time)),
        is_recorded: push.is_recorded,
        upload: push.upload.map(upload),
        ..RowMarks::default()
    };
    let provenance = match &push.route {
        Route::Rows => {
            return Command::PushRows {
                view: VIEW,
                schema_version,
                rows,
                faults,
                copies,
                deleted,
                omitted,
                partial,
                marks,
            };
        }
        Route::Columns => {
            let rows = PackedRows::new(&rows, &copies).unwrap();
            let push = ColumnarPush {
                view: VIEW,
                schema_version,
                rows,
                faults,
                deleted,
                omitted,
                partial,
                marks,
                provenance: None,
            };
            return Command::PushColumns(push.into());
        }
        Route::File => source(rows.len(), Some("1".to_owned())),
        Route::Partition => source(rows.len(), None),
        Route::Replay(letters) => Provenance::Replay(letters.iter().map(replayed_row).collect()),
    };
    let push = TracedPush {
        view: VIEW,
        schema_version,
        rows,
        faults,
        copies,
        deleted,
        omitted,
        provenance,
        partial,
        marks,
    };
    Command::PushTraced(push.into())
}

const fn upload(part: UploadPart) -> Upload {
    let deferral = match part.deferral {
        Deferral::Never => None,
        Deferral::Allow(request) => Some(marks::Deferral::Allow(request)),
        Deferral::Conclude(request) => Some(marks::Deferral::Conclude(request)),
    };
    Upload {
        deferral,
        ..Upload::new(part.id)
    }
}

fn source(rows: usize, file_version: Option<String>) -> Provenance {
    Provenance::Source(SourcePositions {
        unit: SourceUnit {
            source: "lake".to_owned(),
            source_id: 1,
            name: "0".to_owned(),
            file_version,
        },
        positions: (0..rows as u64).collect(),
        raw: BTreeMap::new(),
        keyless: Vec::new(),
    })
}

fn replayed_row(letter: &Letter) -> ReplayedRow {
    let stored_at = match letter.rejected_at {
        Some(index) => (GroupId::new(1), (index, 0)),
        None => (GroupId::new(2), (1, 0)),
    };
    ReplayedRow {
        letter: Digest::of(&letter.id.to_be_bytes()),
        number: 0,
        stored_at,
        producer: letter.producer.and_then(|it| ProducerId::of(&producer_name(it))),
    }
}

fn producer_name(number: u64) -> String {
    format!("producer-{number}")
}

fn derive_command(derivations: &[Derivation], schema_version: u32) -> Command {
    let mut reports = Vec::new();
    let mut states = Vec::new();
    for derivation in derivations {
        reports.extend_from_slice(&derivation.versions);
        let state = LogTime {
            time: timestamp(derivation.state as i64),
            index: derivation.state,
        };
        states.resize(reports.len(), state);
    }
    let rows = reports.iter().map(|it| row(it, schema_version, &BTreeSet::new()));
    let derived = DerivedRows {
        view: VIEW,
        schema_version,
        catalog: LogTime::default(),
        rows: PackedRows::new(&rows.collect::<Vec<_>>(), &[]).unwrap(),
        deleted: ordinals(&reports, |it| it.is_deletion),
        states,
        deletions: None,
    };
    Command::Stream(StreamCommand::Derive(derived.into()))
}

/// Copies a control group's suppression list, which has the first card.
fn suppress_command(is_only_for_sources: bool) -> Command {
    let level = if is_only_for_sources {
        SuppressionLevel::Sources
    } else {
        SuppressionLevel::Pushes
    };
    let key = HashKey::new([7; 32]);
    let hash = key.hash(
        "default",
        &["card_id".to_owned()],
        &[Value::String("c0".to_owned())],
    );
    let commands = [
        SuppressionCommand::CreateKey(key),
        SuppressionCommand::Set([hash].into(), level),
    ];
    let control = TestGroup::at_version(ClusterVersion::V4, commands.map(Command::Suppress));
    let ListFile { keys, entries } = ListFile::read(&control.map).unwrap();
    let revision = entries[&hash].revision;
    Command::Suppress(SuppressionCommand::Replicate(keys, entries, revision))
}
