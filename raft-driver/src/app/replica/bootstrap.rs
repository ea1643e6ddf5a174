//! Bootstraps (*founds*) a group: replicates its initial state through the log, in chunks.
//!
//! The chunks of one leader form an *attempt*. A first chunk discards the attempt before it, and a
//! chunk that does not continue the current attempt is ignored. The first complete attempt founds
//! the group, and its state replaces that of each replica.
//!
//! A replica that was started with the same state keeps its own, with the fields that serde skips.

use crate::app::copies::surveys;
use kontiki_values::digest::Digest;
use kontiki_values::survey::{Findings, Survey};
use std::io::Cursor;
use std::sync::Arc;

use kontiki_core::Index;

use super::Replica;
use super::control::{EFFECTIVE, IGNORED};
use crate::app::any::AnyApp;
use crate::app::entry::FirstPart;
use crate::app::group::{Founding, Group};
use crate::app::snapshot::{Capture, Image, check_version};
use crate::format::Format;
use crate::sessions::Outcome;
use crate::timers::{self, IDLE_TIMERS};
use kontiki_values::codec::CodecError;

/// The digest and the size of the state with which this node was started.
pub(super) struct InitialState {
    pub(super) digest: Digest,
    pub(super) bytes: u64,
    /// The hash of its data, and the one by which a founding entry identifies it.
    data: u64,
    exact: u64,
    has_idle_timers: bool,
}

impl InitialState {
    /// Computes the digest of an initial state. Fails unless it survives a round trip through a snapshot.
    pub(super) fn of(state: &mut dyn AnyApp, findings: &Arc<Findings>) -> Result<Self, CodecError> {
        Capture::bare(None, findings).encode(state)?.check()?;
        let version = state.app_type().version;
        let (survey, timers) =
            timers::count_in(|| Survey::of(state.value(), version, &Findings::default()));
        let survey = survey?;
        Ok(Self {
            data: survey.data_hash(),
            exact: survey.exact_hash(),
            bytes: survey.bytes,
            digest: survey.digest,
            has_idle_timers: state.has_idle_timers(timers),
        })
    }

    /// Returns whether `state`, which has this survey, equals the initial state.
    pub(super) fn equals(&self, state: &dyn AnyApp, survey: &Survey) -> bool {
        let has_other_order =
            || surveys::difference(state, &self.digest, &Findings::default()).is_some();
        survey.exact_hash() == self.exact || survey.data_hash() == self.data && !has_other_order()
    }
}

/// The chunks of an initial state that have arrived.
pub(super) struct BootstrapChunks {
    attempt: u64,
    len_bytes: u64,
    /// Empty if this node has the same state.
    bytes: Vec<u8>,
}

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Checks the initial state before this member starts. Only a founder with an empty log is refused, because a
    /// group that exists has more to lose by a failed start.
    ///
    /// # Errors
    /// The state has timers that would never fire.
    pub fn check_founder(&self, last: Index, is_founder: bool) -> Result<(), &'static str> {
        let is_refused = self.first.has_idle_timers && is_founder && last == Index::ZERO;
        if is_refused { Err(IDLE_TIMERS) } else { Ok(()) }
    }

    /// Returns the entries that found the group, with the state of this replica.
    /// `attempt` tells them from those of another leader.
    ///
    /// # Errors
    /// The state cannot be encoded.
    #[doc(alias = "bootstrap")]
    pub fn founding(&self, attempt: u64) -> Result<Founding, CodecError> {
        let image = self.capture(Format::NEWEST)?;
        let state = self.first.exact;
        Ok(Founding { image, attempt, version: self.version(), state, offset: 0 })
    }

    /// Adds a chunk of the initial state if it begins an attempt, or continues the last one.
    pub(super) fn on_first_part(
        &mut self,
        at: Index,
        format: Format,
        FirstPart { attempt, offset, is_last, version, state, part }: FirstPart,
    ) -> Result<Outcome, CodecError> {
        if offset == 0 {
            self.founding = Some(BootstrapChunks { attempt, len_bytes: 0, bytes: Vec::new() });
        }
        let continues =
            |first: &&mut BootstrapChunks| (first.attempt, first.len_bytes) == (attempt, offset);
        let Some(first) = self.founding.as_mut().filter(continues) else { return Ok(IGNORED) };
        first.len_bytes += part.len() as u64;
        let is_own = state == self.first.exact;
        if !is_own {
            first.bytes.extend_from_slice(&part);
        }
        if !is_last {
            return Ok(EFFECTIVE);
        }
        check_version(self.version(), version)?;
        if let Some(first) = self.founding.take().filter(|_| !is_own) {
            let Image { state, survey, rows, normalised, .. } =
                self.app_type().read_with_rows(&mut Cursor::new(first.bytes), self.incoming())?;
            self.findings().restore(normalised, &survey);
            self.replace_state(at, state, rows, &survey)?;
            if self.app.changed_at == at {
                tracing::info!("the group was founded with another first state; using that one");
            }
        }
        self.found(Group::new(format, version, at.0));
        self.founded_at = at;
        Ok(EFFECTIVE)
    }
}
