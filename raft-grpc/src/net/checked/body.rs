//! The bodies of requests and responses, as they cross the network in pieces with checksums.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes, BytesMut};
use hyper::body::{Body as HttpBody, Frame};
use tonic::Status;
use tonic::body::Body;

use crate::net::liveness::{Sender, Senders};
use crate::protocol::checksum::{Checksum, Damaged, HEADER_BYTES, PIECE_BYTES_MAX, piece_bytes};

/// The size up to which a piece is copied behind its header, because a second frame would cost more.
const COPIED_BYTES_MAX: usize = 8 << 10;

type Polled = Poll<Option<Result<Frame<Bytes>, Status>>>;

/// Adds checksums to a body.
pub(super) struct Sending {
    body: Body,
    checksum: Checksum,
    /// The piece whose header has left.
    announced: Option<Bytes>,
    /// The bytes of the body that are in no piece yet.
    rest: Bytes,
    sender: Sender,
}

/// Holds back each piece of a body until it is verified.
pub(super) struct Receiving {
    body: Body,
    checksum: Checksum,
    ending: Ending,
    /// The bytes that have arrived, and are not parsed yet.
    rest: Bytes,
    /// The beginning of a header or a piece that spans several frames.
    partial: BytesMut,
    /// The header of the next piece, and the size of that piece.
    header: Option<([u8; HEADER_BYTES], usize)>,
    has_failed: bool,
}

/// The way in which an intact body ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ending {
    /// After any piece.
    Any,
    /// With trailers, which have the status of a response.
    Trailers,
}

impl Sending {
    pub(super) fn new(body: Body, checksum: Checksum, senders: &Senders) -> Self {
        Self { body, checksum, announced: None, rest: Bytes::new(), sender: senders.add() }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Polled {
        if let Some(piece) = self.announced.take() {
            return Poll::Ready(Some(Ok(Frame::data(piece))));
        }
        while self.rest.is_empty() {
            let Some(frame) = ready!(Pin::new(&mut self.body).poll_frame(context)?) else {
                return Poll::Ready(None);
            };
            match frame.into_data() {
                Ok(data) => self.rest = data,
                Err(mut frame) => {
                    if let Some(trailers) = frame.trailers_mut() {
                        self.checksum.seal_headers(trailers);
                    }
                    return Poll::Ready(Some(Ok(frame)));
                }
            }
        }
        let piece = self.rest.split_to(self.rest.len().min(PIECE_BYTES_MAX));
        let header = self.checksum.seal_piece(&piece);
        let data = if piece.len() <= COPIED_BYTES_MAX {
            [&header[..], &piece].concat()
        } else {
            self.announced = Some(piece);
            header.to_vec()
        };
        Poll::Ready(Some(Ok(Frame::data(data.into()))))
    }
}

impl HttpBody for Sending {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        let polled = self.poll_next(context);
        if polled.is_ready() {
            self.sender.on_sent();
        } else {
            self.sender.on_idle();
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.announced.is_none() && self.rest.is_empty() && self.body.is_end_stream()
    }
}

impl Receiving {
    pub(super) fn new(body: Body, checksum: Checksum, ending: Ending) -> Self {
        let rest = Bytes::new();
        let partial = BytesMut::new();
        Self { body, checksum, ending, rest, partial, header: None, has_failed: false }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Polled {
        loop {
            if let Some(piece) = self.next_piece()? {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context)?);
            match frame.map(Frame::into_data) {
                Some(Ok(data)) => self.rest = data,
                Some(Err(frame)) => {
                    self.checksum.check_headers(frame.trailers_ref().ok_or(Damaged)?)?;
                    self.ending = Ending::Any;
                    return Poll::Ready(Some(Ok(frame)));
                }
                None => {
                    let is_between_pieces = self.header.is_none() && self.partial.is_empty();
                    if is_between_pieces && self.ending == Ending::Any {
                        return Poll::Ready(None);
                    }
                    return Poll::Ready(Some(Err(Status::unavailable("the stream was cut off"))));
                }
            }
        }
    }

    /// Returns the next piece once it has arrived completely.
    fn next_piece(&mut self) -> Result<Option<Bytes>, Damaged> {
        if self.header.is_none()
            && let Some(mut bytes) = self.take(HEADER_BYTES)
        {
            let mut header = [0; HEADER_BYTES];
            bytes.copy_to_slice(&mut header);
            self.header = Some((header, piece_bytes(&header)?));
        }
        let Some((header, bytes)) = self.header else { return Ok(None) };
        let Some(piece) = self.take(bytes) else { return Ok(None) };
        self.header = None;
        self.checksum.check_piece(&header, &piece)?;
        Ok(Some(piece))
    }

    /// Returns the next `count` bytes once they have arrived. Copies them only if they span several frames.
    fn take(&mut self, count: usize) -> Option<Bytes> {
        if self.partial.is_empty() && self.rest.len() >= count {
            return Some(self.rest.split_to(count));
        }
        if self.rest.is_empty() {
            return None;
        }
        let missing = count - self.partial.len();
        self.partial.reserve(missing);
        self.partial.extend_from_slice(&self.rest.split_to(missing.min(self.rest.len())));
        (self.partial.len() == count).then(|| mem::take(&mut self.partial).freeze())
    }
}

impl HttpBody for Receiving {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Polled {
        if self.has_failed {
            return Poll::Ready(None);
        }
        let polled = self.poll_next(context);
        self.has_failed = matches!(polled, Poll::Ready(Some(Err(_))));
        polled
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::task::Waker;

    use http::HeaderMap;

    use super::*;

    struct Frames(VecDeque<Frame<Bytes>>);

    impl HttpBody for Frames {
        type Data = Bytes;
        type Error = Status;

        fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Polled {
            Poll::Ready(self.0.pop_front().map(Ok))
        }
    }

    fn body(parts: &[impl AsRef<[u8]>], trailers: Option<HeaderMap>) -> Body {
        let data = parts.iter().map(|part| Frame::data(Bytes::copy_from_slice(part.as_ref())));
        Body::new(Frames(data.chain(trailers.map(Frame::trailers)).collect()))
    }

    /// Returns the data of a body, and its trailers unless it fails.
    fn read(mut body: impl HttpBody<Data = Bytes> + Unpin) -> (Vec<Bytes>, Option<HeaderMap>) {
        let (mut parts, mut trailers) = (Vec::new(), None);
        loop {
            match Pin::new(&mut body).poll_frame(&mut Context::from_waker(Waker::noop())) {
                Poll::Ready(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) => parts.push(data),
                    Err(frame) => trailers = frame.into_trailers().ok(),
                },
                Poll::Ready(None) => return (parts, Some(trailers.unwrap_or_default())),
                _ => return (parts, None),
            }
        }
    }

    fn send(parts: &[impl AsRef<[u8]>]) -> (Vec<Bytes>, Option<HeaderMap>) {
        let body = body(parts, Some(HeaderMap::new()));
        read(Sending::new(body, Checksum::default(), &Senders::default()))
    }

    /// Returns the bytes that are passed on, and whether the body ends without an error.
    fn receive(parts: &[impl AsRef<[u8]>], trailers: Option<HeaderMap>) -> (Vec<u8>, bool) {
        let receiving =
            Receiving::new(body(parts, trailers), Checksum::default(), Ending::Trailers);
        let (parts, trailers) = read(receiving);
        (parts.concat(), trailers.is_some())
    }

    #[test]
    fn a_body_arrives_however_the_network_cuts_it() {
        let sizes = [1, 0, COPIED_BYTES_MAX + 1, PIECE_BYTES_MAX, 2 * PIECE_BYTES_MAX + 1];
        let parts = sizes.map(|size| Vec::from_iter((0..size).map(|at| (at % 251) as u8)));
        let (sent, trailers) = send(&parts);
        let sent = sent.concat();
        for frame_bytes in [5, HEADER_BYTES, 16 << 10, sent.len()] {
            let frames = Vec::from_iter(sent.chunks(frame_bytes));
            assert!(receive(&frames, trailers.clone()) == (parts.concat(), true), "{frame_bytes}");
        }
    }

    #[test]
    fn nothing_is_passed_on_from_a_changed_bit_onwards() {
        let (sent, trailers) = send(&["one", "two"]);
        for bit in 0..8 * sent.concat().len() {
            let mut damaged = sent.concat();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let intact = if bit / 8 < sent[0].len() { "" } else { "one" };
            assert_eq!(receive(&[damaged], trailers.clone()), (intact.into(), false), "bit {bit}");
        }
    }

    #[test]
    fn a_missing_piece_or_end_is_noticed() {
        let (sent, trailers) = send(&["one", "one", "two"]);
        let one = b"one".to_vec();
        assert_eq!(receive(&[&sent[0], &sent[2]], trailers.clone()), (one.clone(), false));
        assert_eq!(receive(&sent[..1], trailers), (one.clone(), false));
        assert_eq!(receive(&sent[..1], None), (one, false));
    }
}
