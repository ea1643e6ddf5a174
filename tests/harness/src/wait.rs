//! Waits for conditions, with a time limit.

use std::time::{Duration, Instant};

/// The time limit for any expected event. It is generous, because the machine may be busy.
pub const DEADLINE: Duration = Duration::from_secs(180);

/// Waits for `future`. Panics with `what` after [`DEADLINE`].
pub async fn with_deadline<T>(what: &str, future: impl Future<Output = T>) -> T {
    match tokio::time::timeout(DEADLINE, future).await {
        Ok(output) => output,
        Err(_) => panic!("not within {DEADLINE:?}: {what}"),
    }
}

/// Calls `ask` until it returns a value. Panics with `what` after [`DEADLINE`].
pub async fn until<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let asking = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    with_deadline(what, asking).await
}

/// Waits until `holds` returns true. Panics with `what` after [`DEADLINE`].
pub async fn eventually(what: &str, mut holds: impl AsyncFnMut() -> bool) {
    until(what, async || holds().await.then_some(())).await;
}

/// Blocks until `ask` returns a value. Returns `None` after [`DEADLINE`].
pub fn poll<T>(mut ask: impl FnMut() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    while began.elapsed() < DEADLINE {
        if let Some(answer) = ask() {
            return Some(answer);
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    None
}
