//! Streams messages that are read from disk to clients. They are read when the client is ready for
//! them, so no thread blocks on a slow client. Clients that stop reading are disconnected.

use tokio::sync::mpsc::{self, OwnedPermit};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use crate::server::api::kv::run_read;
use crate::server::net::limits::STREAM_PAUSE_MAX;

/// The messages to a client.
pub(crate) type Messages<T> = ReceiverStream<Result<T, Status>>;

/// Sends `messages`, and reads at most `ahead` of them before the client needs them. `permit` is
/// dropped at the end.
pub(crate) fn send<T: Send + 'static>(
    messages: impl Iterator<Item = Result<T, Status>> + Send + 'static,
    ahead: usize,
    permit: impl Send + 'static,
) -> Messages<T> {
    // Reserve capacity for an error that ends the stream.
    let (sender, received) = mpsc::channel(ahead + 1);
    let error_slot = sender.clone().try_reserve_owned();
    tokio::spawn(async move {
        let _permit = permit;
        if let (Err(status), Ok(error_slot)) = (send_all(messages, &sender).await, error_slot) {
            error_slot.send(Err(status));
        }
    });
    ReceiverStream::new(received)
}

/// Returns a stream with a single message.
pub(crate) fn once<T>(message: T) -> Messages<T> {
    let (sender, received) = mpsc::channel(1);
    // The channel is empty, so this cannot fail.
    drop(sender.try_send(Ok(message)));
    ReceiverStream::new(received)
}

async fn send_all<T: Send + 'static>(
    mut messages: impl Iterator<Item = Result<T, Status>> + Send + 'static,
    sender: &mpsc::Sender<Result<T, Status>>,
) -> Result<(), Status> {
    loop {
        let room = timeout(STREAM_PAUSE_MAX, sender.clone().reserve_owned()).await;
        let room = room.map_err(|_| {
            Status::deadline_exceeded(format!("the client read nothing for {STREAM_PAUSE_MAX:?}"))
        })?;
        let Ok(room) = room else { return Ok(()) }; // The client has disconnected.
        let max = sender.max_capacity();
        let rest = run_read(move || fill(messages, room, max)).await?;
        let Some(rest) = rest else { return Ok(()) };
        messages = rest;
    }
}

/// Reads messages until the queue is full, but at most `max`, so that other reads have their turn.
/// Returns the remaining ones, or `None` at the end.
fn fill<T, I: Iterator<Item = Result<T, Status>>>(
    mut messages: I,
    mut room: OwnedPermit<Result<T, Status>>,
    max: usize,
) -> Result<Option<I>, Status> {
    for _ in 0..max {
        let Some(message) = messages.next() else { return Ok(None) };
        match room.send(Ok(message?)).try_reserve_owned() {
            Ok(next) => room = next,
            Err(_) => break,
        }
    }
    Ok(Some(messages))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;
    use tokio_stream::StreamExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_long_pause_ends_a_stream() {
        let mut messages = send((0..20).map(Ok), 2, ());
        for expected in 0..10 {
            sleep(STREAM_PAUSE_MAX - Duration::from_secs(1)).await;
            assert_eq!(messages.next().await.expect("open").expect("a message"), expected);
        }
        sleep(2 * STREAM_PAUSE_MAX).await;
        let rest: Result<Vec<_>, _> = messages.collect().await;
        assert_eq!(rest.expect_err("it has ended").code(), tonic::Code::DeadlineExceeded);
    }
}
