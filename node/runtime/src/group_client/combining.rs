//! Lets requests that a node sends to a group at about the same time share a log entry; see [`covey_state::machine::combined`].
//!
//! The first request opens an entry, waits briefly for others, and proposes it for all. If that fails, or the request is dropped, the others
//! are sent one by one. That is safe whatever became of the entry, because the group recognizes each member by its own ID.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use covey_state::machine::combined::Combined;
use covey_state::machine::output::CommandOutput;
use covey_state::{ClusterFeature, Command, GroupId, Request, RequestId};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout_at};
use uuid::Uuid;

use super::{AppliedCommand, GroupClient};
use crate::caller::Caller;
use crate::error::Failure;

/// The entries that still take members, by group and their own request ID.
#[derive(Clone, Default)]
pub(super) struct OpenEntries(Arc<Mutex<BTreeMap<EntryKey, OpenEntry>>>);

type EntryKey = (GroupId, u128);

struct OpenEntry {
    members: Combined,
    /// One for each member but the first.
    replies: Vec<oneshot::Sender<AppliedCommand>>,
}

enum Role<'a> {
    Proposer(Proposer<'a>),
    Member(oneshot::Receiver<AppliedCommand>),
}

/// The first member's hold on an open entry. Dropping it releases the others.
struct Proposer<'a> {
    entries: &'a OpenEntries,
    key: EntryKey,
}

impl GroupClient {
    /// Like [`Self::submit`], but waits up to `linger` for requests that can share the log entry. Audited requests never do.
    pub async fn submit_combined(
        &self,
        caller: &Caller,
        group: GroupId,
        request: &mut Request,
        linger: Duration,
    ) -> Result<AppliedCommand, Failure> {
        let version = self.parts.control.current().version();
        if version.supports(ClusterFeature::CombinedRequests)
            && request.origin.is_none()
            && let Some(member) = Combined::of(&request.id, &request.command)
        {
            let applied = match self.open_entries.join(group, member) {
                Role::Proposer(proposer) => self.propose_entry(caller, proposer, linger).await?,
                Role::Member(reply) => timeout_at(caller.deadline, reply).await.ok().and_then(Result::ok),
            };
            if let Some(applied) = applied {
                return Ok(applied);
            }
        }
        self.submit(caller, group, request).await
    }

    /// Returns the first member's response, or `None` if the members must be sent one by one.
    async fn propose_entry(
        &self,
        caller: &Caller,
        proposer: Proposer<'_>,
        linger: Duration,
    ) -> Result<Option<AppliedCommand>, Failure> {
        // sleep: the other members arrive meanwhile.
        sleep(linger).await;
        let Some(entry) = proposer.close().filter(|it| !it.replies.is_empty()) else {
            return Ok(None);
        };
        let (group, id) = proposer.key;
        let command = Command::Combine(entry.members);
        let applied = match self
            .propose(caller, group, RequestId::Unique(id, 0), command)
            .await
        {
            Ok(applied) => applied,
            Err(Failure::Rejected(_)) => return Ok(None),
            Err(failure) => return Err(failure),
        };
        let CommandOutput::Combined(responses) = applied.response else {
            return Ok(None);
        };
        let position = applied.position;
        let mut responses = responses
            .into_iter()
            .map(|response| AppliedCommand { response, position });
        let own = responses.next();
        for (reply, response) in entry.replies.into_iter().zip(responses) {
            // An error means that the member has stopped waiting.
            drop(reply.send(response));
        }
        Ok(own)
    }
}

impl OpenEntries {
    /// Adds a request to an open entry that can take it, or else opens one.
    fn join(&self, group: GroupId, mut member: Combined) -> Role<'_> {
        let mut entries = self.0.lock();
        for (_, entry) in entries.range_mut((group, 0)..=(group, u128::MAX)) {
            if let Err(returned) = entry.members.absorb(member) {
                member = returned;
                continue;
            }
            let (reply, response) = oneshot::channel();
            entry.replies.push(reply);
            return Role::Member(response);
        }
        let key = (group, Uuid::new_v4().as_u128());
        let entry = OpenEntry {
            members: member,
            replies: Vec::new(),
        };
        entries.insert(key, entry);
        Role::Proposer(Proposer { entries: self, key })
    }
}

impl Proposer<'_> {
    fn close(&self) -> Option<OpenEntry> {
        self.entries.0.lock().remove(&self.key)
    }
}

impl Drop for Proposer<'_> {
    fn drop(&mut self) {
        self.close();
    }
}
