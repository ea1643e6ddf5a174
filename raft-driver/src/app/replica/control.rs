//! Applies control entries: those that the engine proposes for bootstrap, upgrades, digest checks,
//! rejections of commands that panic, and timers.
//!
//! The phase of the group decides whether an entry takes effect; any other entry is ignored:
//!
//! - A new group takes only the chunks of its initial state.
//! - A group in format 1 takes checks, reports, `Force` and its conversion.
//! - A founded (bootstrapped) group takes all entries except those chunks and the conversion.
//!
//! A *check* makes every replica compute its digests, and a *report* carries those of one member.
//! The [supervisor](crate::app::supervisor) decides what follows from reports and rejections.

use crate::app::supervisor::OwnDigest;
use kontiki_core::{Entry, Index};

use super::Replica;
use crate::app::any::AnyApp;
use crate::app::entry::{Control, Firing, Roster};
use crate::app::group::{Group, Phase};
use crate::app::snapshot::check_version;
use crate::format::Format;
use crate::sessions::Outcome;
use kontiki_values::codec::CodecError;

/// The outcomes of a control entry, which reuse those of the sessions.
pub(super) const EFFECTIVE: Outcome = Outcome::Ticked;
pub(super) const IGNORED: Outcome = Outcome::Forgotten;

impl<A: AnyApp + ?Sized> Replica<A> {
    /// Returns [`Outcome::Ticked`] if the entry has taken effect.
    pub(super) fn control(
        &mut self,
        entry: &Entry,
        control: Control,
    ) -> Result<Outcome, CodecError> {
        let at = entry.index;
        match (self.group.phase, control) {
            (Phase::New, Control::Found(part)) => return self.on_first_part(at, Format::Two, part),
            (Phase::New, Control::FoundInFormat3(part)) => {
                return self.on_first_part(at, Format::Three, part);
            }
            (Phase::New, _) => return Ok(IGNORED),
            (_, Control::Check { roster, unix_ms, is_start }) => {
                self.starts += u64::from(is_start);
                self.check(entry, roster, unix_ms);
            }
            (_, Control::Report { node, version, check, digests }) => {
                self.group.versions.insert(node, version);
                self.group.relays.on_repaired(at, node, digests.repaired_at());
                let tally =
                    self.tell(|supervisor| supervisor.on_report(node, Index(check), digests));
                self.group.relays.on_tally(at, Index(check), &tally);
                self.check_again_if_doubted();
            }
            (_, Control::Force { node }) => self.force(at, node),
            (Phase::Unconverted, Control::Convert) => {
                self.found(Group::new(Format::Two, 1, at.0));
            }
            (Phase::Founded, Control::BeginFormat3) => self.group.begin_format(Format::Three),
            (Phase::Founded, Control::Activate { version }) => {
                check_version(self.version(), version)?;
                if version > self.group.active_version {
                    self.group.active_version = version;
                    self.group.changed_at = at.0;
                }
            }
            (Phase::Founded, Control::Register(change)) => {
                self.group.registry.apply(change, self.group.format)
            }
            (Phase::Founded, Control::Reject { index }) => return Ok(self.reject(Index(index))),
            (Phase::Founded, Control::Fire { clock_ms }) => {
                return self.fire(entry, clock_ms, None);
            }
            (Phase::Founded, Control::Timer(Firing { clock_ms, timer, .. })) => {
                return self.fire(entry, clock_ms, Some(timer));
            }
            (Phase::Founded, Control::Relay(announcement)) => {
                self.group.relays.on_relay(entry, announcement)
            }
            (Phase::Unconverted | Phase::Founded, _) => return Ok(IGNORED),
        }
        Ok(EFFECTIVE)
    }

    fn check(&mut self, entry: &Entry, roster: Roster, unix_ms: u64) {
        if self.group.phase == Phase::Founded {
            let clock_ms = self.group.clock_at_check(entry, self.sessions.clock_ms(), unix_ms);
            self.sessions.catch_up(clock_ms);
            self.group.relays.on_check(entry, &roster);
            self.group.keys.expire(self.sessions.clock_ms());
        }
        self.group.versions.retain(|node, _| roster.members().any(|member| member == *node));
        self.checked = entry.index;
        self.response_bytes = self.sessions.response_bytes();
        let is_earlier = self.group.phase == Phase::Founded && !self.format().has_data_sums();
        let state = if is_earlier { OwnDigest::Skipped } else { self.take_digest(entry.index) };
        self.tell(|supervisor| supervisor.on_check(entry.index, roster, state));
    }

    fn reject(&mut self, command: Index) -> Outcome {
        if !self.tell(|supervisor| supervisor.on_reject(command)) {
            return IGNORED;
        }
        // A check since the command shows no difference, so another one must follow.
        self.checked = self.checked.min(Index(command.0.saturating_sub(1)));
        EFFECTIVE
    }

    fn force(&mut self, at: Index, node: u64) {
        self.copies.clear();
        self.group.relays.on_force(at, node);
        self.group.changed_at = at.0;
        self.app.savepoint.restart(self.app.state.erased(), self.app.state_bytes);
        self.tell(|supervisor| supervisor.on_force(at, node));
    }
}
