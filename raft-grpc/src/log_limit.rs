//! A rate limiter for log messages: a connection that keeps failing logs each distinct error once a
//! minute.
//!
//! At most 32 errors are remembered, and further ones are not logged. So a peer that varies its
//! errors can neither flood the log nor use up memory. A successful connection resets the limiter.

use std::time::Duration;

use tokio::time::Instant;

const REPEAT_AFTER: Duration = Duration::from_secs(60);
const REMEMBERED_MAX: usize = 32;

/// The errors that were logged recently.
#[derive(Debug, Default)]
pub(crate) struct LogLimiter {
    recent: Vec<(String, Instant)>,
}

impl LogLimiter {
    /// Returns whether to log `error` at `now`, and records it if so.
    pub(crate) fn should_log(&mut self, error: &str, now: Instant) -> bool {
        self.recent.retain(|(_, at)| now.duration_since(*at) < REPEAT_AFTER);
        if self.recent.iter().any(|(recent, _)| recent == error) {
            return false;
        }
        // A peer that sends a different error each time can neither grow this list nor flood the
        // log.
        if self.recent.len() >= REMEMBERED_MAX {
            return false;
        }
        self.recent.push((error.to_owned(), now));
        true
    }

    /// Forgets all errors, after a successful connection.
    pub(crate) fn clear(&mut self) {
        self.recent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_an_error_once_a_minute_and_remembers_a_bounded_number() {
        let (mut limiter, start) = (LogLimiter::default(), Instant::now());
        assert!(limiter.should_log("refused", start));
        assert!(!limiter.should_log("refused", start + REPEAT_AFTER / 2));
        assert!(limiter.should_log("lost", start + REPEAT_AFTER / 2));
        assert!(limiter.should_log("refused", start + REPEAT_AFTER));

        let logged = (0..1000).filter(|n| limiter.should_log(&n.to_string(), start)).count();
        assert!(logged <= REMEMBERED_MAX);
        limiter.clear();
        assert!(limiter.should_log("refused", start + REPEAT_AFTER));
    }
}
