//! A type-erased byte stream between two nodes, so that HTTP/2 runs on plain and on encrypted
//! connections alike.
//!
//! The stream runs a check before each read, and fails with the error of that check. TLS uses it to
//! end an open connection once the peer's certificate is revoked. Writes are not checked.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

trait Duplex: AsyncRead + AsyncWrite + Send {}

impl<S: AsyncRead + AsyncWrite + Send> Duplex for S {}

/// A connection that is ready for gRPC.
pub(crate) struct Stream {
    connection: Pin<Box<dyn Duplex>>,
    check: Box<dyn FnMut() -> io::Result<()> + Send>,
}

impl Stream {
    pub(crate) fn plain(connection: impl AsyncRead + AsyncWrite + Send + 'static) -> Self {
        Self::checked(connection, || Ok(()))
    }

    /// Returns a stream that calls `check` before each read, and fails with its error.
    pub(crate) fn checked(
        connection: impl AsyncRead + AsyncWrite + Send + 'static,
        check: impl FnMut() -> io::Result<()> + Send + 'static,
    ) -> Self {
        Self { connection: Box::pin(connection), check: Box::new(check) }
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        (self.check)()?;
        self.connection.as_mut().poll_read(context, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.connection.as_mut().poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.connection.as_mut().poll_write_vectored(context, bytes)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.as_mut().poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.connection.as_mut().poll_shutdown(context)
    }
}
