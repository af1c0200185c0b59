//! Bulk loads, which atomically replace all rows of a view.
//!
//! A load stages its rows under a new view id that is not yet read. One control group entry switches the view to that id; the old
//! id is then closed to pushes and its rows are deleted.
//!
//! Invariants: a read sees all rows from before a load or all from after it; a view lists every id that may still have rows, so
//! that erasure finds them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::{GroupId, Timestamp, ViewId};
use crate::key::Key;
use crate::machine::rejection::Rejection;
use crate::machine::state_reader::{Fault, StateReader};
use crate::record::Record;

/// Maximum number of entities cleared per command.
pub const CLEAR_BATCH_MAX: usize = 256;
/// Maximum number of retired ids per view awaiting cleanup.
pub const RETIRED_MAX: usize = 16;

/// A view's bulk load state.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Loads {
    /// The id and start time of the load in progress.
    #[n(0)]
    pub open: Option<(ViewId, Timestamp)>,
    /// The ids awaiting cleanup, and when each was retired.
    #[n(1)]
    pub retired: BTreeMap<ViewId, Timestamp>,
    /// The schema version created by the last load; 0 if there was none. The rows of earlier versions are gone.
    #[n(2)]
    pub since_version: u32,
    /// The log index at which each group has all rows of the last load.
    #[n(3)]
    pub whole_from: BTreeMap<GroupId, u64>,
}

/// A step of a load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum LoadCommand {
    /// Control: opens a load for the named view, replacing any open one. Returns its id and schema version.
    #[n(0)]
    Begin(#[n(0)] String),
    /// Control: switches the view to the open load's rows; see [`Loads::whole_from`].
    #[n(1)]
    Switch(#[n(0)] String, #[n(1)] ViewId, #[n(2)] BTreeMap<GroupId, u64>),
    /// Control: abandons a load, if it is the open one.
    #[n(2)]
    Abandon(#[n(0)] String, #[n(1)] ViewId),
    /// Control: records that no group has rows under a retired id any more.
    #[n(3)]
    Forget(#[n(0)] String, #[n(1)] ViewId),
    /// Data: stops accepting rows under an id.
    #[n(4)]
    Close(#[n(0)] ViewId),
    /// Data: deletes the given entities' rows and the dead letters under a closed id. The first call makes the id unreadable.
    #[n(5)]
    Clear(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::machine::packed")] Vec<EntityKey>,
    ),
}

/// The state of a retired id's rows in a data group. The discriminants are persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetiredState {
    /// All rows remain, but no more are accepted.
    Closed = 0,
    /// Some or all are gone.
    Cleared = 1,
}

impl RetiredState {
    /// The state of an id in a group; `None` if it is in use.
    pub fn of(group: &dyn StateReader, id: ViewId) -> Result<Option<Self>, Fault> {
        let number = group.get(&Key::Retired(id))?.map(u64::try_from).transpose()?;
        Ok(number.map(
            |number| {
                if number == Self::Closed as u64 { Self::Closed } else { Self::Cleared }
            },
        ))
    }
}

impl From<RetiredState> for Record {
    fn from(retired: RetiredState) -> Self {
        Self::Number(retired as u64)
    }
}

impl LoadCommand {
    /// The name of the view, in a command to the control group.
    pub const fn view(&self) -> Option<&String> {
        match self {
            Self::Begin(name) | Self::Switch(name, ..) | Self::Abandon(name, _) | Self::Forget(name, _) => {
                Some(name)
            }
            Self::Close(_) | Self::Clear(..) => None,
        }
    }
}

impl Loads {
    /// Whether there has never been a load.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Retires the open load, if there is one.
    pub fn abandon(&mut self, now: Timestamp) {
        self.retired.extend(self.open.take().map(|(id, _)| (id, now)));
    }
}

impl InstalledView {
    /// The schema that the rows of a load follow.
    ///
    /// # Errors
    /// If `load` is not the open load.
    pub fn staging_view(&self, load: ViewId) -> Result<Self, Rejection> {
        if self.loads.open.is_none_or(|(id, _)| id != load) {
            return Err(Rejection::WrongState {
                kind: "load".to_owned(),
                name: format!("{} of view {}", load.get(), self.definition.name),
                state: "not open: it has ended, another one has begun, or the view was declared anew"
                    .to_owned(),
                hint: "begin a new load".to_owned(),
            });
        }
        Ok(Self {
            id: load,
            schema_version: self.schema_version + 1,
            kept_since: None,
            loads: Loads::default(),
            ..self.clone()
        })
    }

    /// All ids that may have rows of this view: its own, that of the open load, and the retired ones.
    pub fn ids(&self) -> impl Iterator<Item = ViewId> {
        let open = self.loads.open.map(|(id, _)| id);
        [self.id]
            .into_iter()
            .chain(open)
            .chain(self.loads.retired.keys().copied())
    }
}
