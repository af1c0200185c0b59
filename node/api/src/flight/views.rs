//! Reads of a view: all groups in one stream for a path, or one endpoint per group for a command.

use std::mem;

use arrow_flight::{FlightData, FlightDescriptor, FlightEndpoint, FlightInfo, Ticket};
use covey_auth::Visibility;
use covey_features::push::EVENT_TIME;
use covey_features::scan::{self, Scan, ScanScope};
use covey_features::{completeness, schema};
use covey_proto::flight::{TicketRows, TicketSnapshot};
use covey_runtime::error::Failure;
use covey_state::access::project::Scope;
use covey_state::access::{Action, Object, ObjectKind};
use covey_state::catalog::InstalledView;
use covey_state::{DataType, Timestamp, Value};
use futures::TryStreamExt as _;
use prost::Message as _;

use super::command::{Command, Metadata, Plan};
use super::messages::{self, Columns};
use super::{HISTORY, Replies, Session, quorum, ticket};

const CREATED_TIME: &str = "created_time";

/// Whether a list includes a view: the caller may describe it, and the request's project owns it or it is shared with that.
pub(super) fn is_listed(visibility: &Visibility, stored: &str) -> bool {
    let is_available = visibility
        .rules()
        .is_view_available(stored, visibility.scope().project());
    (is_available || visibility.covers(ObjectKind::View, stored))
        && visibility.describes(ObjectKind::View, stored)
}

/// The flight of a path. Its only ticket is not pinned.
pub(super) fn info(scope: &Scope, view: &InstalledView, history: bool) -> Result<FlightInfo, Failure> {
    let name = &view.definition.name;
    let mut path = vec![scope.display(name).into_owned()];
    if history {
        path.push(HISTORY.to_owned());
    }
    let ticket = TicketRows {
        view: name.clone(),
        history,
        ..TicketRows::default()
    };
    Ok(FlightInfo {
        schema: messages::table_schema(&scan::columns(view))?,
        flight_descriptor: Some(FlightDescriptor::new_path(path)),
        endpoint: vec![FlightEndpoint::new().with_ticket(Ticket::new(ticket.encode_to_vec()))],
        total_records: -1,
        total_bytes: -1,
        ..FlightInfo::default()
    })
}

/// One ticket per group. The log indexes are read after the schema, so they include all rows of its last bulk load.
pub(super) async fn plan(
    session: &Session,
    command: &Command,
    mut shared: TicketRows,
) -> Result<Plan, Failure> {
    session
        .access
        .check(Action::Describe, Object::named(ObjectKind::View, &shared.view))?;
    let view = schema::usable(&session.ctx, &session.caller, &shared.view).await?;
    let mut available = scan::columns(&view);
    if shared.columns.is_empty() {
        shared.columns = available.iter().map(|(name, _)| name.clone()).collect();
    }
    if command.created_time == Some(true) && !wants_created_time(&shared) {
        shared.columns.push(CREATED_TIME.to_owned());
    }
    available.push((CREATED_TIME.to_owned(), DataType::Timestamp));
    let (_, columns) = project(&shared, &available)?;
    let pin = || ticket::pin(session, view.span.roots().collect());
    let views = [view.definition.name.as_str()];
    let pinned = completeness::when_complete(&session.ctx, &session.caller, &views, pin).await?;
    let tickets = ticket::indexes(&pinned).into_iter().map(|(group, index)| {
        let snapshot = Some(TicketSnapshot {
            groups: vec![group.get()],
            indexes: vec![index],
            view_ids: vec![view.id.get()],
            ..pinned.clone()
        });
        (
            TicketRows {
                snapshot,
                ..shared.clone()
            },
            Some(group),
        )
    });
    Ok(Plan {
        schema: messages::table_schema(&columns)?,
        tickets: tickets.collect(),
        metadata: Metadata {
            time_column: EVENT_TIME.to_owned(),
            keys: view.join_keys.iter().map(|key| key.name.clone()).collect(),
            has_event_key: !view.definition.event_key.is_empty(),
            inputs: Vec::new(),
        },
    })
}

/// Streams a ticket's rows, masking PII that the caller may not read.
pub(super) async fn read(session: &Session, rows: &TicketRows) -> Result<Replies<FlightData>, Failure> {
    let scope = if rows.history { ScanScope::History } else { ScanScope::Newest };
    let is_wanted = |column: &str| rows.columns.is_empty() || rows.columns.iter().any(|name| name == column);
    // The policy audits every PII column that it allows, so it sees only the selected ones.
    let is_hidden = |column: &str| !is_wanted(column) || session.pii_policy.hides_in_view(&rows.view, column);
    let selection = (rows.view.as_str(), scope, ticket::times(rows));
    let mut scan = Scan::begin(&session.ctx, &session.caller, selection, is_hidden).await?;
    scan.retain_columns(is_wanted);
    scan.mask_keys(|key| session.pii_policy.hides_in_view(&rows.view, key));
    // The scan would pin its log indexes only once the stream has started, and wait for the whole deadline.
    if rows.snapshot.is_none() && session.ctx.groups.degraded().is_some() {
        let roots = scan.view().span.roots().collect();
        quorum::pin_bulk(session, roots).await?;
    }
    if let Some(snapshot) = &rows.snapshot {
        ticket::check_view(scan.view(), snapshot.view_ids.first().copied())?;
        let pinned_at = Timestamp::from_micros(snapshot.at_micros);
        completeness::check_since(&session.ctx, &[&scan.view().definition.name], pinned_at)?;
        let pinned = ticket::indexes(snapshot).pop_first();
        let (group, index) = pinned.ok_or_else(|| Failure::invalid("ticket", "it names no group"))?;
        scan.restrict(group, index).await?;
        if wants_created_time(rows) {
            scan.add_created_time();
        }
    }
    let (positions, columns) = project(rows, &scan.columns())?;
    let select = move |mut table: Vec<Vec<Value>>| -> Vec<Vec<Value>> {
        let take = |position: &usize| mem::take(&mut table[*position]);
        positions.iter().map(take).collect()
    };
    messages::tables(columns, scan.tables().map_ok(select))
}

fn wants_created_time(rows: &TicketRows) -> bool {
    rows.columns.iter().any(|name| name == CREATED_TIME)
}

/// The ticket's columns, with their positions in `available`.
fn project(rows: &TicketRows, available: &[(String, DataType)]) -> Result<(Vec<usize>, Columns), Failure> {
    let names: Vec<&str> = available.iter().map(|(name, _)| name.as_str()).collect();
    let positions = ticket::projection(rows, &names)?;
    let columns = positions.iter().map(|at| available[*at].clone()).collect();
    Ok((positions, columns))
}
