//! Command descriptors: JSON objects that `GetFlightInfo` turns into endpoints over one snapshot.

use arrow_flight::{FlightDescriptor, FlightEndpoint, FlightInfo, Ticket};
use bytes::Bytes;
use covey_proto::flight::TicketRows;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::Scope;
use covey_state::{ClusterFeature, ClusterVersion, GroupId, Rejection};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::ticket::Source;
use super::{Session, files, join, predictions, quorum, score, views};

/// The default number of rows at which an endpoint of a file or a prediction log ends.
const ENDPOINT_ROWS: u64 = 1_000_000;
/// The maximum size of a command in bytes.
const COMMAND_BYTES_MAX: usize = 256 << 10;

/// A command. The Flight page of the manual describes its fields.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Command {
    view: String,
    dataset: String,
    job: String,
    predictions: String,
    join: String,
    score: String,
    history: Option<bool>,
    pub(super) created_time: Option<bool>,
    pub(super) version: Option<u64>,
    columns: Option<Vec<String>>,
    from_micros: Option<i64>,
    until_micros: Option<i64>,
    endpoint_rows: Option<u64>,
    as_of: Option<String>,
    pub(super) as_of_micros: Option<i64>,
    pub(super) raw: Option<bool>,
}

/// The result of a command.
pub(super) struct Plan {
    pub(super) schema: Bytes,
    /// Each ticket with the group that stores its rows, if there is a single one.
    pub(super) tickets: Vec<(TicketRows, Option<GroupId>)>,
    pub(super) metadata: Metadata,
}

/// The `app_metadata` of a command's `FlightInfo`.
#[derive(Debug, Default, Serialize)]
pub(super) struct Metadata {
    /// The column that time bounds or `as_of` apply to; empty if there is none.
    pub(super) time_column: String,
    /// The join keys of a view, or those of the first view of a service.
    pub(super) keys: Vec<String>,
    /// For a view: whether it has an event key, and so accepts deletions.
    pub(super) has_event_key: bool,
    /// The names and types of the columns that an exchange reads.
    pub(super) inputs: Vec<(String, String)>,
}

impl Command {
    /// Parses a descriptor's command.
    pub(super) fn parse(json: &[u8]) -> Result<Self, Failure> {
        if json.len() > COMMAND_BYTES_MAX {
            let reason = format!("it has {} bytes; the limit is {COMMAND_BYTES_MAX}", json.len());
            return Err(Failure::invalid("cmd", reason));
        }
        serde_json::from_slice(json).map_err(|error| Failure::invalid("cmd", error.to_string()))
    }

    /// Pins a snapshot and divides its rows into tickets.
    pub(super) async fn plan(self, session: Session) -> Result<Plan, Failure> {
        check_version(session.ctx.control.current().version())?;
        let (source, ticket) = self.ticket(session.caller.scope())?;
        match source {
            Source::View => views::plan(&session, &self, ticket).await,
            Source::Dataset | Source::Job => {
                quorum::require(&session).await?;
                files::plan(&session, &self, ticket).await
            }
            Source::Predictions => predictions::plan(&session, &self, ticket).await,
            Source::Join => join::plan(&session.for_exchange().await?, ticket).await,
            Source::Score => score::plan(&session.for_exchange().await?, &self, ticket).await,
        }
    }

    /// The number of rows at which an endpoint ends.
    pub(super) fn endpoint_rows(&self) -> u64 {
        self.endpoint_rows.unwrap_or(ENDPOINT_ROWS)
    }

    /// The fields that all tickets of the command share, with stored names.
    fn ticket(&self, scope: &Scope) -> Result<(Source, TicketRows), Failure> {
        let ticket = TicketRows {
            view: scope.resolve(&self.view).into_owned(),
            history: !self.view.is_empty() && self.history.unwrap_or(true),
            dataset: scope.resolve(&self.dataset).into_owned(),
            job: scope.resolve_label(&self.job).into_owned(),
            predictions: scope.resolve(&self.predictions).into_owned(),
            join: scope.resolve(&self.join).into_owned(),
            score: scope.resolve(&self.score).into_owned(),
            columns: self.columns.clone().unwrap_or_default(),
            from_micros: self.from_micros.into_iter().collect(),
            until_micros: self.until_micros.into_iter().collect(),
            time_column: self.as_of.clone().unwrap_or_default(),
            raw: false,
            snapshot: None,
        };
        let source = Source::of("cmd", &ticket)?;
        self.check_fields(source)?;
        Ok((source, ticket))
    }

    /// Rejects fields that would have no effect.
    fn check_fields(&self, source: Source) -> Result<(), Failure> {
        let is_read = !matches!(source, Source::Join | Source::Score);
        let is_view = source == Source::View;
        let is_score = source == Source::Score;
        let fields = [
            ("history", self.history.is_some(), is_view),
            ("created_time", self.created_time.is_some(), is_view),
            ("version", self.version.is_some(), source == Source::Dataset),
            ("columns", self.columns.is_some(), is_read),
            ("from_micros", self.from_micros.is_some(), is_read),
            ("until_micros", self.until_micros.is_some(), is_read),
            ("endpoint_rows", self.endpoint_rows.is_some(), is_read && !is_view),
            ("as_of", self.as_of.is_some(), !is_read),
            (
                "as_of_micros",
                self.as_of_micros.is_some(),
                is_score && self.as_of.is_none(),
            ),
            ("raw", self.raw.is_some(), is_score),
        ];
        if let Some((field, ..)) = fields
            .into_iter()
            .find(|(_, is_set, applies)| *is_set && !*applies)
        {
            return Err(Failure::invalid(
                field,
                "it does not apply to this command; remove it",
            ));
        }
        if self.columns.as_ref().is_some_and(Vec::is_empty) {
            return Err(Failure::invalid(
                "columns",
                "the list is empty; omit it to read all columns",
            ));
        }
        match self.endpoint_rows {
            Some(0) => Err(Failure::invalid(
                "endpoint_rows",
                "it is 0, and must be at least 1",
            )),
            _ => Ok(()),
        }
    }
}

impl Plan {
    /// The response to `descriptor`.
    pub(super) fn into_info(self, ctx: &Context, descriptor: FlightDescriptor) -> FlightInfo {
        let catalog = ctx.control.current();
        let scheme = if ctx.config.tls.is_some() { "grpc+tls" } else { "grpc+tcp" };
        let mut endpoints = Vec::with_capacity(self.tickets.len());
        for (number, (ticket, group)) in self.tickets.into_iter().enumerate() {
            let placement = group.and_then(|group| catalog.placements.get(&group));
            let members = placement.into_iter().flat_map(|placement| placement.members());
            let mut nodes: Vec<_> = members.filter_map(|node| catalog.nodes.get(&node)).collect();
            // Clients try the locations in order, so rotating them spreads the load.
            let first = number.checked_rem(nodes.len()).unwrap_or(0);
            nodes.rotate_left(first);
            let mut endpoint = FlightEndpoint::new().with_ticket(Ticket::new(ticket.encode_to_vec()));
            for node in nodes {
                endpoint = endpoint.with_location(format!("{scheme}://{}", node.api_addr));
            }
            endpoints.push(endpoint);
        }
        let metadata = serde_json::to_vec(&self.metadata).expect("strings and lists are valid JSON");
        FlightInfo {
            schema: self.schema,
            flight_descriptor: Some(descriptor),
            endpoint: endpoints,
            total_records: -1,
            total_bytes: -1,
            ordered: false,
            app_metadata: metadata.into(),
        }
    }
}

/// Nodes of earlier releases would ignore a ticket's snapshot, and return all rows of a view for each endpoint.
fn check_version(version: ClusterVersion) -> Result<(), Failure> {
    if version.supports(ClusterFeature::BulkReads) {
        return Ok(());
    }
    Err(Failure::Rejected(Rejection::WrongState {
        kind: "cluster version".to_owned(),
        name: version.to_string(),
        state: "too old for Flight commands".to_owned(),
        hint: "finish the upgrade with `covey upgrade finalize`".to_owned(),
    }))
}
