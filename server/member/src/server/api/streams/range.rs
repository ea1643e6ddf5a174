//! Streams ranges to clients. All messages of a stream reflect one state of the store, and the memory
//! for a stream does not depend on the size of the range.

use std::sync::LazyLock;

use kontiki::Term;
use tokio::sync::Semaphore;
use tonic::Status;

use super::disk::{self, Messages};
use crate::proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use crate::server::api::kv::run_read;
use crate::server::net::limits::RANGE_STREAMS_MAX;
use crate::server::node::backend::Backend;
use crate::store::{Caller, Failure, RangeParts};

/// The approximate size of a message.
const PART_BYTES: usize = 256 << 10;
/// The number of messages to read ahead.
const PARTS_AHEAD: usize = 4;

static STREAMS: LazyLock<Semaphore> = LazyLock::new(|| Semaphore::new(RANGE_STREAMS_MAX.get()));

/// A range of which the first part has been read.
pub(crate) struct OpenRange {
    first: RangeStreamResponse,
    rest: Listing,
}

impl OpenRange {
    /// Opens a range, which must be [valid](crate::store::validate_range_parts).
    pub(crate) async fn open(
        backend: &Backend,
        caller: Caller,
        request: RangeRequest,
    ) -> Result<Self, Status> {
        let backend = backend.clone();
        run_read(move || {
            let term = backend.applied_term.get();
            let parts = backend.reader.range_parts(&caller, &request)?;
            let mut rest = Listing { backend, term, parts: Some(parts) };
            let first = rest.read()?.unwrap_or_default();
            Ok::<_, Failure>(Self { first, rest })
        })
        .await
    }

    /// Sends the range. Ranges with a single part are not limited in number.
    pub(crate) fn send(self) -> Result<Messages<RangeStreamResponse>, Status> {
        let Self { first, rest } = self;
        if rest.parts.is_none() {
            return Ok(disk::once(first));
        }
        let permit = STREAMS.try_acquire();
        let permit =
            permit.map_err(|_| Status::resource_exhausted("etcdserver: too many requests"))?;
        Ok(disk::send(std::iter::once(Ok(first)).chain(rest), PARTS_AHEAD, permit))
    }
}

/// The messages of a range.
struct Listing {
    backend: Backend,
    /// The term of the state that is listed.
    term: Term,
    /// `None` after the last message.
    parts: Option<RangeParts>,
}

impl Listing {
    /// Reads the next message. As in etcd, only the last one has a header and the number of keys.
    fn read(&mut self) -> Result<Option<RangeStreamResponse>, Failure> {
        let Some(mut parts) = self.parts.take() else { return Ok(None) };
        let kvs = parts.next(PART_BYTES)?;
        let mut response = RangeResponse { kvs, ..RangeResponse::default() };
        if parts.is_complete() {
            response.header = self.backend.header_in(self.term, parts.revision());
            (response.count, response.more) = parts.finish()?;
        } else {
            self.parts = Some(parts);
        }
        Ok(Some(RangeStreamResponse { range_response: Some(response) }))
    }
}

impl Iterator for Listing {
    type Item = Result<RangeStreamResponse, Status>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().map_err(Status::from).transpose()
    }
}
