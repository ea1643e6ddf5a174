//! The options that only `kontiki lock` has: a limit for the wait, and a least time to keep the lock.

use std::time::Duration;

use clap::Args;
use kontiki_client::concurrency::{Election, Fence, FencedError, Session};
use kontiki_client::proto::etcdserverpb::{LeaseGrantRequest, PutRequest, TxnRequest};
use tokio::time::{Instant, sleep, sleep_until};

use super::TTL_MAX;
use crate::cli::Failure;

/// The pause between two looks at a queue whose first place is free, or is about to be taken.
const PAUSE: Duration = Duration::from_millis(20);

#[derive(Args, Default)]
pub(super) struct LockOptions {
    /// Give up if another holds the lock after this time, in seconds; 0 does not wait [default: no
    /// limit]
    #[arg(long, value_name = "S", value_parser = seconds)]
    wait: Option<Duration>,
    /// Exit code after giving up; with 0, nothing is printed either
    #[arg(long, value_name = "CODE", default_value_t = 73, requires = "wait")]
    conflict_exit_code: u8,
    /// Keep the lock for at least this time after it was acquired, in seconds, even if the program
    /// ends earlier; the rest of it lasts at least as long as the store's shortest lease
    #[arg(long, value_name = "S", value_parser = seconds)]
    hold: Option<Duration>,
}

impl LockOptions {
    /// Returns the exit code if another candidate is first in the queue after the limit for the wait.
    pub(super) async fn give_up(
        &self,
        name: &str,
        session: &Session,
        started_at: Instant,
    ) -> Result<u8, Failure> {
        let Some(wait) = self.wait else { return std::future::pending().await };
        sleep_until(started_at + wait).await;
        let holder = loop {
            match Election::new(session, name).leader().await? {
                Some(holder) if holder.lease != session.lease() => break holder,
                Some(_) | None => sleep(PAUSE).await,
            }
        };
        if self.conflict_exit_code == 0 {
            return Ok(0);
        }
        let id = super::holders::id(&holder.value);
        // etcdctl publishes no id.
        let id = if id.is_empty() { "another client" } else { &id };
        let message = format!("{id} holds {name}, so the program was not run; see --wait");
        Err(Failure::new(message).with_code(self.conflict_exit_code))
    }

    /// Moves the key to a lease that nobody renews, and that lasts for the rest of `--hold`. Returns
    /// `false` if no time is left.
    pub(super) async fn prolong(
        &self,
        session: &Session,
        fence: &Fence,
        acquired_at: Instant,
    ) -> Result<bool, FencedError> {
        let rest = self.hold.unwrap_or_default().saturating_sub(acquired_at.elapsed());
        if rest.is_zero() {
            return Ok(false);
        }
        let client = session.client();
        let lease = client
            .lease_grant(LeaseGrantRequest { id: 0, ttl: rest.as_secs_f64().ceil() as i64 })
            .await?;
        let put = PutRequest::new(fence.key().clone(), "").with_lease(lease.id);
        let put = PutRequest { ignore_value: true, ..put };
        fence.write(client, TxnRequest::default().then(put)).await.map(|_| true)
    }
}

fn seconds(text: &str) -> Result<Duration, String> {
    let seconds = text.parse().ok().filter(|seconds| (0.0..=TTL_MAX as f64).contains(seconds));
    let expected = || format!("expected a number of seconds from 0 to {TTL_MAX}");
    seconds.map(Duration::from_secs_f64).ok_or_else(expected)
}
