//! The time of day of a group: its replicated clock plus an offset.
//!
//! Invariant: **only a [`Correction`] in the log changes the offset**, so all replicas have the same one.
//!
//! ```text
//!   f5 "Kday" │ clock_ms u64 │ earliest_ms u64 │ latest_ms u64        little-endian, from 0.2.0 on
//! ```
//! The [leader](crate::clock) appends that entry. It names a range, because the clocks of the voters differ, and
//! an RPC takes time. A time of day within that range stays as it is.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::{Buf, Bytes};

use super::{Context, Outcome, Sessions};

const CORRECTION: &[u8] = b"\xf5Kday";
/// The distance from a range at which a time is still left alone.
pub(crate) const TOLERANCE_MS: i64 = 50;
/// The end of the year 9999, which every platform can represent.
const UNIX_MS_MAX: i64 = 253_402_300_799_999;

/// The two clocks of a group at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clocks {
    pub(crate) time_ms: u64,
    /// `None` before the first correction, as in the log of an earlier release.
    pub(crate) offset_ms: Option<i64>,
}

/// The entry that moves the time of day into a range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Correction {
    /// The replicated clock at this entry.
    pub clock_ms: u64,
    /// The beginning of the range, in milliseconds since 1970.
    pub earliest_ms: u64,
    /// Its end.
    pub latest_ms: u64,
}

impl Clocks {
    /// Returns the [replicated clock](Context::time), which never goes back.
    pub fn time(&self) -> Duration {
        Duration::from_millis(self.time_ms)
    }

    /// Returns the [time of day](Context::time_of_day).
    pub fn time_of_day(&self) -> SystemTime {
        UNIX_EPOCH + Duration::from_millis(self.unix_ms() as u64)
    }

    /// Returns these clocks at a later value of the replicated clock.
    pub(crate) fn advanced_to(self, time_ms: u64) -> Self {
        Self { time_ms: time_ms.max(self.time_ms), ..self }
    }

    pub(crate) fn unix_ms(self) -> i64 {
        signed(self.time_ms).saturating_add(self.offset_ms.unwrap_or(0)).clamp(0, UNIX_MS_MAX)
    }

    pub(crate) fn with_unix_ms(self, unix_ms: i64) -> Self {
        Self { offset_ms: Some(unix_ms.clamp(0, UNIX_MS_MAX) - signed(self.time_ms)), ..self }
    }

    /// Returns these clocks after a correction with this range.
    pub(crate) fn corrected(self, earliest_ms: i64, latest_ms: i64) -> Self {
        let present_ms = self.unix_ms();
        let nearest_ms = present_ms.max(earliest_ms).min(latest_ms);
        let is_near = self.offset_ms.is_some() && (nearest_ms - present_ms).abs() <= TOLERANCE_MS;
        if is_near { self } else { self.with_unix_ms(nearest_ms) }
    }
}

impl From<&Context> for Clocks {
    fn from(context: &Context) -> Self {
        let time_ms = u64::try_from(context.time.as_millis()).unwrap_or(u64::MAX);
        Self { time_ms, offset_ms: context.has_offset.then_some(context.offset_ms) }
    }
}

/// The time of day is then the start of 1970.
impl From<Duration> for Clocks {
    fn from(time: Duration) -> Self {
        Self::from(&Context { time, ..Context::default() }).with_unix_ms(0)
    }
}

impl Context {
    /// Returns the time of day at which the leader took the command, in whole milliseconds.
    ///
    /// This time follows the clocks of a majority of the voters, so one wrong clock moves nothing. Like the time of a
    /// machine, **it may be corrected in both directions**. Measure durations with [`time`](Self::time).
    #[doc(alias("wall clock", "now", "date", "timestamp"))]
    pub fn time_of_day(&self) -> SystemTime {
        Clocks::from(self).time_of_day()
    }

    /// Returns this context at another time of day, for tests of `apply`.
    #[must_use]
    pub fn with_time_of_day(self, time_of_day: SystemTime) -> Self {
        let since_1970 = time_of_day.duration_since(UNIX_EPOCH).unwrap_or_default();
        let unix_ms = i64::try_from(since_1970.as_millis()).unwrap_or(i64::MAX);
        let offset_ms = Clocks::from(&self).with_unix_ms(unix_ms).offset_ms.unwrap_or(0);
        Self { offset_ms, has_offset: true, ..self }
    }
}

/// Returns false for a command that precedes the first correction, as all commands of 0.1 do.
pub fn has_time_of_day(context: &Context) -> bool {
    context.has_offset
}

impl Correction {
    /// Returns the entry.
    pub fn encode(self) -> Bytes {
        let numbers = [self.clock_ms, self.earliest_ms, self.latest_ms].map(u64::to_le_bytes);
        [CORRECTION, numbers.as_flattened()].concat().into()
    }

    pub(crate) fn decode(entry: &[u8]) -> Option<Self> {
        let mut numbers = entry.strip_prefix(CORRECTION)?;
        let mut next = || numbers.try_get_u64_le().ok();
        Some(Self { clock_ms: next()?, earliest_ms: next()?, latest_ms: next()? })
    }
}

impl Sessions {
    /// Returns both clocks at the last entry.
    pub fn clocks(&self) -> Clocks {
        Clocks { time_ms: self.clock_ms, offset_ms: self.settings().offset_ms }
    }

    pub(crate) fn correct(&mut self, correction: Correction) -> Outcome {
        self.advance(correction.clock_ms);
        let [earliest_ms, latest_ms] = [correction.earliest_ms, correction.latest_ms].map(signed);
        self.set_offset(self.clocks().corrected(earliest_ms, latest_ms).offset_ms);
        Outcome::Ticked
    }

    /// Advances the replicated clock by time that the time of day includes already.
    pub(crate) fn catch_up(&mut self, clock_ms: u64) {
        let before = self.clocks();
        self.advance(clock_ms);
        if before.offset_ms.is_some() {
            self.set_offset(self.clocks().with_unix_ms(before.unix_ms()).offset_ms);
        }
    }
}

/// Converts a time, with room for sums and differences.
pub(crate) fn signed(time_ms: u64) -> i64 {
    time_ms.min(1 << 60) as i64
}
