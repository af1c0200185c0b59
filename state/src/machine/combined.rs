//! Several requests in one log entry. Since cluster version 5.
//!
//! For example, four partitions of a topic each have a batch for group 2. In one entry, a card's current row and tiles are rewritten once
//! instead of four times.
//!
//! Invariant: the entry applies all its members or none, and caches the response of each under the member's own ID. So combining never
//! changes what a retry means, and the members of a rejected entry can be sent one by one.

use minicbor::{Decode, Encode};
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::machine::request::RequestId;
use crate::machine::validation::ROWS_MAX;
use crate::monitoring::prediction_log::{LogBatch, LogCommand};
use crate::rows::columnar_push::ColumnarPush;
use crate::rows::dead_letter::Provenance;

/// The maximum number of members. Together they have at most [`ROWS_MAX`] rows.
pub const MEMBERS_MAX: usize = 512;

/// The members of an entry, each with its request ID.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, Encode, Decode)]
pub enum Combined {
    /// Valid, complete rows from partitions of topics, for one schema of a view without an event key.
    #[n(0)]
    Pushes(#[n(0)] Vec<(RequestId, ColumnarPush)>),
    /// Logged predictions of different deployments.
    #[n(1)]
    Appends(#[n(0)] Vec<(RequestId, LogBatch)>),
}

impl Combined {
    /// A request as the only member, if it is of a kind that can be combined.
    pub fn of(id: &RequestId, command: &Command) -> Option<Self> {
        match command {
            Command::PushColumns(push) if is_plain(push) => {
                Some(Self::Pushes(vec![(id.clone(), (**push).clone())]))
            }
            Command::Log(LogCommand::Append(batch)) => Some(Self::Appends(vec![(id.clone(), batch.clone())])),
            _ => None,
        }
    }

    /// The request IDs of the members, in order.
    pub fn ids(&self) -> Vec<&RequestId> {
        match self {
            Self::Pushes(pushes) => pushes.iter().map(|(id, _)| id).collect(),
            Self::Appends(batches) => batches.iter().map(|(id, _)| id).collect(),
        }
    }

    /// The number of rows of all members.
    pub fn rows(&self) -> usize {
        match self {
            Self::Pushes(pushes) => {
                let counts = pushes.iter().map(|(_, push)| push.rows.count().unwrap_or(0));
                counts.sum()
            }
            Self::Appends(batches) => {
                let tables = batches.iter().flat_map(|(_, batch)| &batch.tables);
                tables.map(|table| table.rows.len()).sum()
            }
        }
    }

    /// Adds the members of another entry, or returns them if they cannot share this one.
    pub fn absorb(&mut self, other: Self) -> Result<(), Self> {
        let ids = self.ids();
        let added = other.ids();
        let fits = ids.len() + added.len() <= MEMBERS_MAX && self.rows() + other.rows() <= ROWS_MAX;
        if !fits || added.iter().any(|id| ids.contains(id)) {
            return Err(other);
        }
        match (self, other) {
            (Self::Pushes(pushes), Self::Pushes(added)) if has_one_schema(pushes.iter().chain(&added)) => {
                pushes.extend(added);
            }
            (Self::Appends(batches), Self::Appends(added)) if !shares_deployment(batches, &added) => {
                batches.extend(added);
            }
            (_, other) => return Err(other),
        }
        Ok(())
    }
}

/// Whether the rows come from a partition, and the node expects each to be stored as a new event.
pub fn is_plain(push: &ColumnarPush) -> bool {
    let Some(Provenance::Source(read)) = &push.provenance else {
        return false;
    };
    let has_rejections = !(read.raw.is_empty() && read.keyless.is_empty() && push.faults.is_empty());
    let is_complete = push.deleted.is_empty() && !push.partial;
    read.unit.is_partition() && !has_rejections && is_complete && push.marks.is_empty()
}

/// Whether all pushes are for the same version of one view.
pub fn has_one_schema<'a>(pushes: impl IntoIterator<Item = &'a (RequestId, ColumnarPush)>) -> bool {
    let mut schemas = pushes
        .into_iter()
        .map(|(_, push)| (push.view, push.schema_version));
    let first = schemas.next();
    schemas.all(|schema| Some(schema) == first)
}

fn shares_deployment(batches: &[(RequestId, LogBatch)], added: &[(RequestId, LogBatch)]) -> bool {
    let is_listed = |name: &str| batches.iter().any(|(_, batch)| batch.deployment == name);
    added.iter().any(|(_, batch)| is_listed(&batch.deployment))
}
