//! Arrow Flight: bulk reads and writes as record batches, and joins and scoring for distributed clients.
//!
//! Invariants: a ticket grants nothing, and every use is authorized, masked and audited like the equivalent RPC; descriptors have the
//! names of the request's project, and tickets have stored names, so a ticket means the same in every project.

mod command;
mod exchange;
mod files;
mod join;
mod messages;
mod method_filter;
mod predictions;
mod quorum;
mod score;
mod ticket;
mod views;

use std::pin::Pin;

use arrow_flight::flight_service_server::{FlightService, FlightServiceServer};
use arrow_flight::{self as flight, FlightData, FlightDescriptor, FlightInfo};
use bytes::Bytes;
use covey_auth::{FileAccess, PiiPolicy};
use covey_features::push::{self, PushSummary};
use covey_features::{catalog, schema};
use covey_http::admission::{ErrorFilter, Guard};
use covey_http::arrow_table::{Inference, TableDecoder};
use covey_proto::metadata::ALLOW_STALE;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::access::project::Scope;
use covey_state::access::{Action, Object, ObjectKind};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use self::command::Command;
use self::method_filter::MethodFilter;
use self::ticket::Source;
use crate::conversion::destination_types;
use crate::features::REQUEST_BYTES_MAX;
use crate::features::pushes::{broken_stream, parse_push, push_reply};

const HISTORY: &str = "history";
/// The maximum number of rejected rows listed in a put result. All rejected rows become dead letters.
const REJECTED_ROWS_MAX: usize = 100;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The implementation of the service.
pub struct FlightApi {
    ctx: Context,
}

/// The node and the caller of one request.
struct Session {
    ctx: Context,
    caller: Caller,
    pii_policy: PiiPolicy,
    errors: ErrorFilter,
    /// Checks the permissions that the authorization table cannot derive from the request.
    access: FileAccess,
    /// Whether the request has the header that allows stale state.
    accepts_stale: bool,
}

impl Session {
    /// The session of a join or scoring. Without a quorum, it uses stale state if the request allows that, and otherwise fails.
    async fn for_exchange(mut self) -> Result<Self, Failure> {
        if self.accepts_stale {
            self.caller = self.caller.allowing_stale();
        } else {
            quorum::require(&self).await?;
        }
        Ok(self)
    }
}

impl FlightApi {
    /// The gRPC service of a running node.
    pub fn server(ctx: Context) -> MethodFilter<FlightServiceServer<Self>> {
        MethodFilter(FlightServiceServer::new(Self { ctx }).max_decoding_message_size(REQUEST_BYTES_MAX))
    }

    fn session<T>(&self, request: &Request<T>) -> Result<Session, Failure> {
        Ok(Session {
            ctx: self.ctx.clone(),
            caller: Caller::of(request),
            pii_policy: Guard::pii_policy(request.extensions()),
            errors: ErrorFilter::of(request.extensions()),
            access: Guard::files(request.extensions())?,
            accepts_stale: request
                .metadata()
                .get(ALLOW_STALE)
                .is_some_and(|value| value == "true"),
        })
    }

    async fn info(&self, request: Request<FlightDescriptor>) -> Result<FlightInfo, Failure> {
        if request.get_ref().path.is_empty() && !request.get_ref().cmd.is_empty() {
            let session = self.session(&request)?;
            let descriptor = request.into_inner();
            let plan = Command::parse(&descriptor.cmd)?.plan(session).await?;
            return Ok(plan.into_info(&self.ctx, descriptor));
        }
        let (view, history) = match request.get_ref().path.as_slice() {
            [view] => (view, false),
            [view, extent] if extent == HISTORY => (view, true),
            other => {
                let reason = format!("{other:?} must be a view name, optionally followed by `{HISTORY}`");
                return Err(Failure::invalid("path", reason));
            }
        };
        let caller = Caller::of(&request);
        let name = caller.scope().resolve(view);
        Guard::visibility(request.extensions())?
            .require(Action::Describe, Object::named(ObjectKind::View, &*name))?;
        let view = schema::usable(&self.ctx, &caller, &name).await?;
        views::info(caller.scope(), &view, history)
    }

    async fn get(&self, request: Request<flight::Ticket>) -> Result<Replies<FlightData>, Status> {
        let session = self.session(&request)?;
        let (source, ticket) = ticket::parse(&self.ctx, request.into_inner().ticket)?;
        Ok(match source {
            Source::View => views::read(&session, &ticket).await?,
            Source::Dataset | Source::Job => {
                quorum::require(&session).await?;
                files::read(session, &ticket).await?
            }
            Source::Predictions => predictions::read(session, &ticket).await?,
            Source::Join | Source::Score => {
                return Err(Failure::invalid("ticket", "it is for DoExchange, not DoGet").into());
            }
        })
    }

    /// Writes the batches of a stream, whose first message names the view.
    async fn put(&self, request: Request<Streaming<FlightData>>) -> Result<PushSummary, Failure> {
        let caller = Caller::of(&request);
        let visibility = Guard::visibility(request.extensions())?;
        let mut messages = request.into_inner().map_err(broken_stream).boxed();
        let mut first = messages.try_next().await?.unwrap_or_default();
        let descriptor = first.flight_descriptor.take().unwrap_or_default();
        let (view, partial) = match descriptor.path.as_slice() {
            [view] => (view, false),
            [view, mode] if mode == "partial" => (view, true),
            path => {
                let reason =
                    format!("{path:?} is not the name of one view, optionally followed by `partial`");
                return Err(Failure::invalid("path", reason));
            }
        };
        let view = caller.scope().resolve(view).into_owned();
        let object = Object::named(ObjectKind::View, &view);
        visibility.require(Action::Write, object.clone())?;
        let caller = caller.for_object(object.clone());
        schema::destination(&self.ctx, &caller, &view).await?;
        let all = stream::iter([Ok(first)]).chain(messages);
        let mut all = all.try_filter(|message| std::future::ready(!message.data_header.is_empty()));
        let schema = all.try_next().await?.unwrap_or_default();
        let schema = &schema;
        let view = &view;
        let visibility = &visibility;
        let object = &object;
        let memory = (&self.ctx.memory.requests, &caller);
        let upload_id = Uuid::new_v4().as_u64_pair().1;
        // Each step yields a push, or nothing for a dictionary.
        let state = (all.boxed(), TableDecoder::new("rows", Inference::Rows));
        let steps = stream::try_unfold(state, move |(mut all, mut decoder)| async move {
            let Some(message) = all.try_next().await? else {
                return Ok::<_, Failure>(None);
            };
            visibility.require(Action::Write, object.clone())?;
            let table = v1::Table {
                arrow: messages::join([schema, &message]),
                ..v1::Table::default()
            };
            let types = destination_types(&self.ctx, memory.1, view, 0).await?;
            let rows = decoder.read_message(memory, &table, &types).await?;
            let request = v1::PushRequest {
                view: view.clone(),
                // A node of an earlier release would split a retry with the same id differently.
                bulk: message.app_metadata.is_empty(),
                request_id: message.app_metadata,
                partial,
                upload_id,
                ..v1::PushRequest::default()
            };
            let push = rows.map(|rows| parse_push(request, Some(rows), memory.1, Uuid::new_v4().as_u128()));
            Ok(Some((push.transpose()?, (all, decoder))))
        });
        let batches = steps.try_filter_map(|push| std::future::ready(Ok(push)));
        push::push_all(&self.ctx, &caller, batches.boxed()).await
    }
}

#[tonic::async_trait]
impl FlightService for FlightApi {
    type ListFlightsStream = Replies<FlightInfo>;
    type DoGetStream = Replies<FlightData>;
    type DoPutStream = Replies<flight::PutResult>;
    type HandshakeStream = Replies<flight::HandshakeResponse>;
    type DoExchangeStream = Replies<FlightData>;
    type DoActionStream = Replies<flight::Result>;
    type ListActionsStream = Replies<flight::ActionType>;

    async fn list_flights(
        &self,
        request: Request<flight::Criteria>,
    ) -> Result<Response<Replies<FlightInfo>>, Status> {
        let mut views = catalog::read(&self.ctx, &Caller::of(&request)).await?.views;
        let visibility = Guard::visibility(request.extensions())?;
        views.retain(|view| views::is_listed(&visibility, &view.definition.name));
        let scope = visibility.scope().clone();
        let flights = views
            .into_iter()
            .flat_map(move |view| [false, true].map(|history| views::info(&scope, &view, history)));
        Ok(Response::new(Box::pin(stream::iter(flights).err_into())))
    }

    async fn get_flight_info(
        &self,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<FlightInfo>, Status> {
        Ok(Response::new(self.info(request).await?))
    }

    async fn get_schema(
        &self,
        request: Request<FlightDescriptor>,
    ) -> Result<Response<flight::SchemaResult>, Status> {
        let schema = self.info(request).await?.schema;
        Ok(Response::new(flight::SchemaResult { schema }))
    }

    async fn do_get(
        &self,
        request: Request<flight::Ticket>,
    ) -> Result<Response<Replies<FlightData>>, Status> {
        Ok(Response::new(self.get(request).await?))
    }

    async fn do_exchange(
        &self,
        request: Request<Streaming<FlightData>>,
    ) -> Result<Response<Self::DoExchangeStream>, Status> {
        let session = self.session(&request)?;
        Ok(Response::new(exchange::start(session, request).await?))
    }

    async fn do_put(
        &self,
        request: Request<Streaming<FlightData>>,
    ) -> Result<Response<Self::DoPutStream>, Status> {
        let scope = Caller::of(&request).scope().clone();
        let extensions = request.extensions().clone();
        let outcome = self.put(request).await?;
        let app_metadata = totals(&scope, push_reply(&self.ctx, outcome, &extensions));
        Ok(Response::new(Box::pin(stream::iter([Ok(flight::PutResult {
            app_metadata,
        })]))))
    }

    // The trait requires the remaining methods, but `MethodFilter` rejects them first.

    async fn handshake(
        &self,
        _: Request<Streaming<flight::HandshakeRequest>>,
    ) -> Result<Response<Self::HandshakeStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn poll_flight_info(
        &self,
        _: Request<FlightDescriptor>,
    ) -> Result<Response<flight::PollInfo>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn do_action(&self, _: Request<flight::Action>) -> Result<Response<Self::DoActionStream>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn list_actions(
        &self,
        _: Request<flight::Empty>,
    ) -> Result<Response<Self::ListActionsStream>, Status> {
        Err(Status::unimplemented(""))
    }
}

fn totals(scope: &Scope, reply: v1::PushReply) -> Bytes {
    let first = reply.refused.iter().take(REJECTED_ROWS_MAX);
    let first: Vec<_> = first
        .map(|it| serde_json::json!({"row": it.row, "reason": it.reason}))
        .collect();
    let mut totals =
        serde_json::json!({"accepted": reply.accepted, "refused": reply.refused.len(), "reasons": first});
    if !reply.warnings.is_empty() {
        totals["warnings"] = reply.warnings.iter().map(|it| it.message.as_str()).collect();
    }
    for it in &reply.views {
        totals["views"][scope.display(&it.view).into_owned()] =
            serde_json::json!({"accepted": it.accepted, "refused": it.refused, "skipped": it.skipped});
    }
    totals.to_string().into()
}
