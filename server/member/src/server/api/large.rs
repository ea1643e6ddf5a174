//! Encodes large responses on a blocking thread.
//!
//! Tonic encodes a message when the body of its response is polled, which is on the thread that
//! carries heartbeats. A service therefore [announces](Large) a large message, and the next poll of
//! the body moves to another thread.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use http_body::{Body as _, Frame};
use http_body_util::StreamBody;
use tonic::body::Body;
use tonic::{Response, Status};

use crate::proto::authpb::Permission;
use crate::proto::etcdserverpb::response_op::Response as Operation;
use crate::proto::etcdserverpb::{
    AuthRoleGetResponse, AuthRoleListResponse, AuthUserGetResponse, AuthUserListResponse,
    DeleteRangeResponse, LeaseLeasesResponse, LeaseStatus, LeaseTimeToLiveResponse, RangeResponse,
    ResponseOp, TxnResponse, WatchResponse,
};
use crate::proto::mvccpb::{Event, KeyValue};

/// The weight up to which a message is encoded on the current thread.
const QUICK_WEIGHT_MAX: usize = 1 << 20;
/// The weight of an element of a list. It takes about as long as copying this many bytes.
const ELEMENT_WEIGHT: usize = 256;

type Polled = Option<Result<Frame<Bytes>, Status>>;

/// An extension of a response, with which its service announces that the next message is large.
#[derive(Clone, Default)]
pub(crate) struct Large(Arc<AtomicBool>);

impl Large {
    /// Announces a large message. A stream must return `Pending` before it yields the message.
    pub(crate) fn announce(&self) {
        self.0.store(true, Ordering::Release);
    }

    /// Returns a body that encodes the announced messages of `body` on a blocking thread.
    pub(crate) async fn encode(self, mut body: Body) -> Body {
        let mut first = None;
        // A single message is encoded now, so that it is charged even if the client reads nothing.
        if self.is_announced() {
            (body, first) = self.next_frame(body).await;
        }
        let rest = stream::unfold((self, body), async |(large, body)| {
            let (body, frame) = large.next_frame(body).await;
            Some((frame?, (large, body)))
        });
        Body::new(StreamBody::new(stream::iter(first).chain(rest.fuse())))
    }

    fn is_announced(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }

    async fn next_frame(&self, mut body: Body) -> (Body, Polled) {
        loop {
            let polled;
            if self.0.swap(false, Ordering::AcqRel) {
                let encoded = tokio::task::spawn_blocking(move || {
                    let context = &mut Context::from_waker(Waker::noop());
                    let polled = Pin::new(&mut body).poll_frame(context);
                    (body, polled)
                });
                (body, polled) = encoded.await.unwrap_or_else(|error| {
                    let status = Status::internal(format!("cannot encode a response: {error}"));
                    (Body::empty(), Poll::Ready(Some(Err(status))))
                });
            } else {
                let poll = |context: &mut Context<'_>| match Pin::new(&mut body).poll_frame(context)
                {
                    Poll::Pending if !self.is_announced() => Poll::Pending,
                    polled => Poll::Ready(polled),
                };
                polled = std::future::poll_fn(poll).await;
            }
            if let Poll::Ready(frame) = polled {
                return (body, frame);
            }
        }
    }
}

/// Returns the response for a message whose size has no limit.
pub(crate) fn respond<T: Weigh>(message: T) -> Response<T> {
    let is_large = message.is_large();
    let mut response = Response::new(message);
    if is_large {
        let large = Large::default();
        large.announce();
        response.extensions_mut().insert(large);
    }
    response
}

/// A message, or a part of one, that estimates the work of encoding it.
pub(crate) trait Weigh {
    /// Returns the `room` that is left after this part, or `None` as soon as it is exceeded.
    fn fit(&self, room: usize) -> Option<usize>;

    /// Returns true if encoding takes too long for the thread that carries heartbeats.
    fn is_large(&self) -> bool {
        self.fit(QUICK_WEIGHT_MAX).is_none()
    }
}

impl Weigh for Bytes {
    fn fit(&self, room: usize) -> Option<usize> {
        room.checked_sub(self.len())
    }
}

impl Weigh for String {
    fn fit(&self, room: usize) -> Option<usize> {
        room.checked_sub(self.len())
    }
}

impl<T: Weigh> Weigh for [T] {
    fn fit(&self, room: usize) -> Option<usize> {
        self.iter().try_fold(room, |room, element| element.fit(room.checked_sub(ELEMENT_WEIGHT)?))
    }
}

impl Weigh for KeyValue {
    fn fit(&self, room: usize) -> Option<usize> {
        self.value.fit(self.key.fit(room)?)
    }
}

impl Weigh for Event {
    fn fit(&self, room: usize) -> Option<usize> {
        self.kv.iter().chain(&self.prev_kv).try_fold(room, |room, kv| kv.fit(room))
    }
}

impl Weigh for Permission {
    fn fit(&self, room: usize) -> Option<usize> {
        self.range_end.fit(self.key.fit(room)?)
    }
}

impl Weigh for LeaseStatus {
    fn fit(&self, room: usize) -> Option<usize> {
        Some(room)
    }
}

impl Weigh for ResponseOp {
    fn fit(&self, room: usize) -> Option<usize> {
        match &self.response {
            Some(Operation::ResponseRange(range)) => range.fit(room),
            Some(Operation::ResponsePut(put)) => put.prev_kv.as_slice().fit(room),
            Some(Operation::ResponseDeleteRange(deleted)) => deleted.fit(room),
            Some(Operation::ResponseTxn(nested)) => nested.fit(room),
            None => Some(room),
        }
    }
}

/// Weighs messages by their only list.
macro_rules! weigh_lists {
    ($($message:ident.$list:ident),*) => {$(
        impl Weigh for $message {
            fn fit(&self, room: usize) -> Option<usize> {
                self.$list.fit(room)
            }
        }
    )*};
}

weigh_lists!(
    RangeResponse.kvs,
    DeleteRangeResponse.prev_kvs,
    TxnResponse.responses,
    WatchResponse.events,
    LeaseLeasesResponse.leases,
    LeaseTimeToLiveResponse.keys,
    AuthUserListResponse.users,
    AuthUserGetResponse.roles,
    AuthRoleListResponse.roles,
    AuthRoleGetResponse.perm
);
