//! Bulk loads, which atomically replace all rows of a view.
//!
//! A load stages its rows under a new view id that is not yet read. One control group entry switches the view to that id; the old
//! id is then closed to pushes and its rows are dropped: each replica's compactions remove them, at different times.
//!
//! Invariants: a read sees all rows from before a load or all from after it; a view lists every id that may still have rows, so
//! that erasure finds them; no decision depends on a dropped row.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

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
/// The record under [`Key::Columnar`] until a group has a row under the id. Since cluster version 5.
pub const NO_ROWS: Record = Record::Number(0);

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
    /// Data: closes an id, makes it unreadable and leaves its rows to compactions. Needs cluster version 5.
    #[n(6)]
    Drop(#[n(0)] ViewId),
}

/// The state of a retired id's rows in a data group. The discriminants are persisted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetiredState {
    /// All rows remain, but no more are accepted.
    Closed = 0,
    /// Some or all are gone.
    Cleared = 1,
    /// Each replica may still have any of them.
    Dropped = 2,
}

impl RetiredState {
    /// The state of an id in a group; `None` if it is in use.
    pub fn of(group: &dyn StateReader, id: ViewId) -> Result<Option<Self>, Fault> {
        let number = group.get(&Key::Retired(id))?.map(u64::try_from).transpose()?;
        Ok(number.map(Self::from_number))
    }

    /// The state with this persisted number.
    pub const fn from_number(number: u64) -> Self {
        match number {
            0 => Self::Closed,
            2 => Self::Dropped,
            _ => Self::Cleared,
        }
    }

    /// Whether a group still has all rows under an id.
    pub fn is_readable(group: &dyn StateReader, id: ViewId) -> Result<bool, Fault> {
        Ok(matches!(Self::of(group, id)?, None | Some(Self::Closed)))
    }

    /// Whether a group has dropped the rows under an id.
    pub fn is_dropped(group: &dyn StateReader, id: ViewId) -> Result<bool, Fault> {
        Ok(Self::of(group, id)? == Some(Self::Dropped))
    }

    /// The ids whose rows a group has dropped.
    pub fn dropped_ids(group: &dyn StateReader) -> Result<BTreeSet<ViewId>, Fault> {
        let mut ids = BTreeSet::new();
        group.scan(&Key::Retired(ViewId::new(0)), &mut |key, record| {
            let Key::Retired(id) = key else {
                return ControlFlow::Break(());
            };
            if record == Self::Dropped.into() {
                ids.insert(id);
            }
            ControlFlow::Continue(())
        })?;
        Ok(ids)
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
            Self::Close(_) | Self::Clear(..) | Self::Drop(_) => None,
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
