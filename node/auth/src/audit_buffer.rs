//! Buffers events from requests that write nothing themselves: denials, failed logins and reads for the audit log, and token
//! last-use times.
//!
//! Events are flushed in batches every few seconds, so that rejected requests cannot flood the log. Unflushed events are lost if
//! the node stops.

mod pending;

use std::collections::BTreeMap;
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::{Failure, chain};
use covey_state::access::{AccessCommand, Action, Method, Object, ObjectKind};
use covey_state::governance::audit::{
    AGGREGATION_WINDOW_MICROS, Observation, Operation, Origin, Outcome, recordable,
};
use covey_state::machine::validation::OBSERVATIONS_MAX;
use covey_state::time_span::MINUTE;
use covey_state::{ClusterFeature, Command, GroupId, RequestId, Timestamp};
use futures::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};

use super::Requester;
pub(crate) use pending::{ANONYMOUS, Event, Pending};

/// The interval between flushes.
const FLUSH_INTERVAL: Duration = Duration::from_secs(2);
/// The maximum staleness of an active token's last-use time.
const LAST_USE_RESOLUTION_MICROS: i64 = 5 * MINUTE;

/// A node's unflushed audit events. Clones share the buffer.
#[derive(Debug, Clone, Default)]
pub struct AuditBuffer(Arc<Buffers>);

#[derive(Debug, Default)]
struct Buffers {
    events: Mutex<Pending>,
    /// The last use of each token.
    uses: Mutex<BTreeMap<String, Timestamp>>,
}

impl AuditBuffer {
    /// Records the permission that a request lacks. Admission control adds the call when the request ends.
    pub(super) fn record_denial(
        &self,
        requester: &Requester,
        permission: (Action, Object),
        request: RequestId,
    ) {
        let event = event(requester, permission, Outcome::Denied);
        self.events().open_denial(event, request);
    }

    /// Records a read of a PII column, or of a file of this object.
    pub(super) fn record_read(&self, requester: &Requester, object: Object, request: RequestId) {
        let mut event = event(requester, (Action::Read, object), Outcome::Done);
        if event.object.kind != ObjectKind::Column {
            event.operation = Operation::new("download", "");
        }
        self.events().add(event, request);
    }

    /// Records the reads among the permissions of a job or pipeline run.
    pub(super) fn record_inputs(
        &self,
        requester: &Requester,
        permissions: Vec<(Action, Object)>,
        request: &RequestId,
    ) {
        for read in permissions
            .into_iter()
            .filter(|(action, _)| *action == Action::Read)
        {
            self.events()
                .add(event(requester, read, Outcome::Done), request.clone());
        }
    }

    pub(super) fn record_token_use(&self, token: &str, now: Timestamp) {
        let mut uses = self.uses();
        match uses.get_mut(token) {
            Some(last) => *last = now,
            None => drop(uses.insert(token.to_owned(), now)),
        }
    }

    pub(super) fn events(&self) -> MutexGuard<'_, Pending> {
        self.0.events.lock()
    }

    fn uses(&self) -> MutexGuard<'_, BTreeMap<String, Timestamp>> {
        self.0.uses.lock()
    }
}

fn event(requester: &Requester, (action, object): (Action, Object), outcome: Outcome) -> Event {
    Event {
        by: recordable(&requester.principal.name),
        method: requester.principal.method,
        source: requester.source.clone(),
        action,
        outcome,
        operation: Operation::of_permission(action, &object),
        object: object.recordable(),
    }
}

/// Flushes the buffer periodically until the node stops.
pub fn run_audit_flusher(context: Context, buffer: AuditBuffer) -> BoxFuture<'static, ()> {
    // Each pass batches a burst of requests into one log entry.
    let task = context.periodic("audit", FLUSH_INTERVAL).delayed();
    task.run((context, buffer), |(context, buffer)| {
        Box::pin(flush(context, buffer))
    })
}

async fn flush(context: &Context, buffer: &AuditBuffer) -> Result<(), Failure> {
    let version = context.control.current().version();
    // Cluster version 1 has no audit log.
    let events = if version.supports(ClusterFeature::AccessControl) {
        flush_events(context, buffer).await
    } else {
        Ok(())
    };
    let uses = flush_token_uses(context, buffer).await;
    events.and(uses)
}

/// Moves the uses of PII columns by deployments into the buffer.
fn collect_column_uses(context: &Context, buffer: &AuditBuffer) {
    for (used, times) in context.column_uses.take() {
        let event = Event {
            by: recordable(&used.by),
            method: Method::Job,
            source: String::new(),
            action: Action::Read,
            outcome: Outcome::Done,
            operation: Operation::new("read column", &used.detail),
            object: Object::named(ObjectKind::Column, used.column).recordable(),
        };
        let request = Caller::internal("access").request_part(0);
        buffer.events().add_times(event, (request, times));
    }
}

async fn flush_events(context: &Context, buffer: &AuditBuffer) -> Result<(), Failure> {
    collect_column_uses(context, buffer);
    let window = context.clock.now().floor_to(AGGREGATION_WINDOW_MICROS);
    let (events, left_out) = buffer.events().drain(window);
    if left_out > 0 {
        tracing::warn!(
            left_out,
            "audit buffer is full; dropped records of denials or reads"
        );
    }
    let mut by_group: BTreeMap<GroupId, Vec<_>> = BTreeMap::new();
    for (event, counted) in events {
        let name = event.object.name.as_deref();
        let group = name.map_or(GroupId::CONTROL, |name| context.groups.group_of_name(name));
        by_group.entry(group).or_default().push((event, counted));
    }
    let mut result = Ok(());
    for (group, events) in by_group {
        for batch in events.chunks(OBSERVATIONS_MAX) {
            let Err(failure) = write_records(context, group, observations(context, batch)).await else {
                continue;
            };
            tracing::warn!(%group, reason = chain(&failure), "failed to write audit records");
            // A rejected batch would be rejected again.
            if !matches!(failure, Failure::Rejected(_)) {
                for (event, counted) in batch {
                    buffer.events().add_times(event.clone(), counted.clone());
                }
            }
            result = result.and(Err(failure));
        }
    }
    if left_out > 0 {
        let reason = format!("the buffer was full, and {left_out} were dropped");
        result = result.and(Err(Failure::internal("buffering audit records", reason)));
    }
    result
}

async fn write_records(context: &Context, group: GroupId, records: Vec<Observation>) -> Result<(), Failure> {
    injected_fault()?;
    let caller = Caller::internal("access");
    context
        .groups
        .propose_unique(&caller, group, Command::Observe(records))
        .await?;
    Ok(())
}

/// Fails while the file that the fail point names exists, with its content as the cause.
fn injected_fault() -> Result<(), Failure> {
    fail::fail_point!("audit::write", |path: Option<String>| {
        match std::fs::read_to_string(path.unwrap_or_default()) {
            Ok(cause) => Err(Failure::internal("writing audit records", cause)),
            Err(_) => Ok(()),
        }
    });
    Ok(())
}

fn observations(context: &Context, events: &[(Event, (RequestId, u64))]) -> Vec<Observation> {
    let control = context.control.current();
    let has_operations = control.version().supports(ClusterFeature::AuditOperations);
    let all = events
        .iter()
        .cloned()
        .map(|(event, (request, times))| Observation {
            by: event.by,
            origin: Origin {
                method: event.method,
                source: event.source,
                action: event.action,
                object: event.object,
                kept_micros: control.access.settings.audit_kept_micros,
                operation: has_operations.then_some(event.operation),
                on_behalf_of: None,
                creators: Vec::new(),
                account: None,
                owner: None,
            },
            outcome: event.outcome,
            request,
            times,
        });
    all.collect()
}

/// Updates the last-use times that are stale.
async fn flush_token_uses(context: &Context, buffer: &AuditBuffer) -> Result<(), Failure> {
    let uses = take(&mut *buffer.uses());
    let control = context.control.current();
    let is_stale = |(name, at): &(String, Timestamp)| {
        let recorded = control.access.token_named(name).and_then(|token| token.used_at);
        recorded.is_none_or(|recorded| recorded.plus_micros(LAST_USE_RESOLUTION_MICROS) <= *at)
    };
    let updates: Vec<(String, Timestamp)> = uses.into_iter().filter(is_stale).collect();
    if updates.is_empty() {
        return Ok(());
    }
    let command = Command::Access(AccessCommand::NoteUses(updates));
    let caller = Caller::internal("access");
    // After a failure, the token's next use updates it.
    context
        .groups
        .propose_unique(&caller, GroupId::CONTROL, command)
        .await?;
    Ok(())
}
