//! The checkpoint of a whole table, stored as JSON in one mark.

use std::collections::BTreeMap;

use covey_runtime::error::Failure;
use covey_state::Rejection;
use covey_state::rows::source::{Counts, IngestPosition, Mark, MarkChange, MarkIssue};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::sources::session::IngestSession;

/// The name of the mark. No data file has it, because it is a hidden name.
pub(in crate::sources) const CURSOR: &str = "_table";

/// The mark as this reader last saw it.
pub(in crate::sources) struct Cursor(Option<Mark>);

impl Cursor {
    pub(in crate::sources) async fn load(session: &IngestSession) -> Result<Self, Failure> {
        let marks = session.marks(&[CURSOR.to_owned()]).await?;
        Ok(Self(marks.into_iter().next().flatten()))
    }

    /// The stored value, if any.
    pub(in crate::sources) fn value<T: DeserializeOwned>(&self) -> Option<T> {
        match &self.0.as_ref()?.reached {
            IngestPosition::File(json) => serde_json::from_str(json).ok(),
            IngestPosition::Offsets(_) => None,
        }
    }

    /// Whether it was written by the cluster from which this one was restored, so that it does not describe the view's rows.
    pub(in crate::sources) fn is_inherited(&self, session: &IngestSession) -> bool {
        self.0
            .as_ref()
            .is_some_and(|mark| mark.cluster != session.cluster)
    }

    /// Stores a value with an optional error, atomically with counts and other marks.
    pub(in crate::sources) async fn store(
        &mut self,
        session: &IngestSession,
        (value, error): (&(impl Serialize + Sync), Option<String>),
        counts: Counts,
        mut marks: BTreeMap<String, MarkChange>,
    ) -> Result<(), Failure> {
        let json = serde_json::to_string(value).expect("checkpoints have only string keys");
        let to = Some(Mark {
            issue: error.map(MarkIssue::Failed),
            ..session.checkpoint(IngestPosition::File(json))
        });
        if to != self.0 {
            let from = self.0.clone();
            let to = to.clone();
            marks.insert(CURSOR.to_owned(), MarkChange { from, to });
        }
        session.commit(marks, counts).await?;
        self.0 = to;
        Ok(())
    }

    /// Fails if another reader has stored a value since.
    pub(in crate::sources) async fn check_unchanged(&self, session: &IngestSession) -> Result<(), Failure> {
        if Self::load(session).await?.0 == self.0 {
            return Ok(());
        }
        Err(Failure::Rejected(Rejection::Conflict {
            kind: "checkpoint".to_owned(),
            name: CURSOR.to_owned(),
            expected: "the one that this reader saw".to_owned(),
            found: "another".to_owned(),
        }))
    }
}
