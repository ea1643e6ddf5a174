//! Measures the stop-the-world pauses of a replica: the time for which a snapshot or a digest of
//! the serving state blocks commands.
//!
//! The total is a metric, and is no part of the time of commands. The first pause above 100 ms logs a warning
//! that names the remedies; later ones do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use crate::app::contract::host::Host;
use crate::app::snapshot::scratch::Scratch;

/// The pause above which a warning names the remedies.
const LONG: Duration = Duration::from_millis(100);
const ADVICE: &str = "set App::STANDBY, or keep the data in tables";
const ADVICE_WITH_TABLES: &str =
    "move the large fields into the tables, or implement App::cheap_copy";

/// The pauses of one replica.
#[derive(Default)]
pub(crate) struct Pauses {
    /// The engine, which has the clock. Without one, no time passes.
    pub(crate) host: Option<Arc<dyn Host>>,
    pub(crate) scratch: Scratch,
    total_ns: AtomicU64,
    has_warned: AtomicBool,
    has_tables: bool,
}

impl Pauses {
    /// Returns the pauses of a state with tables, which cannot have a standby.
    pub(crate) fn with_tables(wants_standby: bool) -> Self {
        // A host has thousands of replicas.
        static HAS_WARNED: AtomicBool = AtomicBool::new(false);
        if wants_standby && !HAS_WARNED.swap(true, Relaxed) {
            tracing::warn!(
                "App::STANDBY has no effect on a state with tables; {ADVICE_WITH_TABLES}"
            );
        }
        Self { has_tables: true, ..Self::default() }
    }

    pub(crate) fn now(&self) -> Duration {
        self.host.as_ref().map(|host| host.now()).unwrap_or_default()
    }

    pub(crate) fn total(&self) -> Duration {
        Duration::from_nanos(self.total_ns.load(Relaxed))
    }

    /// Returns the time on a clock that stands still during the pauses.
    pub(crate) fn unpaused_time(&self) -> Duration {
        self.now().saturating_sub(self.total())
    }

    pub(crate) fn add(&self, pause: Duration) {
        self.total_ns.fetch_add(pause.as_nanos() as u64, Relaxed);
    }

    /// Runs `work` on the serving state, and counts it as a pause. Also returns its duration.
    pub(crate) fn measure<T>(&self, work: impl FnOnce() -> T) -> (T, Duration) {
        let start = self.now();
        let result = work();
        let pause = self.now().saturating_sub(start);
        self.add(pause);
        if pause > LONG && !self.has_warned.swap(true, Relaxed) {
            let advice = if self.has_tables { ADVICE_WITH_TABLES } else { ADVICE };
            tracing::warn!(?pause, "commands wait while the state is captured; {advice}");
        }
        (result, pause)
    }
}
