//! Arrow Flight: reads and writes view rows as record batches, using ordinary scans and pushes.

mod messages;
mod method_filter;

use std::pin::Pin;
use std::sync::Arc;

use arrow_flight::flight_service_server::{FlightService, FlightServiceServer};
use arrow_flight::{self as flight, FlightData, FlightDescriptor, FlightInfo};
use bytes::Bytes;
use covey_features::push::{self, PushSummary};
use covey_features::scan::columns;
use covey_features::{catalog, schema};
use covey_http::admission::Guard;
use covey_http::arrow_table::{self, MessageDecoder};
use covey_proto::flight::TicketRows;
use covey_proto::v1;
use covey_runtime::caller::Caller;
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_state::catalog::InstalledView;
use covey_state::{DataType, Value};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};
use uuid::Uuid;

use self::method_filter::MethodFilter;
use crate::features::pushes::{broken_stream, parse_push, push_reply};
use crate::features::{REQUEST_BYTES_MAX, scan};

const HISTORY: &str = "history";
/// The maximum number of rejected rows listed in a put result. All rejected rows become dead letters.
const REJECTED_ROWS_MAX: usize = 100;

type Replies<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// The implementation of the service.
pub struct FlightApi {
    ctx: Context,
}

impl FlightApi {
    /// The gRPC service of a running node.
    pub fn server(ctx: Context) -> MethodFilter<FlightServiceServer<Self>> {
        MethodFilter(FlightServiceServer::new(Self { ctx }).max_decoding_message_size(REQUEST_BYTES_MAX))
    }

    async fn info(&self, request: Request<FlightDescriptor>) -> Result<FlightInfo, Failure> {
        let (view, history) = match request.get_ref().path.as_slice() {
            [view] => (view, false),
            [view, extent] if extent == HISTORY => (view, true),
            other => {
                let reason = format!("{other:?} must be a view name, optionally followed by `{HISTORY}`");
                return Err(Failure::invalid("path", reason));
            }
        };
        info(
            &*schema::usable(&self.ctx, &Caller::of(&request), view).await?,
            history,
        )
    }

    /// Writes the batches of a stream, whose first message names the view.
    async fn put(&self, request: Request<Streaming<FlightData>>) -> Result<PushSummary, Failure> {
        let (caller, guard) = (
            Caller::of(&request),
            request.extensions().get::<Arc<Guard>>().cloned(),
        );
        let mut messages = request.into_inner().map_err(broken_stream).boxed();
        let mut first = messages.try_next().await?.unwrap_or_default();
        let descriptor = first.flight_descriptor.take().unwrap_or_default();
        let Ok([view]) = <[String; 1]>::try_from(descriptor.path.clone()) else {
            return Err(Failure::invalid(
                "path",
                format!("{:?} is not the name of one view", descriptor.path),
            ));
        };
        schema::usable(&self.ctx, &caller, &view).await?;
        let descriptor_message = FlightData {
            flight_descriptor: Some(FlightDescriptor::new_path(descriptor.path)),
            ..FlightData::default()
        };
        let all = stream::iter([Ok(first)]).chain(messages);
        let mut all = all.try_filter(|message| std::future::ready(!message.data_header.is_empty()));
        let schema = all.try_next().await?.unwrap_or_default();
        let (schema, view, guard) = (&schema, &view, &guard);
        let descriptor_message = &descriptor_message.encode_to_vec();
        let memory = (&self.ctx.memory.requests, &caller);
        // Each step yields a push, or nothing for a dictionary.
        let state = (all.boxed(), MessageDecoder::default());
        let steps = stream::try_unfold(state, move |(mut all, mut decoder)| async move {
            let Some(message) = all.try_next().await? else {
                return Ok::<_, Failure>(None);
            };
            guard
                .as_ref()
                .map_or(Ok(()), |guard| guard.check(descriptor_message))?;
            let table = v1::Table {
                arrow: messages::join([schema, &message]),
                ..v1::Table::default()
            };
            let rows = decoder.unpack(memory, "rows", &table).await?;
            let request = rows.map(|rows| v1::PushRequest {
                view: view.clone(),
                rows: Some(rows),
                request_id: message.app_metadata,
                ..v1::PushRequest::default()
            });
            let push = request.map(|request| parse_push(request, Uuid::new_v4().as_u128()));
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
        let views = catalog::read(&self.ctx, &Caller::of(&request)).await?.views;
        let flights = views
            .into_iter()
            .flat_map(|view| [false, true].map(|history| info(&view, history)));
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
        let (caller, pii_policy) = (Caller::of(&request), Guard::pii_policy(request.extensions()));
        // gRPC reports undecodable requests as INTERNAL.
        let TicketRows { view, history } = TicketRows::decode(request.into_inner().ticket)
            .map_err(|error| Status::internal(error.to_string()))?;
        let read = v1::ReadRowsRequest {
            view,
            history,
            ..v1::ReadRowsRequest::default()
        };
        let scan = scan(&self.ctx, &caller, read, &pii_policy).await?;
        let columns = scan.columns();
        let messages = scan.tables().enumerate().map(move |(number, table)| {
            // Only the first table comes with its schema.
            let messages = messages::split(&encode_table(&columns, table?)?)?.into_iter();
            Ok::<_, Status>(stream::iter(messages.skip(number.min(1)).map(Ok)))
        });
        Ok(Response::new(Box::pin(messages.try_flatten())))
    }

    async fn do_put(
        &self,
        request: Request<Streaming<FlightData>>,
    ) -> Result<Response<Self::DoPutStream>, Status> {
        let app_metadata = totals(push_reply(self.put(request).await?));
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

    async fn do_exchange(
        &self,
        _: Request<Streaming<FlightData>>,
    ) -> Result<Response<Self::DoExchangeStream>, Status> {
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

/// Encodes a table as an Arrow stream.
fn encode_table(columns: &[(String, DataType)], table: Vec<Vec<Value>>) -> Result<Bytes, Failure> {
    let typed = columns.iter().cloned().zip(table);
    let typed = typed.map(|((name, data_type), values)| (name, Some(data_type), values));
    Ok(arrow_table::pack(typed)?.arrow)
}

fn info(view: &InstalledView, history: bool) -> Result<FlightInfo, Failure> {
    let (name, columns) = (&view.definition.name, columns(view));
    let empty = messages::split(&encode_table(&columns, vec![Vec::new(); columns.len()])?)?;
    let path = [name.clone()]
        .into_iter()
        .chain(history.then(|| HISTORY.to_owned()));
    let ticket = TicketRows {
        view: name.clone(),
        history,
    };
    Ok(FlightInfo {
        schema: messages::join(empty.first()),
        flight_descriptor: Some(FlightDescriptor::new_path(path.collect())),
        endpoint: vec![
            flight::FlightEndpoint::new().with_ticket(flight::Ticket::new(ticket.encode_to_vec())),
        ],
        total_records: -1,
        total_bytes: -1,
        ..FlightInfo::default()
    })
}

fn totals(reply: v1::PushReply) -> Bytes {
    let first = reply.refused.iter().take(REJECTED_ROWS_MAX);
    let first: Vec<_> = first
        .map(|it| serde_json::json!({"row": it.row, "reason": it.reason}))
        .collect();
    let totals =
        serde_json::json!({"accepted": reply.accepted, "refused": reply.refused.len(), "reasons": first});
    totals.to_string().into()
}
