//! Limits the requests of each user on this node.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// The time in which a user may make the requests of one second at once.
const WINDOW: Duration = Duration::from_secs(1);
/// The maximum number of remembered users.
const USERS_MAX: usize = 10_000;

/// The time until which each user has used up its requests, if they are spread evenly.
#[derive(Default)]
pub(super) struct Throttle(Mutex<HashMap<Arc<str>, Instant>>);

impl Throttle {
    /// Counts a request, unless the user has already made `per_second` of them in the last second.
    ///
    /// # Errors
    /// Fails with the time after which the next request is permitted.
    pub fn admit(&self, user: &Arc<str>, per_second: u32, now: Instant) -> Result<(), Duration> {
        let mut used_until = self.0.lock();
        if used_until.len() >= USERS_MAX {
            used_until.clear();
        }
        let used = used_until.entry(Arc::clone(user)).or_insert(now);
        let next = now.max(*used) + WINDOW / per_second.max(1);
        let wait = next.saturating_duration_since(now + WINDOW);
        if !wait.is_zero() {
            return Err(wait);
        }
        *used = next;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_bursts_and_then_the_rate() {
        let (throttle, began) = (Throttle::default(), Instant::now());
        let [alice, bob]: [Arc<str>; 2] = ["alice".into(), "bob".into()];
        let admit = |user, ms| throttle.admit(user, 4, began + Duration::from_millis(ms));
        for _ in 0..4 {
            assert_eq!(admit(&alice, 0), Ok(()));
        }
        assert_eq!(admit(&alice, 0), Err(Duration::from_millis(250)));
        assert_eq!(admit(&alice, 100), Err(Duration::from_millis(150)));
        assert_eq!(admit(&bob, 100), Ok(()));
        assert_eq!(admit(&alice, 250), Ok(()));
        assert_eq!(admit(&alice, 250), Err(Duration::from_millis(250)));
        for _ in 0..4 {
            assert_eq!(admit(&alice, 9000), Ok(()));
        }
        assert_eq!(admit(&alice, 9000), Err(Duration::from_millis(250)));
    }
}
