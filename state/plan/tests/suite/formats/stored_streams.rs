//! One sample of each command and record of stored streams.

use covey_state::catalog::{FeatureView, InstalledView};
use covey_state::entity::EntityKey;
use covey_state::governance::erasure::Erasure;
use covey_state::row::RowVersion;
use covey_state::rows::columnar_push::PackedRows;
use covey_state::rows::derivation::{DerivationCursor, DerivedRows, LogTime, OutboxEntry, StreamCommand};
use covey_state::rows::event::uploads::DeferredDeletion;
use covey_state::rows::event::{Event, EventVersion};
use covey_state::rows::marks::{Deferral, Upload};
use covey_state::value::Value;
use covey_state::{Command, Record};

use crate::suite::samples::{self, VIEW};
use crate::suite::world::START;

const STATE: LogTime = LogTime {
    time: START,
    index: 7,
};
const VERSION: RowVersion = RowVersion {
    event_time: START,
    created_time: START,
    log_index: 5,
    ordinal: 2,
};

fn cursor() -> DerivationCursor {
    DerivationCursor {
        history: 1 << 100,
        columns: 3,
        next: Some((EntityKey::text("c1"), VIEW, EntityKey::integer(9))),
    }
}

pub(super) fn commands() -> Vec<(&'static str, Command)> {
    let rows = [samples::payment("c1", 0, 1.0)];
    let derived = DerivedRows {
        deletions: None,
        view: VIEW,
        schema_version: 2,
        catalog: LogTime { index: 4, ..STATE },
        rows: PackedRows::new(&rows, &[]).unwrap(),
        deleted: [0].into(),
        states: vec![STATE],
    };
    let mut push = samples::push(rows.to_vec());
    if let Command::PushRows { marks, .. } = &mut push {
        marks.entity_keys = vec![vec!["card_id".to_owned()]];
    }
    let stream = FeatureView {
        stream: Some("payments".to_owned()),
        ..samples::payments()
    };
    let view = InstalledView {
        derived_in: Some(1 << 100),
        ..samples::installed(samples::payments(), 1)
    };
    let id = EntityKey::integer(9);
    let card = EntityKey::text("c1");
    let projects = ["risk".to_owned()].into();
    let acknowledge = StreamCommand::Acknowledge {
        stream: VIEW,
        entries: [3, 5].into(),
        catalog: STATE,
        covers_dropped: true,
    };
    vec![
        ("PutView.stored_stream", Command::PutView(stream)),
        ("InstallSchema.derived_in", Command::InstallSchema(view)),
        ("PushRows.entity_keys", push),
        ("PushRows.upload", restoring_push()),
        (
            "Stream.Derive",
            Command::Stream(StreamCommand::Derive(derived.into())),
        ),
        ("Stream.Acknowledge", Command::Stream(acknowledge)),
        (
            "Stream.RaiseFloor",
            Command::Stream(StreamCommand::RaiseFloor(VIEW, STATE)),
        ),
        (
            "Stream.Advance",
            Command::Stream(StreamCommand::Advance(VIEW, VIEW, cursor())),
        ),
        (
            "Stream.Expire",
            Command::Stream(StreamCommand::Expire(VIEW, vec![id.clone()])),
        ),
        ("Stream.Barrier", Command::Stream(StreamCommand::Barrier)),
        (
            "Erase.Events",
            Command::Erase(Erasure::Events {
                view: VIEW,
                events: [(card, id.clone())].into(),
            }),
        ),
        ("Erase.Notice", Command::Erase(Erasure::Notice { projects })),
        (
            "Erase.Versions",
            Command::Erase(Erasure::Versions {
                view: VIEW,
                versions: [(id, [VERSION].into())].into(),
            }),
        ),
    ]
}

pub(super) fn records() -> Vec<(&'static str, Record)> {
    let id = EntityKey::integer(9);
    let entry = OutboxEntry {
        claimed: None,
        dropped_times: Vec::new(),
        at: START,
        events: vec![id.clone()],
        dropped: vec![(id, vec![Value::Float64(1.0)])],
    };
    let mut event = Event::default();
    event.insert(EventVersion {
        row: VERSION,
        deleted: true,
    });
    event.derived_from = Some(STATE);
    vec![
        ("Outbox", entry.into()),
        ("LogTime", STATE.into()),
        ("Derivation", cursor().into()),
        ("Event.derived_from", event.into()),
        ("Event.uploads", uploaded_event().into()),
    ]
}

fn restoring_push() -> Command {
    let mut push = samples::push(vec![samples::payment("c1", 0, 1.0)]);
    if let Command::PushRows { marks, .. } = &mut push {
        marks.upload = Some(Upload {
            id: 7,
            is_restore: true,
            deferral: Some(Deferral::Conclude(8)),
        });
    }
    push
}

fn uploaded_event() -> Event {
    let mut event = Event::default();
    for (ordinal, deleted) in [(0, false), (1, true)] {
        let version = EventVersion {
            row: RowVersion { ordinal, ..VERSION },
            deleted,
        };
        event.insert(version);
        event.set_cursor(7, version);
    }
    event.defer(DeferredDeletion {
        upload: 7,
        request: 8,
        event_time: VERSION.event_time,
        is_continued: false,
    });
    event
}
