//! gRPC message framing: each message follows a header with its length.

use http::{Request, Version, header};

/// The size of a message header: one byte for compression, and four for the message length.
pub(crate) const HEAD: usize = 5;

/// Returns true for gRPC requests. Like etcd, the server accepts gRPC only over HTTP/2.
pub(crate) fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(header::CONTENT_TYPE);
    request.version() == Version::HTTP_2
        && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}

/// Finds the messages in a stream that arrives in chunks.
#[derive(Default)]
pub(crate) struct Framing {
    /// The header of the current message, of which `head_len` bytes have arrived.
    head: [u8; HEAD],
    head_len: usize,
    /// The length of the current message, of which `left` bytes have not arrived.
    len: usize,
    left: usize,
}

/// The content of a chunk.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ChunkCounts {
    /// The number of messages whose header is complete.
    pub(crate) messages: u64,
    /// The size of the message data without headers, in bytes.
    pub(crate) bytes: u64,
}

impl Framing {
    /// Processes the next chunk.
    pub(crate) fn take(&mut self, mut data: &[u8]) -> ChunkCounts {
        let mut counts = ChunkCounts::default();
        while !data.is_empty() {
            if self.left > 0 {
                let passed = self.left.min(data.len());
                self.left -= passed;
                counts.bytes += passed as u64;
                data = &data[passed..];
                continue;
            }
            let passed = (HEAD - self.head_len).min(data.len());
            self.head[self.head_len..self.head_len + passed].copy_from_slice(&data[..passed]);
            self.head_len += passed;
            data = &data[passed..];
            if self.head_len == HEAD {
                let [_, length @ ..] = self.head;
                self.len = u32::from_be_bytes(length) as usize;
                (self.left, self.head_len) = (self.len, 0);
                counts.messages += 1;
            }
        }
        counts
    }

    /// Returns the number of bytes received of an incomplete message.
    pub(crate) fn incomplete_bytes(&self) -> usize {
        if self.left > 0 { HEAD + self.len - self.left } else { self.head_len }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grpc_needs_http_2_and_its_content_type() {
        let request = |version, kind: &str| {
            let request = Request::post("/etcdserverpb.KV/Range").version(version);
            request.header("content-type", kind).body(()).expect("a request")
        };
        for (version, kind, expected) in [
            (Version::HTTP_2, "application/grpc", true),
            (Version::HTTP_2, "application/grpc+proto", true),
            (Version::HTTP_2, "application/json", false),
            (Version::HTTP_11, "application/grpc", false),
        ] {
            assert_eq!(is_grpc(&request(version, kind)), expected, "{version:?} {kind}");
        }
    }

    #[test]
    fn finds_messages_in_chunks_of_any_size() {
        let stream = [&[0, 0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0, 0], &[1, 0, 0, 1, 0], &[7; 256]];
        let stream = stream.concat();
        for piece in [1, 2, 3, 7, 64, stream.len()] {
            let (mut framing, mut messages, mut bytes) = (Framing::default(), 0, 0);
            for piece in stream.chunks(piece) {
                let counts = framing.take(piece);
                (messages, bytes) = (messages + counts.messages, bytes + counts.bytes);
            }
            assert_eq!((messages, bytes), (3, 259), "in pieces of {piece}");
            assert_eq!(framing.incomplete_bytes(), 0, "in pieces of {piece}");
        }
    }

    #[test]
    fn incomplete_messages_include_their_header() {
        let mut framing = Framing::default();
        for (data, incomplete_bytes) in
            [(&[0, 0][..], 2), (&[0, 0, 3], 5), (b"ab", 7), (b"c", 0), (&[0], 1)]
        {
            framing.take(data);
            assert_eq!(framing.incomplete_bytes(), incomplete_bytes, "after {data:?}");
        }
    }
}
