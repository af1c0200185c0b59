//! The listening ports. They are bound early, so that a port in use prevents the start, and served until the node stops.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::Context as _;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::{from_fn, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use covey_membership::report::certificate_expires_at;
use covey_proto::openapi;
use covey_runtime::error::chain;
use covey_state::access::project::DEFAULT_PROJECT;
use covey_tls::{Callers, Identity};
use futures::future::BoxFuture;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use crate::admission::{self, AdmissionControl, check_page};
use crate::body::error_response;
use crate::connection::{self, ConnectionLimiter, STALL_TIMEOUT};
use crate::online::{self, ReadFeatures};
use crate::ui::{file, page};
use crate::{PortRoutes, tls};

/// The content type of the metrics in Prometheus' text format.
const METRICS_FORMAT: &str = "text/plain; version=0.0.4; charset=utf-8";
/// The interval of keep-alive pings on an idle connection.
pub(crate) const KEEPALIVE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(15);

/// The ping timeout. It is generous, so that a busy client is not taken for dead.
pub(crate) const KEEPALIVE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(60);

/// The flow-control windows of a client's stream and of its connection. The HTTP/2 library also limits the overhead of small
/// frames that wait to be read: half of the connection's window, at up to 256 bytes for each frame. Beyond that it closes the
/// connection. So a stream full of the smallest messages must fit.
const STREAM_WINDOW: u32 = 1 << 20;
const CONNECTION_WINDOW: u32 = 16 << 20;

/// The users of a port, which determine its flow-control windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Audience {
    /// Any number of clients, each with small windows.
    Clients,
    /// The few other nodes, which may be far away and so need large windows.
    Peers,
}

impl Audience {
    /// The windows of a stream and of a connection, in bytes.
    pub fn windows(self) -> (u32, u32) {
        match self {
            Self::Clients => (STREAM_WINDOW, CONNECTION_WINDOW),
            Self::Peers => (covey_cluster::STREAM_WINDOW, covey_cluster::CONNECTION_WINDOW),
        }
    }
}

/// The bound ports of a node.
#[derive(Debug)]
pub struct Ports {
    /// The port for clients.
    pub api: TcpListener,
    pub peer: TcpListener,
}

impl Ports {
    /// Binds both ports.
    pub async fn bind(api: SocketAddr, peer: SocketAddr) -> anyhow::Result<Self> {
        Ok(Self {
            api: listen(api, "clients").await?,
            peer: listen(peer, "peers").await?,
        })
    }
}

async fn listen(address: SocketAddr, audience: &str) -> anyhow::Result<TcpListener> {
    TcpListener::bind(address)
        .await
        .with_context(|| format!("cannot listen for {audience} on {address}"))
}

/// Serves `routes` on `listener` until `stopping` is cancelled, then drains in-flight requests. With an identity, the port
/// requires TLS, and the peer port accepts only cluster nodes.
pub fn serve(
    port: (TcpListener, Option<Identity>),
    audience: Audience,
    routes: impl Into<PortRoutes>,
    stopping: CancellationToken,
) -> BoxFuture<'static, anyhow::Result<()>> {
    // Boxing compiles the generic HTTP stack in this crate, with its optimization level, instead of in the caller's.
    Box::pin(serve_port(port, audience, routes.into(), stopping))
}

async fn serve_port(
    (listener, tls): (TcpListener, Option<Identity>),
    audience: Audience,
    routes: PortRoutes,
    stopping: CancellationToken,
) -> anyhow::Result<()> {
    let address = listener.local_addr()?;
    if audience == Audience::Clients {
        end_unread(&listener)?;
        let limiter = ConnectionLimiter::from_open_file_limit();
        match tls {
            None => {
                let connections = TcpIncoming::from(listener).with_nodelay(Some(true));
                connection::serve(connections, limiter, routes, stopping).await;
            }
            Some(identity) => {
                let connections = tls::incoming(listener, identity, Callers::All);
                connection::serve(connections, limiter, routes, stopping).await;
            }
        }
        return Ok(());
    }
    let (stream_window, connection_window) = audience.windows();
    let server = Server::builder()
        .accept_http1(true)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .add_routes(Routes::from(routes.router));
    let stopped = stopping.cancelled_owned();
    let served = match tls {
        None => {
            let incoming = TcpIncoming::from(listener).with_nodelay(Some(true));
            server.serve_with_incoming_shutdown(incoming, stopped).await
        }
        Some(identity) => {
            let incoming = tls::incoming(listener, identity, Callers::Nodes);
            server.serve_with_incoming_shutdown(incoming, stopped).await
        }
    };
    served.with_context(|| format!("serving {address} failed"))
}

/// Sets `TCP_USER_TIMEOUT`, so that the OS closes connections whose client stops reading.
#[cfg(target_os = "linux")]
fn end_unread(listener: &TcpListener) -> anyhow::Result<()> {
    let limit = u32::try_from(STALL_TIMEOUT.as_millis()).unwrap_or(u32::MAX);
    rustix::net::sockopt::set_tcp_user_timeout(listener, limit).context("cannot set TCP_USER_TIMEOUT")
}

/// Other operating systems use their own timeout.
#[cfg(not(target_os = "linux"))]
fn end_unread(_: &TcpListener) -> anyhow::Result<()> {
    Ok(())
}

/// The routes of the client port: `services`, online reads, gRPC health and reflection, and the web UI.
pub fn public_routes(
    services: Routes,
    read: ReadFeatures,
    admission: AdmissionControl,
) -> anyhow::Result<PortRoutes> {
    let reflection = || {
        tonic_reflection::server::Builder::configure()
            .register_encoded_file_descriptor_set(covey_proto::FILE_DESCRIPTOR_SET)
            .register_encoded_file_descriptor_set(tonic_health::pb::FILE_DESCRIPTOR_SET)
    };
    // Clients from before 2023 know only v1alpha.
    let services = services
        .add_service(reflection().build_v1()?)
        .add_service(reflection().build_v1alpha()?);
    let services = Routes::from(services.into_axum_router().merge(online::stream_route(read)));
    let mut routes = PortRoutes::from(with_admission(services, admission.clone()));
    routes.reads = Some((Arc::new(admission), read));
    Ok(routes)
}

/// Wraps the services in the admission middleware: each request gets a caller, a deadline and a span, and is counted.
pub fn with_admission(services: Routes, admission: AdmissionControl) -> Routes {
    let pages = axum::Router::new()
        .route("/", get(page))
        .route("/page/{name}", get(file))
        .route("/metrics", get(metrics_page))
        .route("/openapi.json", get(openapi_page))
        .with_state(admission.clone())
        .layer(from_fn(admission::deliver));
    let router = services
        .into_axum_router()
        .layer(from_fn_with_state(Arc::new(admission), admission::admit));
    Routes::from(router.merge(pages))
}

/// The OpenAPI document. Like gRPC reflection, it is public.
async fn openapi_page() -> Response {
    ([(CONTENT_TYPE, "application/json")], openapi::DOCUMENT.clone()).into_response()
}

async fn metrics_page(State(admission): State<AdmissionControl>, request: Request) -> Response {
    if let Err(failure) = admission.authorizer.await_keys(request.headers()).await {
        return error_response(&failure.into());
    }
    let credentials = (request.headers(), request.extensions());
    let visibility = match check_page(&admission.authorizer, "metrics", credentials) {
        Ok(visibility) => visibility,
        Err(failure) => {
            admission::page_rejected(&admission.authorizer, &request, &failure);
            return error_response(&failure.into());
        }
    };
    admission.membership.observe();
    let context = &admission.context;
    context.metrics.memory.update(&context.memory.pool_usage());
    context
        .metrics
        .set_cpu_seconds(covey_membership::activity::cpu_seconds());
    context.metrics.signals.record_scrape();
    let expires_at = certificate_expires_at(&context.config) / 1_000_000;
    context.metrics.certificate_expires_at.set(expires_at);
    // Scraping roles from before projects have only `describe cluster`.
    let sees_default = visibility.sees_cluster();
    match context.metrics.listed_text(|kind, name| {
        let is_default = sees_default && visibility.rules().project_of(kind, name) == DEFAULT_PROJECT;
        visibility.covers(kind, name) && (is_default || visibility.describes(kind, name))
    }) {
        Ok(text) => ([(CONTENT_TYPE, METRICS_FORMAT)], text).into_response(),
        Err(failure) => (StatusCode::INTERNAL_SERVER_ERROR, chain(&failure)).into_response(),
    }
}
