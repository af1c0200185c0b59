//! Admission middleware for every request: authenticates and authorizes it, sets its deadline and span, reserves memory, and
//! records metrics.

mod audit;
mod call;
mod class;
mod connect;
mod csrf;
mod degraded;
mod guard;
mod outcomes;
mod outgoing;
mod read_stream;
mod scheduling;
mod slot;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderValue};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use covey_auth::Authorizer;
use covey_membership::Membership;
use covey_proto::connect::TIMEOUT_HEADER;
use covey_proto::metadata::{OVERLOADED, REQUEST_ID, USER};
use covey_runtime::caller::{Caller, DEADLINE_DEFAULT};
use covey_runtime::context::Context;
use covey_runtime::error::Failure;
use covey_runtime::memory::Budget;
use covey_runtime::trace::{PARENT, Tracer};
use futures::StreamExt as _;
use tokio::time::{Instant, timeout, timeout_at};
use tonic::Status;
use tracing::{Instrument, Span};
use uuid::Uuid;

use crate::connection::{Delivery, ReadPause};
use crate::idle::{BodyLimits, PUBLIC_REQUEST_BYTES_MAX, bounded};
use crate::inflate::Encoding;
use crate::online::{self, ReadFeatures};
use crate::{body, intake};
pub(crate) use audit::page_rejected;
use call::{Call, METHODS, Streams};
use guard::PortKind;
pub(crate) use guard::check_page;
pub use guard::{ErrorFilter, Guard, connection_info};
use outcomes::{Outcomes, code_of};
pub(crate) use outgoing::deliver;
use read_stream::StreamAdmission;
pub(crate) use read_stream::serve as serve_read_stream;
use scheduling::Admitted;
use slot::{RequestSlot, RequestSlots};

/// The longest deadline that a request may have.
const DEADLINE_MAX: Duration = Duration::from_secs(6 * 3600);

/// Registration through MLflow converts the model. It must end before the client's timeout of 120 seconds, after which a retry would
/// register a second version.
const MLFLOW_REGISTRATION_TIMEOUT: Duration = Duration::from_secs(110);

/// The maximum margin by which the node responds before the caller's timeout. The node's error explains the delay better than a
/// client-side timeout.
const DEADLINE_MARGIN_MAX: Duration = Duration::from_millis(100);

/// The memory budget for operator and probe messages, which are small and exempt from client limits but must be read for
/// authorization.
const OPERATOR_BUDGET_BYTES: u64 = 8 << 20;

/// The header with the compression of gRPC messages.
pub(crate) const ENCODING: &str = "grpc-encoding";

/// How much of a rejected request's body is read, and for how long.
const DISCARDED_MAX: usize = 1 << 20;
const DISCARD_TIMEOUT: Duration = Duration::from_millis(100);

/// The status codes for which operators are advised to set alerts.
const ALERTING_CODES: [&str; 5] = [
    "DataLoss",
    "DeadlineExceeded",
    "Internal",
    "ResourceExhausted",
    "Unavailable",
];

/// The state of the admission middleware.
#[derive(Clone)]
pub struct AdmissionControl {
    pub context: Context,
    /// Tracks whether this node still belongs to the cluster.
    pub membership: Membership,
    /// Authenticates and authorizes requests.
    pub authorizer: Authorizer,
    port: PortKind,
    slots: RequestSlots,
    operator_budget: Budget,
    outcomes: Outcomes,
    tracer: Tracer,
    /// Formats errors on MLflow routes.
    mlflow_error: fn(&Status) -> Response,
}

impl AdmissionControl {
    /// Creates the admission control for a node's client port, with all slots free.
    pub fn new(
        context: Context,
        membership: Membership,
        authorizer: Authorizer,
        mlflow_error: fn(&Status) -> Response,
    ) -> Self {
        // Initialize the counters, because `rate()` misses the first event of a series that starts at one.
        for method in METHODS.keys() {
            for code in ALERTING_CODES {
                context
                    .metrics
                    .requests
                    .with_label_values(&[method.as_str(), code]);
            }
        }
        Self {
            tracer: Tracer::start(context.config.collector.as_ref(), context.groups.node()),
            authorizer,
            context,
            membership,
            port: PortKind::Clients,
            slots: RequestSlots::default(),
            mlflow_error,
            operator_budget: Budget::new(
                "requests of operators",
                OPERATOR_BUDGET_BYTES,
                OPERATOR_BUDGET_BYTES,
            ),
            outcomes: Outcomes::default(),
        }
    }

    /// The node's authorizer.
    pub fn authorizer(&self) -> &Authorizer {
        &self.authorizer
    }

    /// Adapts this admission control to the peer port.
    #[must_use]
    pub fn for_peers(self) -> Self {
        let port = PortKind::Peers;
        Self { port, ..self }
    }
}

/// What serves an admitted request.
pub(crate) enum Handler {
    Route(Next),
    /// A unary online read.
    Read(ReadFeatures),
}

impl Handler {
    async fn run(
        self,
        context: &Context,
        caller: &Caller,
        guard: Option<&Arc<Guard>>,
        mut request: Request,
    ) -> Response {
        match self {
            Self::Route(next) => {
                request.extensions_mut().insert(caller.clone());
                if let Some(guard) = guard {
                    request.extensions_mut().insert(Arc::clone(guard));
                }
                next.run(request).await
            }
            Self::Read(read) => {
                let response = online::unary(read, context, caller, guard.map(Arc::as_ref), request).await;
                response.unwrap_or_else(Status::into_http::<Body>)
            }
        }
    }
}

/// Admission control as the middleware of a router.
pub async fn admit(State(admission): State<Arc<AdmissionControl>>, request: Request, next: Next) -> Response {
    admit_to(admission, request, Handler::Route(next)).await
}

/// Determines the caller, runs the request in its own span until the deadline, and counts it.
pub(crate) async fn admit_to(
    admission: Arc<AdmissionControl>,
    mut request: Request,
    handler: Handler,
) -> Response {
    let started = Instant::now();
    let call = match Call::from_request(&request) {
        Ok(call) => call,
        Err(error) => {
            discard(request.into_body()).await;
            return error.response();
        }
    };
    let method = call.method.as_str();
    let streams = call.streams;
    let (request_id, id_error) = match parse_request_id(request.headers()) {
        Ok(id) => (id, None),
        Err(failure) => (Uuid::new_v4(), call.writes().then_some(failure)),
    };
    let timeout = default_timeout(method, streams);
    let caller = parse_caller(request.headers(), request_id, timeout, started);
    let mut caller = degraded::opt_in(&admission, caller, &call, request.headers());
    let mut digits = Uuid::encode_buffer();
    let id = &*request_id.simple().encode_lower(&mut digits);
    let AdmissionControl { authorizer, port, .. } = &*admission;
    // Background peer requests do not start traces.
    let may_trace = *port == PortKind::Clients || request.headers().contains_key(PARENT);
    let traced = (method, call.protocol(request.method()));
    let (hop, trace) = if may_trace {
        admission
            .tracer
            .start_request(traced, id, request.headers())
            .unzip()
    } else {
        (None, None)
    };
    caller.trace = trace;
    caller.set_class(call.class);
    let deadline = caller.deadline;
    let delivery = request.extensions().get::<Delivery>().cloned();
    let is_allowed = id_error.map_or_else(|| csrf::check(&request, authorizer.is_auth_enabled()), Err);
    let is_allowed = is_allowed.and(await_keys(authorizer, &call, request.headers()).await);
    let admitted = match is_allowed.and_then(|()| admission.acquire_slot(&call)) {
        Ok(slot) => {
            let guard = Guard::for_request(authorizer, *port, &call, &mut request, &mut caller).await;
            guard.and_then(|guard| Ok((admission.apply_rate_limit(slot, &call, guard.as_deref())?, guard)))
        }
        Err(failure) => Err(failure),
    };
    let span = request_span(&call, id, &caller.by);
    let presented = audit::presented(authorizer, &call, &caller, &request, admitted.is_err());
    let result = match admitted {
        Err(failure) => {
            discard(request.into_body()).await;
            Ok(error_response(&admission, &call, failure))
        }
        Ok((slot, guard)) => {
            let slot = Arc::new(slot);
            caller.set_slot(Arc::<RequestSlot>::downgrade(&slot));
            request = slot.receive(request.map(|body| bounded(body, bounds(&call))), streams);
            let admitted = Admitted {
                context: &admission.context,
                caller: &caller,
                call: &call,
                guard: guard.as_ref(),
                slot: &slot,
                arrived: started,
            };
            let handled = {
                let handled = pin!(handle(&admission, admitted, request, handler));
                timeout_at(deadline, handled).instrument(span.clone()).await
            };
            handled.map(|response| slot.send(response, caller.clone(), delivery, streams))
        }
    };
    let response = result.unwrap_or_else(|_| error_response(&admission, &call, deadline_error(method)));
    let mut response = audit::observe(authorizer, &call, &caller, presented.as_deref(), response);
    annotate(&admission, &caller, id, response.headers_mut());
    if caller.has_met_overload()
        && let Some(pause) = ReadPause::after_shedding(Instant::now(), deadline - started)
    {
        response.extensions_mut().insert(pause);
    }
    let code = code_of(&response);
    let seconds = started.elapsed().as_secs_f64();
    let metrics = &admission.context.metrics;
    admission.outcomes.count(metrics, &call, &code, seconds);
    if let Some(hop) = hop {
        hop.end(&code, &response);
    }
    tracing::debug!(parent: &span, %code, seconds, "request completed");
    response
}

/// Waits for the signing key of a request's JWT, if it is new. The request has no slot yet, so it cannot delay others.
async fn await_keys(authorizer: &Authorizer, call: &Call, headers: &HeaderMap) -> Result<(), Failure> {
    if call.is_public() { Ok(()) } else { authorizer.await_keys(headers).await }
}

/// Adds the request ID and the staleness to a response.
fn annotate(admission: &AdmissionControl, caller: &Caller, id: &str, headers: &mut HeaderMap) {
    if let Ok(mut id) = HeaderValue::from_str(id) {
        // Keeps a value that never repeats out of the HPACK table, where it would evict those that do.
        id.set_sensitive(true);
        headers.insert(REQUEST_ID, id);
    }
    if caller.has_met_overload() {
        headers.insert(OVERLOADED, HeaderValue::from_static("true"));
    }
    degraded::report(admission, caller, headers);
}

/// The span of a request in the log. That of an online read has the debug level, because formatting its fields is a significant
/// part of a small read. Its warnings and errors are logged in [`Caller::log_span`].
fn request_span(call: &Call, id: &str, by: &str) -> Span {
    let method = call.method.as_str();
    if call.is_online_read {
        tracing::debug_span!("request", %method, %id, %by)
    } else {
        tracing::info_span!("request", %method, %id, %by)
    }
}

/// Receives a request body, subject to the memory budget and authorization, and calls the service.
async fn handle(
    admission: &Arc<AdmissionControl>,
    admitted: Admitted<'_>,
    mut request: Request,
    handler: Handler,
) -> Response {
    let Admitted {
        caller, call, guard, ..
    } = admitted;
    if call.is_limited
        && let Err(failure) = admission.context.groups.check_serving().await
    {
        discard(request.into_body()).await;
        return error_response(admission, call, failure);
    }
    if call.is_read_stream() {
        let stream = StreamAdmission::new(admission, call, caller);
        request.extensions_mut().insert(stream);
        let response = handler.run(&admission.context, caller, None, request).await;
        return match &guard {
            Some(guard) => guard.conceal_errors(call, response).await,
            None => response,
        };
    }
    if let Some(charge) = guard.and_then(|it| it.charge()) {
        request = request.map(|body| slot::charged(body, charge, call.streams.request));
    }
    let is_read = guard.as_ref().is_some_and(|guard| guard.reads_messages());
    let budget = if call.is_limited {
        &admission.context.memory.requests
    } else {
        &admission.operator_budget
    };
    let resources = (budget, &admission.context.compute);
    // The conversions are boxed, so that they do not enlarge the future of every gRPC request.
    if let Some(connect_format) = &call.connect_format {
        request = match Box::pin(connect_format.to_grpc(resources, caller, request)).await {
            Ok(request) => request,
            Err(failure) => return error_response(admission, call, failure),
        };
    }
    if call.is_limited || is_read {
        let (mut head, body) = request.into_parts();
        let framing = (call.method.as_str(), take_encoding(&mut head.headers));
        let body = match intake::receive(budget, caller, guard.cloned(), framing, body).await {
            Ok(body) => body,
            Err((failure, rest)) => {
                discard(rest).await;
                return error_response(admission, call, *failure);
            }
        };
        request = Request::from_parts(head, body);
    }
    if let Some(guard) = &guard
        && let Err(failure) = guard.consume_token().await
    {
        discard(request.into_body()).await;
        return error_response(admission, call, failure);
    }
    let mut response = match admitted.run(request, handler).await {
        Ok(response) => response,
        Err(failure) => return error_response(admission, call, failure),
    };
    if let Some(guard) = &guard {
        response = guard.conceal_errors(call, response).await;
        if guard.translates() {
            response = guard.display_names(response);
        }
    }
    if let Some(connect_format) = &call.connect_format {
        response = Box::pin(connect_format.convert_response(resources, caller, response)).await;
    }
    slot::charge_response(response, guard.map(Arc::as_ref), call.streams)
}

/// The limits on a call's request body.
fn bounds(call: &Call) -> BodyLimits {
    let BodyLimits { idle_timeout, bytes } = BodyLimits::default();
    BodyLimits {
        // A bidirectional stream may be idle between requests.
        idle_timeout: if call.streams.request && call.streams.reply { None } else { idle_timeout },
        bytes: if call.is_public() { PUBLIC_REQUEST_BYTES_MAX } else { bytes },
    }
}

/// The message compression. Removes the header, because the service receives decompressed messages. An unknown encoding is left
/// for the service to reject.
fn take_encoding(headers: &mut HeaderMap) -> Option<Encoding> {
    let name = headers.get(ENCODING)?.to_str().ok()?;
    let encoding = Encoding::from_name(name).ok()??;
    headers.remove(ENCODING);
    Some(encoding)
}

/// Reads and discards the body of a rejected request, up to a limit. A longer body resets the HTTP/2 stream, and HTTP/2 allows
/// only a few resets before it closes the connection together with its accepted requests.
async fn discard(body: Body) {
    let mut parts = body.into_data_stream();
    let reading = async {
        let mut left = DISCARDED_MAX;
        while let Some(Ok(part)) = parts.next().await
            && part.len() <= left
        {
            left -= part.len();
        }
    };
    // A body that takes longer resets the stream.
    let _ = timeout(DISCARD_TIMEOUT, reading).await;
}

/// The request id, which is the same in all retries of a request. A write with an invalid id is rejected, because its retries
/// would be applied again. A read is safe to repeat and accepts any id.
fn parse_request_id(headers: &HeaderMap) -> Result<Uuid, Failure> {
    let Some(given) = headers.get(REQUEST_ID).filter(|id| !id.is_empty()) else {
        return Ok(Uuid::new_v4());
    };
    let id = given.to_str().ok().and_then(|id| Uuid::try_parse(id).ok());
    id.ok_or_else(|| {
        let reason = format!("{given:?} is not a UUID; omit it, or use a unique UUID per request");
        Failure::invalid(REQUEST_ID, reason)
    })
}

/// The timeout of a request that sets none. A stream gets the longest one, because it may last as long as there is data.
fn default_timeout(method: &str, streams: Streams) -> Duration {
    match method {
        _ if streams.request || streams.reply => DEADLINE_MAX,
        "api/2.0/mlflow/model-versions/create" => MLFLOW_REGISTRATION_TIMEOUT,
        _ => DEADLINE_DEFAULT,
    }
}

/// The caller according to the headers.
fn parse_caller(headers: &HeaderMap, request_id: Uuid, default_timeout: Duration, now: Instant) -> Caller {
    let text = |name: &str| headers.get(name).and_then(|value| value.to_str().ok());
    let by = text(USER).filter(|user| !user.is_empty()).unwrap_or("anonymous");
    let allowed = text("grpc-timeout")
        .and_then(parse_grpc_timeout)
        .or_else(|| covey_proto::connect::parse_timeout(text(TIMEOUT_HEADER)?))
        .map(|timeout| timeout - (timeout / 20).min(DEADLINE_MARGIN_MAX))
        .unwrap_or(default_timeout)
        .min(DEADLINE_MAX);
    Caller::new(request_id.as_u128(), by, now + allowed)
}

/// Parses a gRPC timeout: up to eight digits and a unit.
fn parse_grpc_timeout(text: &str) -> Option<Duration> {
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    if digits.len() > 8 {
        return None;
    }
    let number: u64 = digits.parse().ok()?;
    match unit {
        "H" => Some(Duration::from_secs(number * 3600)),
        "M" => Some(Duration::from_secs(number * 60)),
        "S" => Some(Duration::from_secs(number)),
        "m" => Some(Duration::from_millis(number)),
        "u" => Some(Duration::from_micros(number)),
        "n" => Some(Duration::from_nanos(number)),
        _ => None,
    }
}

fn deadline_error(method: &str) -> Failure {
    Failure::DeadlineExceeded {
        what: method.to_owned(),
    }
}

fn error_response(gate: &AdmissionControl, call: &Call, failure: Failure) -> Response {
    let status = Status::from(failure);
    match (&call.connect_format, call.is_http) {
        (Some(_), _) => connect::error_response(&status),
        (None, true) if call.is_mlflow() => (gate.mlflow_error)(&status),
        (None, true) => body::error_response(&status),
        (None, false) => status.into_http::<Body>().into_response(),
    }
}

#[cfg(test)]
mod tests;
