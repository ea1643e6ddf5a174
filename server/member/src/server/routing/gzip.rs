//! Calls whose messages are compressed. As in etcd, a response is compressed if its request is.
//!
//! The services see only plain messages, so their limits and metrics apply to those. Tonic could
//! decompress them too, but on the thread that runs the node, and outside of all budgets: a kilobyte
//! from a client can become a megabyte.

use std::io::{self, Read, Write};
use std::sync::{Arc, LazyLock};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use flate2::Compression;
use flate2::bufread::MultiGzDecoder;
use flate2::write::GzEncoder;
use futures_util::stream::try_unfold;
use http::{HeaderValue, Request, Response};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;

use crate::server::api::kv::run_with_permit;
use crate::server::net::budget::{Budget, Share};
use crate::server::net::framing::HEAD;
use crate::server::net::limits::{COMPRESSIONS_MAX, DECOMPRESSED_BYTES_MAX};
use crate::server::net::tracking::UNREAD_BYTES;

const ENCODING: &str = "grpc-encoding";
const ACCEPT_ENCODING: &str = "grpc-accept-encoding";
const GZIP: HeaderValue = HeaderValue::from_static("gzip");
/// The first byte of a compressed message.
const COMPRESSED: u8 = 1;

/// The size up to which requests are not charged, and responses are not compressed.
const SMALL_BYTES_MAX: usize = 1 << 10;
/// The size up to which a message is converted on the current thread.
const QUICK_BYTES_MAX: usize = 16 << 10;

static DECOMPRESSED: LazyLock<Budget> = LazyLock::new(|| Budget::new(DECOMPRESSED_BYTES_MAX.get()));
/// Separate, so that large responses do not delay requests.
static COMPRESSING: Semaphore = Semaphore::const_new(COMPRESSIONS_MAX);
static DECOMPRESSING: Semaphore = Semaphore::const_new(COMPRESSIONS_MAX);

/// A compressed call. Its decompressed requests are charged until it ends, because a service can
/// keep them, such as the keys of watches.
#[derive(Clone)]
pub(super) struct Gzip {
    message_bytes_max: usize,
    charge: Arc<Mutex<Share>>,
}

impl Gzip {
    /// Returns `None` if a request is not compressed.
    ///
    /// # Errors
    /// Fails if it is compressed in another way.
    pub(super) fn of<B>(request: &Request<B>, bytes_max: usize) -> Result<Option<Self>, Status> {
        match request.headers().get(ENCODING).filter(|name| *name != "identity") {
            None => Ok(None),
            Some(name) if name == GZIP => {
                let charge = Arc::new(Mutex::new(Share::of(&DECOMPRESSED)));
                Ok(Some(Self { message_bytes_max: bytes_max, charge }))
            }
            Some(name) => {
                let text = format!("grpc: Decompressor is not installed for {ENCODING} {name:?}");
                let mut status = Status::unimplemented(text);
                status.metadata_mut().as_mut().insert(ACCEPT_ENCODING, GZIP);
                Err(status)
            }
        }
    }

    /// Returns the request with plain messages.
    pub(super) fn request(&self, mut request: Request<Body>) -> Request<Body> {
        request.headers_mut().remove(ENCODING);
        let call = self.clone();
        let decompress = move |message| call.clone().decompress(message);
        request.map(|body| convert(body, self.message_bytes_max, decompress))
    }

    /// Returns the response with compressed messages.
    pub(super) fn response(self, mut response: Response<Body>) -> Response<Body> {
        response.headers_mut().insert(ENCODING, GZIP);
        response.headers_mut().insert(ACCEPT_ENCODING, GZIP);
        // An error without a body must remain a single frame of headers.
        if http_body::Body::is_end_stream(response.body()) {
            return response;
        }
        let compress = move |message| {
            let _charged_until_the_end = &self;
            compress(message)
        };
        response.map(|body| convert(body, usize::MAX, compress))
    }

    async fn decompress(self, message: Bytes) -> Result<Bytes, Status> {
        if message[0] != COMPRESSED {
            return Ok(message);
        }
        if message.len() <= QUICK_BYTES_MAX
            && let Some(plain) = inflate(&message, QUICK_BYTES_MAX.min(self.message_bytes_max))?
        {
            return self.charge(plain);
        }
        let inflate = move || {
            let max = self.message_bytes_max;
            self.charge(inflate(&message, max)?.ok_or_else(|| {
                let text =
                    format!("grpc: received message after decompression larger than max {max}");
                Status::resource_exhausted(text)
            })?)
        };
        // In a task, because a stream that pauses must not keep its turn. It ends with the set.
        let mut task = JoinSet::new();
        task.spawn(run_with_permit(&DECOMPRESSING, inflate));
        task.join_all().await.remove(0)
    }

    fn charge(&self, plain: Bytes) -> Result<Bytes, Status> {
        if plain.len() > SMALL_BYTES_MAX {
            self.charge.lock().add(plain.len())?;
        }
        Ok(plain)
    }
}

/// Decompresses a message. Returns `None` if the result has more than `bytes_max`.
fn inflate(message: &[u8], bytes_max: usize) -> Result<Option<Bytes>, Status> {
    let mut plain = vec![0; HEAD];
    let mut decoder = MultiGzDecoder::new(&message[HEAD..]).take(bytes_max as u64 + 1);
    let len = decoder.read_to_end(&mut plain).map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    Ok((len <= bytes_max).then(|| with_length(plain)))
}

async fn compress(message: Bytes) -> Result<Bytes, Status> {
    if message.len() <= SMALL_BYTES_MAX {
        Ok(message)
    } else if message.len() <= QUICK_BYTES_MAX {
        Ok(deflate(&message)?)
    } else {
        let message = UNREAD_BYTES.hold(message, ())?;
        run_with_permit(&COMPRESSING, move || deflate(&message)).await
    }
}

fn deflate(message: &[u8]) -> io::Result<Bytes> {
    let mut encoder = GzEncoder::new(vec![COMPRESSED; HEAD], Compression::fast());
    encoder.write_all(&message[HEAD..])?;
    encoder.finish().map(with_length)
}

/// Completes the header of a message.
fn with_length(mut message: Vec<u8>) -> Bytes {
    let len = u32::try_from(message.len() - HEAD).unwrap_or(u32::MAX);
    (&mut message[1..HEAD]).put_u32(len);
    message.into()
}

/// Applies `convert` to each message of a body. Messages include their header.
fn convert<F>(body: Body, bytes_max: usize, convert: impl Fn(Bytes) -> F + Send + 'static) -> Body
where
    F: Future<Output = Result<Bytes, Status>> + Send + 'static,
{
    let messages = Messages { body, buffer: BytesMut::new(), bytes_max };
    let frames = try_unfold((messages, convert), async |(mut messages, convert)| {
        let frame = match messages.next().await?.map(Frame::into_data) {
            Some(Ok(message)) => {
                let converting = convert(message);
                Frame::data(converting.await?)
            }
            Some(Err(trailers)) => trailers,
            None => return Ok::<_, Status>(None),
        };
        Ok(Some((frame, (messages, convert))))
    });
    Body::new(StreamBody::new(frames))
}

/// Splits a body into whole messages, followed by its trailers.
struct Messages {
    body: Body,
    buffer: BytesMut,
    bytes_max: usize,
}

impl Messages {
    /// Returns true if `data` is exactly one message, which is large but within the limit.
    fn is_one_large(&self, data: &[u8]) -> bool {
        let len = data.get(1..HEAD).map_or(0, |mut length| length.get_u32() as usize);
        (QUICK_BYTES_MAX..=self.bytes_max).contains(&len) && data.len() == HEAD + len
    }

    async fn next(&mut self) -> Result<Option<Frame<Bytes>>, Status> {
        loop {
            if let Some(mut length) = self.buffer.get(1..HEAD) {
                let (len, max) = (length.get_u32() as usize, self.bytes_max);
                if len > max {
                    let text = format!("grpc: received message larger than max ({len} vs. {max})");
                    return Err(Status::resource_exhausted(text));
                }
                if self.buffer.len() - HEAD >= len {
                    let message = self.buffer.split_to(HEAD + len).freeze();
                    if self.buffer.is_empty() {
                        self.buffer = BytesMut::new(); // Frees the memory with the message.
                    }
                    return Ok(Some(Frame::data(message)));
                }
            }
            match self.body.frame().await.transpose()?.map(Frame::into_data) {
                // A large response arrives whole. Buffering would copy it.
                Some(Ok(data)) if self.buffer.is_empty() && self.is_one_large(&data) => {
                    return Ok(Some(Frame::data(data)));
                }
                Some(Ok(data)) if self.buffer.is_empty() => self.buffer = data.into(),
                Some(Ok(data)) => self.buffer.extend_from_slice(&data),
                _ if !self.buffer.is_empty() => return Err(Status::internal("unexpected EOF")),
                Some(Err(trailers)) => return Ok(Some(trailers)),
                None => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tonic::Code;

    use super::*;

    const MAX: usize = 100_000;

    fn plain(len: usize) -> Bytes {
        with_length([vec![0; HEAD], vec![7; len]].concat())
    }

    fn packed(len: usize) -> Bytes {
        deflate(&plain(len)).expect("compressed")
    }

    fn call(budget: &'static Budget) -> Gzip {
        Gzip { message_bytes_max: MAX, charge: Arc::new(Mutex::new(Share::of(budget))) }
    }

    /// Decompresses a request that arrives in chunks of three bytes.
    async fn receive(call: &Gzip, bytes: &[u8]) -> Result<Bytes, Code> {
        let frame = |chunk| Ok::<_, Status>(Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = bytes.chunks(3).map(frame).collect();
        let body = Body::new(StreamBody::new(tokio_stream::iter(frames)));
        let collected = call.request(Request::new(body)).into_body().collect().await;
        collected.map(|body| body.to_bytes()).map_err(|status| status.code())
    }

    #[tokio::test]
    async fn decompresses_valid_messages_up_to_the_limit() {
        let call = call(&DECOMPRESSED);
        let stream = [packed(0), plain(9), packed(QUICK_BYTES_MAX + 1), packed(MAX)].concat();
        let expected = [plain(0), plain(9), plain(QUICK_BYTES_MAX + 1), plain(MAX)].concat();
        assert_eq!(receive(&call, &stream).await, Ok(expected.into()));
        assert_eq!(receive(&call, &packed(MAX + 1)).await, Err(Code::ResourceExhausted));
        assert_eq!(receive(&call, &[1, 9, 0, 0, 0]).await, Err(Code::ResourceExhausted));
        assert_eq!(receive(&call, &[1, 0, 0, 0, 2, 7, 7]).await, Err(Code::Internal));
        assert_eq!(receive(&call, &packed(9)[..12]).await, Err(Code::Internal));
    }

    #[tokio::test]
    async fn large_requests_are_charged_until_the_response_ends() {
        static BUDGET: Budget = Budget::new(3 * MAX);
        let first = call(&BUDGET);
        receive(&first, &[packed(MAX), packed(MAX)].concat()).await.expect("within the budget");
        let response = first.response(Response::new(Body::new(String::from("open"))));
        assert_eq!(receive(&call(&BUDGET), &packed(MAX)).await, Err(Code::ResourceExhausted));
        drop(response);
        assert_eq!(receive(&call(&BUDGET), &packed(MAX)).await, Ok(plain(MAX)));
    }
}
