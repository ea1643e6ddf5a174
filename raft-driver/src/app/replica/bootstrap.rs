//! Bootstraps (*founds*) a group: replicates its initial state through the log, in chunks.
//!
//! The chunks of one leader form an *attempt*. A first chunk discards the attempt before it, and a
//! chunk that does not continue the current attempt is ignored. The first complete attempt founds
//! the group, and its state replaces that of each replica.
//!
//! A replica that was started with the same state keeps its own, with the fields that serde skips.

use std::io::Cursor;
use std::sync::Arc;

use kontiki_core::Index;

use super::Replica;
use super::control::{EFFECTIVE, IGNORED};
use crate::app::any::AnyApp;
use crate::app::entry::FirstPart;
use crate::app::group::{Founding, Group};
use crate::app::snapshot::{Capture, Image, check_version};
use crate::codec::CodecError;
use crate::format::Format;
use crate::sessions::Outcome;
use crate::timers::IDLE_TIMERS;
use crate::values::digest::{Digest, Digester, Rules};
use crate::values::responses::ResponseSums;
use crate::values::stability::StateStability;

/// The digests and the size of the state with which this node was started.
pub(super) struct InitialState {
    pub(super) fields: Digest,
    pub(super) bytes: u64,
    /// The hashes by which formats 2 and 3 identify an initial state.
    total: u64,
    whole: u64,
    has_idle_timers: bool,
}

impl InitialState {
    /// Computes the digests of an initial state. Fails unless it survives a round trip through a
    /// snapshot.
    pub(super) fn of(
        state: &mut dyn AnyApp,
        stability: &Arc<StateStability>,
    ) -> Result<Self, CodecError> {
        Capture::bare(None, stability).encode(state)?.check()?;
        let digest = |rules| {
            let mut digester = Digester::without_paths(rules);
            state.add_to(&mut digester).map(|_| digester)
        };
        let digester = digest(Rules::Fields)?;
        let total = digest(Rules::Format2)?.total;
        let has_idle_timers = state.has_idle_timers(&digester);
        let Digester { digest: fields, bytes, .. } = digester;
        // The clone has no spare capacity, which every replica of a host would keep.
        Ok(Self { fields: fields.clone(), bytes, total, whole: whole(state)?, has_idle_timers })
    }

    /// Returns whether `state`, whose digest is in `digester`, equals the initial state.
    pub(super) fn equals(
        &self,
        state: &dyn AnyApp,
        digester: &Digester,
    ) -> Result<bool, CodecError> {
        // The sizes spare a pass over a large state.
        Ok(digester.bytes == self.bytes && whole(state)? == self.whole)
    }

    fn hash(&self, format: Format) -> u64 {
        if format.compares_wholes() { self.whole } else { self.total }
    }
}

fn whole(state: &dyn AnyApp) -> Result<u64, CodecError> {
    Ok(state.survey(Format::Three.comparison(state.app_type().version))?.whole)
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
        let state = self.first.whole;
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
        let is_own = state == self.first.hash(format);
        if !is_own {
            first.bytes.extend_from_slice(&part);
        }
        if !is_last {
            return Ok(EFFECTIVE);
        }
        check_version(self.version(), version)?;
        if let Some(first) = self.founding.take().filter(|_| !is_own) {
            let Image { state, digester, rows, .. } =
                self.app_type().read_with_rows(&mut Cursor::new(first.bytes), self.incoming())?;
            self.replace_state(at, state, rows, &digester)?;
            if self.app.changed_at == at {
                tracing::info!("the group was founded with another first state; using that one");
            }
        }
        self.found(Group::new(format, version, at.0));
        self.app.responses.sums = Some(ResponseSums::detailed(self.comparison_rules()));
        self.founded_at = at;
        Ok(EFFECTIVE)
    }
}
