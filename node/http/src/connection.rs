//! Accepts client connections and serves HTTP/1 and HTTP/2 requests until the node stops.
//!
//! Invariant: connections, requests per connection, idle time and stalled-read time are all bounded, so resources that clients
//! abandon are eventually released.

mod delivery;
mod driver;
mod limiter;
mod pacing;
mod path;
mod socket;

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use axum::http::{Extensions, Request, Version};
use covey_proto::online;
use covey_proto::retry::RetryPolicy;
use covey_runtime::error::{BoxError, chain};
use futures::{Stream, StreamExt as _, TryFutureExt as _};
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio::time::{Instant, interval_at, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::server::Connected;

use crate::PortRoutes;
use crate::admission::connection_info;
use crate::server::{Audience, KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};
use delivery::DeliveryTracker;
pub(crate) use delivery::{Delivery, STALL_TIMEOUT};
use driver::{ConnectionDriver, RequestQueue};
pub(crate) use limiter::ConnectionLimiter;
pub(crate) use pacing::ReadPause;
use socket::Socket;

/// The delay after a failed accept, usually caused by the open file limit.
const ACCEPT_RETRY: RetryPolicy = RetryPolicy::constant(Duration::from_millis(100));
/// The maximum number of concurrent HTTP/2 streams per connection. The client queues further requests.
const STREAMS_MAX: u32 = 1_024;
/// The maximum size of an HTTP/2 request's headers. A JWT with many groups exceeds the default of 16 KiB.
const HEADER_BYTES_MAX: u32 = 72 << 10;
/// Connections that are idle for this long are closed. Clients reconnect on demand.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Serves connections up to the limit until `stopping` is cancelled, then drains in-flight requests.
pub async fn serve<C>(
    connections: impl Stream<Item = io::Result<C>>,
    limiter: ConnectionLimiter,
    routes: impl Into<PortRoutes>,
    stopping: CancellationToken,
) where
    C: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let routes: PortRoutes = routes.into();
    // Nothing is sent. Each connection holds a sender, so the channel closes with the last connection.
    let (open, mut are_closed) = mpsc::channel::<()>(1);
    {
        // The port is closed at the end of this block.
        let mut connections = pin!(connections);
        while let Some(Some(next)) = stopping.run_until_cancelled(connections.next()).await {
            match next {
                Ok(connection) => {
                    // Without a permit, the connection is closed here.
                    let Some(permit) = limiter.try_acquire(source(&connection)) else {
                        continue;
                    };
                    let routes = routes.clone();
                    let open = open.clone();
                    let stopping = stopping.child_token();
                    tokio::spawn(async move {
                        serve_connection(connection, routes, stopping).await;
                        drop((open, permit));
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "failed to accept a connection");
                    // sleep: no event signals that OS resources are available again.
                    sleep(ACCEPT_RETRY.delay(0)).await;
                }
            }
        }
    }
    drop(open);
    are_closed.recv().await;
}

/// The address that a connection comes from, without a port.
fn source(connection: &impl Connected) -> String {
    let mut extensions = Extensions::new();
    extensions.insert(connection.connect_info());
    connection_info(&extensions).source
}

/// Serves the requests of a connection until it is closed.
async fn serve_connection<C>(connection: C, routes: PortRoutes, stopping: CancellationToken)
where
    C: Connected + AsyncRead + AsyncWrite + Unpin + Send + 'static,
{
    let connect_info = connection.connect_info();
    let received = RequestQueue::default();
    let deliveries = DeliveryTracker::new(received.clone());
    let tracker = deliveries.clone();
    let stop_signal = stopping.clone();
    let socket = Socket::new(connection);
    let output = socket.clone();
    let service = service_fn(move |mut request: Request<Incoming>| {
        if request.version() == Version::HTTP_2 {
            output.coalesce();
        }
        request.extensions_mut().insert(connect_info.clone());
        request.extensions_mut().insert(tracker.begin());
        if let Some(uri) = path::normalized(request.uri()) {
            *request.uri_mut() = uri;
        }
        // A read stream has no end of its own, so draining has to end it.
        if request.uri().path() == online::STREAM_PATH {
            request.extensions_mut().insert(stop_signal.clone());
        }
        let input = output.clone();
        routes.dispatch(request).inspect_ok(move |response| {
            if let Some(pause) = response.extensions().get::<ReadPause>() {
                input.pause_reads(pause.until);
            }
        })
    });
    let http = http(deliveries.clone());
    let mut connection = pin!(http.serve_connection(TokioIo::new(socket.clone()), service));
    let mut driver = ConnectionDriver::new(received);
    let mut stopped = pin!(stopping.cancelled());
    let mut is_stopping = false;
    let mut idle_checks = interval_at(Instant::now() + IDLE_TIMEOUT, IDLE_TIMEOUT);
    let closed = poll_fn(|task| {
        while idle_checks.poll_tick(task).is_ready() {
            if !deliveries.is_idle() {
                continue;
            }
            if is_stopping {
                // Shutdown was already requested, but the client is not reading the remaining data.
                return Poll::Ready(Ok(()));
            }
            is_stopping = true;
            connection.as_mut().graceful_shutdown();
        }
        driver.poll(task, |context| {
            if !is_stopping && stopped.as_mut().poll(context).is_ready() {
                is_stopping = true;
                connection.as_mut().graceful_shutdown();
            }
            let polled = connection.as_mut().poll(context);
            match socket.poll_send(context) {
                Poll::Ready(Err(error)) if polled.is_pending() => Poll::Ready(Err(BoxError::from(error))),
                _ => polled,
            }
        })
    });
    if let Err(error) = closed.await {
        tracing::debug!(error = chain(&*error), "connection failed");
    }
}

/// An HTTP/1 and HTTP/2 server that runs its requests on this executor.
fn http(requests: DeliveryTracker) -> auto::Builder<DeliveryTracker> {
    let (stream_window, connection_window) = Audience::Clients.windows();
    let mut http = auto::Builder::new(requests);
    http.http1().timer(TokioTimer::new());
    http.http2()
        .timer(TokioTimer::new())
        .initial_stream_window_size(stream_window)
        .initial_connection_window_size(connection_window)
        .keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEADER_BYTES_MAX)
        .max_local_error_reset_streams(None::<usize>);
    http
}

#[cfg(test)]
mod tests {
    use axum::Router;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
    use tonic::service::Routes;

    use super::*;

    /// Starts a server with the given connection limit, and returns three client streams.
    fn start_server(limit: usize) -> [DuplexStream; 3] {
        let (clients, nodes): (Vec<_>, Vec<_>) = (0..3).map(|_| duplex(1 << 10)).unzip();
        let connections = futures::stream::iter(nodes.into_iter().map(Ok)).chain(futures::stream::pending());
        let routes = Routes::from(Router::new());
        tokio::spawn(serve(
            connections,
            ConnectionLimiter::new(limit),
            routes,
            CancellationToken::new(),
        ));
        clients.try_into().expect("there are three")
    }

    #[tokio::test]
    async fn excess_connection_is_closed_and_others_are_served() {
        let [mut first, mut second, _] = start_server(1);
        assert_eq!(second.read(&mut [0; 1]).await.unwrap(), 0, "it is closed");
        let request = b"GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n";
        first.write_all(request).await.unwrap();
        let mut response = String::new();
        first.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    }

    #[tokio::test(start_paused = true)]
    async fn idle_connection_is_closed() {
        let started = Instant::now();
        let [mut silent, ..] = start_server(100);
        assert_eq!(silent.read(&mut [0; 1]).await.unwrap(), 0, "it is closed");
        assert!((IDLE_TIMEOUT..2 * IDLE_TIMEOUT).contains(&started.elapsed()));
    }
}
