//! Batches a connection's system calls. It sends what an HTTP/2 connection writes in one poll with one call, and can pause its reads.
//!
//! The HTTP/2 library flushes after each data frame of 256 bytes or more, so the trailers of a gRPC response would take a second
//! write, packet and wakeup of the client.
//!
//! Invariants: bytes are sent in order, and none are held after [`Socket::poll_send`] unless the peer is not reading.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep_until};

/// The most bytes that are held. A larger write is passed on without a copy.
const HELD_BYTES_MAX: usize = 16 << 10;

/// A connection's stream. Clones share it, and belong to one task.
pub(super) struct Socket<C>(Arc<Mutex<State<C>>>);

struct State<C> {
    stream: C,
    is_coalescing: bool,
    held: Vec<u8>,
    needs_flush: bool,
    read_pause: Option<Pin<Box<Sleep>>>,
}

impl<C> Clone for Socket<C> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<C> Socket<C> {
    pub(super) fn new(stream: C) -> Self {
        Self(Arc::new(Mutex::new(State {
            stream,
            is_coalescing: false,
            held: Vec::new(),
            needs_flush: false,
            read_pause: None,
        })))
    }

    /// From now on, defers small writes and flushes until [`Self::poll_send`].
    pub(super) fn coalesce(&self) {
        self.lock().is_coalescing = true;
    }

    /// Reads nothing before this time, unless reads are already paused. Writes continue.
    pub(super) fn pause_reads(&self, until: Instant) {
        // sleep: requests accumulate, so that they are read together.
        let pause = || Box::pin(sleep_until(until));
        self.lock().read_pause.get_or_insert_with(pause);
    }

    /// Performs the deferred writes and flush.
    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>>
    where
        C: AsyncWrite + Unpin,
    {
        let mut state = self.lock();
        ready!(state.poll_write_held(context))?;
        if state.needs_flush {
            ready!(Pin::new(&mut state.stream).poll_flush(context))?;
            state.needs_flush = false;
        }
        Poll::Ready(Ok(()))
    }

    fn lock(&self) -> MutexGuard<'_, State<C>> {
        self.0.lock()
    }
}

impl<C: AsyncWrite + Unpin> State<C> {
    fn poll_write_held(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            let written = ready!(Pin::new(&mut self.stream).poll_write(context, &self.held))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.held.drain(..written);
        }
        Poll::Ready(Ok(()))
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for Socket<C> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        if let Some(pause) = &mut state.read_pause {
            ready!(pause.as_mut().poll(context));
            state.read_pause = None;
        }
        Pin::new(&mut state.stream).poll_read(context, buffer)
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for Socket<C> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut state = self.lock();
        let length: usize = parts.iter().map(|part| part.len()).sum();
        if state.held.len() + length > HELD_BYTES_MAX {
            ready!(state.poll_write_held(context))?;
        }
        if !state.is_coalescing || length > HELD_BYTES_MAX {
            return Pin::new(&mut state.stream).poll_write_vectored(context, parts);
        }
        for part in parts {
            state.held.extend_from_slice(part);
        }
        Poll::Ready(Ok(length))
    }

    fn is_write_vectored(&self) -> bool {
        self.lock().stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut state = self.lock();
        if !state.is_coalescing {
            return Pin::new(&mut state.stream).poll_flush(context);
        }
        state.needs_flush = true;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.lock().stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::time::Duration;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_pause_delays_reads_once_and_no_writes() {
        let (mut client, node) = duplex(64);
        let mut socket = Socket::new(node);
        let start = Instant::now();
        let end = start + Duration::from_millis(4);
        socket.pause_reads(end);
        socket.pause_reads(end + Duration::from_secs(1));
        socket.write_u8(1).await.unwrap();
        assert_eq!((client.read_u8().await.unwrap(), Instant::now()), (1, start));
        client.write_all(&[2, 3]).await.unwrap();
        for byte in [2, 3] {
            assert_eq!((socket.read_u8().await.unwrap(), Instant::now()), (byte, end));
        }
    }

    #[tokio::test]
    async fn flushed_writes_are_held_until_they_are_sent() {
        let mut socket = Socket::new(Vec::<u8>::new());
        socket.write_all(b"a").await.unwrap();
        socket.coalesce();
        for part in [b"b", b"c"] {
            socket.write_all(part).await.unwrap();
            socket.flush().await.unwrap();
        }
        assert_eq!(socket.lock().stream, b"a");
        poll_fn(|context| socket.poll_send(context)).await.unwrap();
        assert_eq!(socket.lock().stream, b"abc");
    }

    #[tokio::test]
    async fn a_slow_reader_receives_small_and_large_writes_in_order() {
        let (mut client, node) = duplex(100);
        let lengths = [3, HELD_BYTES_MAX, 1, 3 * HELD_BYTES_MAX, 500];
        let parts: Vec<Vec<u8>> = lengths
            .into_iter()
            .zip(0_u8..)
            .map(|(length, byte)| vec![byte; length])
            .collect();
        let mut socket = Socket::new(node);
        let mut received = Vec::new();
        socket.coalesce();
        let write = async {
            for part in &parts {
                socket.write_all(part).await.unwrap();
                assert!(socket.lock().held.len() <= HELD_BYTES_MAX);
            }
            socket.shutdown().await.unwrap();
        };
        let ((), read) = tokio::join!(write, client.read_to_end(&mut received));
        read.unwrap();
        assert_eq!(received, parts.concat());
    }
}
