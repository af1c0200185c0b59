//! OpenTelemetry tracing: a span for each request on each node that it reaches, and for its feature reads, scoring and log entries.
//!
//! Invariants: spans contain call, group and node names, and no user data except the request id. A request never waits for the
//! collector; spans that it does not accept in time are dropped.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderMap, Method, Response, Uri};
use covey_state::{GroupId, NodeId};
use covey_tls::ExternalConnector;
use opentelemetry::propagation::TextMapPropagator as _;
use opentelemetry::trace::{
    Span as _, SpanKind, Status, TraceContextExt as _, Tracer as _, TracerProvider as _,
};
use opentelemetry::{Context, KeyValue};
use opentelemetry_otlp::{SpanExporter, WithExportConfig as _, WithTonicConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::propagation::TraceContextPropagator;
use opentelemetry_sdk::trace::{Sampler, SdkTracer, SdkTracerProvider, Span};
use tonic::transport::Endpoint;

use crate::error::{BoxError, Failure, chain};

/// The W3C Trace Context header with the caller's trace and span.
pub const PARENT: &str = "traceparent";
/// The W3C Trace Context header with vendor-specific data.
const STATE: &str = "tracestate";
/// OpenTelemetry's standard variable for the CA bundle that verifies the collector.
const CA_VARIABLE: &str = "OTEL_EXPORTER_OTLP_CERTIFICATE";
/// The timeout of an export over TLS, which is OpenTelemetry's default.
const EXPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// By default, one in this many requests is traced.
const SAMPLE_ONE_IN_DEFAULT: u32 = 100;

/// The OTLP collector settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Collector {
    /// Its address.
    pub endpoint: String,
    /// One in this many requests without a parent is traced; none if this is 0.
    pub one_in: u32,
}

/// Creates the spans of a node, if it has a collector.
#[derive(Debug, Clone)]
pub struct Tracer(Option<SdkTracer>);

/// A traced request on this node.
#[derive(Debug)]
pub struct Trace {
    tracer: SdkTracer,
    context: Context,
}

/// An open span, which ends when dropped.
#[derive(Debug)]
pub struct SpanGuard(Box<Span>);

#[derive(Debug)]
pub struct RequestSpan {
    span: SpanGuard,
    is_grpc: bool,
}

/// How a request was sent.
#[derive(Debug, Clone, Copy)]
pub enum Protocol<'a> {
    /// gRPC.
    Grpc,
    /// A gRPC method over the Connect protocol.
    Connect(&'a Method),
    /// Plain HTTP.
    Http(&'a Method),
}

impl Collector {
    /// The collector that the options name, if any.
    pub fn from_options(endpoint: Option<String>, one_in: Option<u32>) -> Result<Option<Self>, Failure> {
        let Some(endpoint) = endpoint else {
            return one_in.map_or(Ok(None), |_| {
                Err(Failure::invalid("trace-one-in", "it needs --otlp-endpoint"))
            });
        };
        let is_valid =
            |address: Uri| matches!(address.scheme_str(), Some("http" | "https")) && address.port().is_some();
        if endpoint.contains('@') || !endpoint.parse().is_ok_and(is_valid) {
            let reason = "expected http://HOST:PORT or https://HOST:PORT; pass credentials in OTEL_EXPORTER_OTLP_HEADERS";
            return Err(Failure::invalid("otlp-endpoint", reason));
        }
        let one_in = one_in.unwrap_or(SAMPLE_ONE_IN_DEFAULT);
        Ok(Some(Self { endpoint, one_in }))
    }
}

impl Tracer {
    /// Starts exporting a node's spans. The collector need not be running yet.
    pub fn start(collector: Option<&Collector>, node: NodeId) -> Self {
        let tracer = collector.and_then(|Collector { endpoint, one_in }| {
            let exporter = exporter(endpoint, std::env::var_os(CA_VARIABLE).map(PathBuf::from))
                .inspect_err(|error| {
                    tracing::error!(
                        error = chain(&**error),
                        "cannot create the trace exporter; tracing is disabled"
                    );
                })
                .ok()?;
            let ratio = if *one_in == 0 { 0.0 } else { 1.0 / f64::from(*one_in) };
            let instance = KeyValue::new("service.instance.id", node.to_string());
            let provider = SdkTracerProvider::builder()
                .with_sampler(Sampler::ParentBased(Box::new(Sampler::TraceIdRatioBased(ratio))))
                .with_resource(
                    Resource::builder()
                        .with_service_name("covey")
                        .with_attribute(instance)
                        .with_attribute(KeyValue::new("service.version", env!("CARGO_PKG_VERSION")))
                        .build(),
                )
                .with_batch_exporter(exporter);
            Some(provider.build().tracer("covey"))
        });
        Self(tracer)
    }

    /// Starts the span of a call with this id, if it is sampled. `method` is the gRPC method or the HTTP route.
    pub fn start_request(
        &self,
        (method, protocol): (&str, Protocol<'_>),
        id: &str,
        headers: &HeaderMap,
    ) -> Option<(RequestSpan, Arc<Trace>)> {
        let tracer = self.0.as_ref()?;
        let span = tracer.span_builder(method.to_owned()).with_kind(SpanKind::Server);
        let mut span = span.start_with_context(tracer, &remote_context(headers));
        if !span.span_context().is_sampled() {
            return None;
        }
        span.set_attribute(KeyValue::new("covey.request.id", id.to_owned()));
        span.set_attributes(protocol.attributes(method));
        let context = Context::new().with_remote_span_context(span.span_context().clone());
        let tracer = tracer.clone();
        let request = RequestSpan {
            span: SpanGuard(Box::new(span)),
            is_grpc: matches!(protocol, Protocol::Grpc),
        };
        Some((request, Arc::new(Trace { tracer, context })))
    }
}

impl Protocol<'_> {
    /// The attributes of OpenTelemetry's semantic conventions for RPC and HTTP servers.
    fn attributes(self, method: &str) -> Vec<KeyValue> {
        let (system, http_method) = match self {
            Self::Grpc => (Some("grpc"), None),
            Self::Connect(http_method) => (Some("connect_rpc"), Some(http_method)),
            Self::Http(http_method) => (None, Some(http_method)),
        };
        let mut attributes = Vec::new();
        if let Some(system) = system {
            let (service, name) = method.split_once('/').unwrap_or(("", method));
            attributes.push(KeyValue::new("rpc.system", system));
            attributes.push(KeyValue::new("rpc.service", service.to_owned()));
            attributes.push(KeyValue::new("rpc.method", name.to_owned()));
        }
        if let Some(http_method) = http_method {
            attributes.push(KeyValue::new("http.request.method", http_method.to_string()));
            attributes.push(KeyValue::new("http.route", format!("/{method}")));
        }
        attributes
    }
}

impl Trace {
    /// The Trace Context headers for a call to another node.
    pub fn headers(&self) -> Vec<(&'static str, String)> {
        let mut injected: HashMap<String, String> = HashMap::new();
        TraceContextPropagator::new().inject_context(&self.context, &mut injected);
        let headers = [PARENT, STATE]
            .into_iter()
            .filter_map(|name| Some((name, injected.remove(name)?)));
        headers.filter(|(_, value)| !value.is_empty()).collect()
    }

    /// Starts the span of a step of the request that handles this many rows.
    pub fn step(&self, name: &'static str, rows: usize) -> SpanGuard {
        let rows = KeyValue::new("covey.rows", i64::try_from(rows).unwrap_or(i64::MAX));
        let span = self.tracer.span_builder(name).with_attributes([rows]);
        SpanGuard(Box::new(span.start_with_context(&self.tracer, &self.context)))
    }

    /// Starts the span of a log entry, covering forwarding to the leader, replication and apply.
    pub fn commit(&self, group: GroupId, leader: Option<NodeId>) -> SpanGuard {
        let leader = leader.map(|node| KeyValue::new("covey.leader", node.to_string()));
        let attributes = leader
            .into_iter()
            .chain([KeyValue::new("covey.group", group.to_string())]);
        let span = self.tracer.span_builder("commit").with_attributes(attributes);
        SpanGuard(Box::new(span.start_with_context(&self.tracer, &self.context)))
    }
}

impl RequestSpan {
    /// Ends the span with the response and the name of its status code.
    pub fn end<B>(self, code: &str, response: &Response<B>) {
        let SpanGuard(mut span) = self.span;
        span.set_attribute(if self.is_grpc {
            let status = response.headers().get("grpc-status");
            let status = status.and_then(|status| status.to_str().ok()?.parse::<i64>().ok());
            KeyValue::new("rpc.grpc.status_code", status.unwrap_or(0))
        } else {
            KeyValue::new("http.response.status_code", i64::from(response.status().as_u16()))
        });
        if code != "Ok" {
            span.set_status(Status::error(code.to_owned()));
        }
    }
}

/// The caller's trace context. A header that is repeated counts as one list.
fn remote_context(headers: &HeaderMap) -> Context {
    let mut carrier: HashMap<String, String> = HashMap::new();
    for name in [PARENT, STATE] {
        let values: Vec<&str> = headers
            .get_all(name)
            .iter()
            .filter_map(|value| value.to_str().ok())
            .collect();
        if !values.is_empty() {
            carrier.insert(name.to_owned(), values.join(","));
        }
    }
    TraceContextPropagator::new().extract_with_context(&Context::new(), &carrier)
}

/// An exporter that connects when it first has spans. An HTTPS collector is verified against `ca` or the system trust store.
fn exporter(endpoint: &str, ca: Option<PathBuf>) -> Result<SpanExporter, BoxError> {
    let builder = SpanExporter::builder().with_tonic();
    let Some(authority) = endpoint.strip_prefix("https://") else {
        return Ok(builder.with_endpoint(endpoint).build()?);
    };
    // The connector adds TLS, so the transport must not see an HTTPS address.
    let channel = Endpoint::from_shared(format!("http://{authority}"))?
        .origin(endpoint.parse()?)
        .timeout(EXPORT_TIMEOUT)
        .connect_timeout(EXPORT_TIMEOUT)
        .connect_with_connector_lazy(ExternalConnector::new(ca.as_deref())?);
    Ok(builder.with_channel(channel).build()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collector_has_an_http_or_https_address_without_a_password() {
        let parse = |endpoint: &str| Collector::from_options(Some(endpoint.to_owned()), None);
        assert_eq!(
            parse("http://127.0.0.1:4317").unwrap().unwrap().one_in,
            SAMPLE_ONE_IN_DEFAULT
        );
        assert!(parse("https://127.0.0.1:4317").is_ok());
        for invalid in [
            "127.0.0.1:4317",
            "ftp://127.0.0.1:4317",
            "http://ada:secret@127.0.0.1:4317",
        ] {
            assert!(
                !parse(invalid).unwrap_err().to_string().contains("secret"),
                "{invalid}"
            );
        }
        assert!(Collector::from_options(None, Some(1)).is_err());
    }

    #[test]
    fn http_requests_have_a_route_and_no_rpc_attributes() {
        let expected = [
            KeyValue::new("http.request.method", "POST"),
            KeyValue::new("http.route", "/v2/models/{model}/infer"),
        ];
        assert_eq!(
            Protocol::Http(&Method::POST).attributes("v2/models/{model}/infer"),
            expected
        );
    }
}
