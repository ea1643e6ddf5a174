//! Sends the small responses of a connection together.
//!
//! The HTTP/2 library writes and flushes after every data frame of 256 bytes or more, so each value
//! that is read would cost a system call and a packet. [`Corked`] collects small writes while the
//! connection is polled, and sends them when the poll ends. No response waits for a later one.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::{Mutex, MutexGuard};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::limits::{CORKED_BYTES_MAX, UNREAD_BYTES_MIN};
use super::listener::Socket;

/// A socket that is flushed by [`drive`](Self::drive) instead of by its writer. Clones share it.
#[derive(Clone)]
pub(crate) struct Corked(Arc<Mutex<Buffered>>);

struct Buffered {
    socket: Box<dyn Socket>,
    unsent: Vec<u8>,
}

impl Corked {
    pub(crate) fn new(socket: Box<dyn Socket>) -> Self {
        Self(Arc::new(Mutex::new(Buffered { socket, unsent: Vec::new() })))
    }

    /// Runs a connection that writes to this socket, and sends its bytes after each poll.
    pub(crate) async fn drive<E: From<io::Error>>(
        &self,
        mut connection: Pin<&mut impl Future<Output = Result<(), E>>>,
    ) -> Result<(), E> {
        poll_fn(|context| {
            let ended = connection.as_mut().poll(context);
            let mut buffered = self.lock();
            // A full socket wakes this task when it has room again.
            if buffered.poll_send(context)?.is_ready() {
                let _ = Pin::new(&mut buffered.socket).poll_flush(context)?;
            }
            ended
        })
        .await
    }

    fn lock(&self) -> MutexGuard<'_, Buffered> {
        self.0.lock()
    }
}

impl Buffered {
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.socket).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                // This frees the buffer, so that idle connections have none.
                sent => self.unsent = self.unsent.split_off(sent),
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncRead for Corked {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.lock().socket).poll_read(context, buffer)
    }
}

impl AsyncWrite for Corked {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.lock();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        // Large responses are not copied. They count as unread until the socket has taken them.
        let is_large = bytes >= UNREAD_BYTES_MIN;
        if is_large || buffered.unsent.len() + bytes > CORKED_BYTES_MAX {
            ready!(buffered.poll_send(context))?;
        }
        if is_large {
            return Pin::new(&mut buffered.socket).poll_write_vectored(context, slices);
        }
        buffered.unsent.reserve(bytes);
        slices.iter().for_each(|slice| buffered.unsent.extend_from_slice(slice));
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.lock();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;
    use std::pin::pin;
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    fn poll_once<T>(future: impl Future<Output = T>) -> Poll<T> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn sends_small_writes_when_the_poll_ends() {
        let (mut client, server) = duplex(100);
        let (socket, mut received) = (Corked::new(Box::new(server)), Vec::new());
        let connection = async {
            for part in ["one", "two"] {
                socket.clone().write_all(part.as_bytes()).await?;
                socket.clone().flush().await?;
                assert!(poll_once(client.read_u8()).is_pending(), "{part} was sent alone");
            }
            pending::<io::Result<()>>().await
        };
        assert!(poll_once(socket.drive(pin!(connection))).is_pending());
        assert!(poll_once(client.read_buf(&mut received)).is_ready());
        assert_eq!(received, b"onetwo");
    }

    #[test]
    fn holds_a_limited_amount_for_a_client_that_does_not_read() {
        let (_client, server) = duplex(1);
        let mut socket = Corked::new(Box::new(server));
        let taken = (0..1000).take_while(|_| poll_once(socket.write(&[0; 1024])).is_ready());
        assert_eq!(taken.count() * 1024, CORKED_BYTES_MAX);
    }

    #[tokio::test]
    async fn keeps_small_and_large_writes_in_order() {
        let parts = [vec![1; 30], vec![2; 3 * UNREAD_BYTES_MIN], vec![3; 500]];
        let (mut client, server) = duplex(100);
        let (socket, mut received) = (Corked::new(Box::new(server)), Vec::new());
        let connection = pin!(async {
            for part in &parts {
                socket.clone().write_all(part).await?;
            }
            socket.clone().shutdown().await
        });
        tokio::try_join!(socket.drive(connection), client.read_to_end(&mut received))
            .expect("both ends are open");
        assert_eq!(received, parts.concat());
    }
}
