//! Bulk loads: all rows of a view are replaced at once.
//!
//! The rows of a load are stored under a view id of their own, which nobody reads. One entry of the control group makes that id the view's;
//! the rows under the former one are then closed to pushes, and cleared away.
//!
//! Invariants: a read finds the rows from before a load or those after it, and never a part of either; every id that may still have rows is
//! named by its view, so an erasure finds them.

use std::collections::BTreeMap;

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::catalog::InstalledView;
use crate::entity::EntityKey;
use crate::id::{GroupId, Timestamp, ViewId};
use crate::key::Key;
use crate::record::Record;
use crate::rejection::Rejection;
use crate::state_reader::{Fault, StateReader};

/// The most entities that one command clears away.
pub const CLEARED_MAX: usize = 256;
/// The most ids of a view whose rows wait to be cleared away.
pub const RETIRED_MAX: usize = 16;

/// What loads have done to a view.
#[derive(Debug, Clone, PartialEq, Eq, Default, Encode, Decode)]
pub struct Loads {
    /// The id of the load that goes on, and when it began.
    #[n(0)]
    pub open: Option<(ViewId, Timestamp)>,
    /// The ids whose rows are not cleared away yet, and since when nobody is meant to read them.
    #[n(1)]
    pub retired: BTreeMap<ViewId, Timestamp>,
    /// The schema version that came with the last load; 0 if there was none. The rows of earlier versions are gone.
    #[n(2)]
    pub since_version: u32,
    /// For each group the log index from which on it has all rows of the last load.
    #[n(3)]
    pub whole_from: BTreeMap<GroupId, u64>,
}

/// A step of a load.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, Encode, Decode)]
pub enum LoadCommand {
    /// Control: opens a load of the view with this name, in place of one that is open. The answer has its id and schema version.
    #[n(0)]
    Begin(#[n(0)] String),
    /// Control: makes the rows of the open load those of the view; see [`Loads::whole_from`].
    #[n(1)]
    Switch(#[n(0)] String, #[n(1)] ViewId, #[n(2)] BTreeMap<GroupId, u64>),
    /// Control: gives up a load, if it is the open one.
    #[n(2)]
    Abandon(#[n(0)] String, #[n(1)] ViewId),
    /// Control: notes that no group has rows under a retired id any more.
    #[n(3)]
    Forget(#[n(0)] String, #[n(1)] ViewId),
    /// Data: takes no more rows under an id.
    #[n(4)]
    Close(#[n(0)] ViewId),
    /// Data: deletes the rows of some entities under a closed id, and the refused rows. From the first time on, nothing is read under it.
    #[n(5)]
    Clear(
        #[n(0)] ViewId,
        #[cbor(n(1), with = "crate::packed")] Vec<EntityKey>,
    ),
}

/// What a data group has done with the rows under a retired id. The numbers are stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Retired {
    /// They are all there, and no more are taken.
    Closed = 0,
    /// Some or all are gone.
    Cleared = 1,
}

impl Retired {
    /// What a group has done with an id; `None` if it is in use.
    pub fn of(group: &dyn StateReader, id: ViewId) -> Result<Option<Self>, Fault> {
        let number = group.get(&Key::Retired(id))?.map(u64::try_from).transpose()?;
        Ok(number.map(|number| {
            if number == Self::Closed as u64 {
                Self::Closed
            } else {
                Self::Cleared
            }
        }))
    }
}

impl From<Retired> for Record {
    fn from(retired: Retired) -> Self {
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
    /// Whether there has never been one.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Retires the open load, if there is one.
    pub(crate) fn abandon(&mut self, now: Timestamp) {
        self.retired.extend(self.open.take().map(|(id, _)| (id, now)));
    }
}

impl InstalledView {
    /// The schema that the rows of a load follow.
    ///
    /// # Errors
    /// If it is not the open one.
    pub fn loading(&self, load: ViewId) -> Result<Self, Rejection> {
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
