//! Sends the headers of a request together with its message.
//!
//! The HTTP/2 library writes a request's headers before it lets the task of the body run. A small request would therefore take two
//! writes and two packets, and wake the node twice.
//!
//! Invariant: no bytes are held here. A write yields to the other tasks at most once, so it never waits for a body.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::yield_now;
use tonic::codegen::http::Uri;
use tonic::codegen::{BoxFuture, Service};

/// An HTTP/2 frame begins with its length in three bytes, its type, its flags and its stream.
const FRAME_HEADER_BYTES: usize = 9;
const HEADERS_TYPE: u8 = 1;
/// The flags of complete headers that a body follows.
const END_HEADERS_ONLY: u8 = 4;

/// Wraps each connection of a connector in a [`Socket`].
pub(crate) struct Coalescing<C>(pub(crate) C);

/// The stream of an HTTP/2 client.
pub(crate) struct Socket<S> {
    stream: S,
    /// Whether the current write has yielded.
    has_yielded: bool,
}

impl<C, S> Service<Uri> for Coalescing<C>
where
    C: Service<Uri, Response = TokioIo<S>>,
    C::Future: Send + 'static,
{
    type Response = TokioIo<Socket<S>>;
    type Error = C::Error;
    type Future = BoxFuture<Self::Response, Self::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, address: Uri) -> Self::Future {
        let connecting = self.0.call(address);
        Box::pin(async move {
            let stream = connecting.await?.into_inner();
            Ok(TokioIo::new(Socket {
                stream,
                has_yielded: false,
            }))
        })
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Socket<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Socket<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if !self.has_yielded && matches!(parts, [only] if is_lone_headers_frame(only)) {
            self.has_yielded = true;
            // The library keeps the headers in its buffer, and appends the body before it writes again.
            ready!(pin!(yield_now()).poll(context));
        }
        let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(context, parts));
        self.has_yielded = false;
        Poll::Ready(written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

/// Data that looks like such a frame only causes a needless yield.
fn is_lone_headers_frame(bytes: &[u8]) -> bool {
    let [0, high, low, HEADERS_TYPE, END_HEADERS_ONLY, ..] = *bytes else {
        return false;
    };
    bytes.len() == FRAME_HEADER_BYTES + usize::from(u16::from_be_bytes([high, low]))
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    const HEADERS: &[u8] = &[0, 0, 1, 1, 4, 0, 0, 0, 1, 0x83];
    const DATA: &[u8] = &[0, 0, 1, 0, 1, 0, 0, 0, 1, 7];

    fn socket() -> Socket<Vec<u8>> {
        Socket {
            stream: Vec::new(),
            has_yielded: false,
        }
    }

    #[test]
    fn only_headers_without_their_body_yield() {
        let mut socket = socket();
        let mut context = Context::from_waker(Waker::noop());
        let mut writes = |bytes: &[u8]| Pin::new(&mut socket).poll_write(&mut context, bytes).is_ready();
        let request = [HEADERS, DATA].concat();
        assert!(writes(&request));
        for _ in 0..2 {
            assert!(!writes(HEADERS));
            assert!(writes(&request));
        }
        assert_eq!(socket.stream, request.repeat(3));
    }

    #[tokio::test]
    async fn headers_are_sent_even_if_no_body_follows() {
        let mut socket = socket();
        socket.write_all(HEADERS).await.unwrap();
        assert_eq!(socket.stream, HEADERS);
    }
}
