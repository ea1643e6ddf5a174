//! Checks that the copies of an app's state behave like the original.
//!
//! A node uses a copy at moments that a script may never reach: after a panic, and after a restart from a
//! snapshot. So this check makes both kinds of copy before every entry.

use std::collections::BTreeSet;

use super::explain::Subject;
use super::{Model, Reference, start};
use crate::simulation::finding::{Cause, Finding, FindingKind};
use crate::simulation::service::Kind;

impl Model {
    /// Adds the fields that differ from their own round trip to `uncompared`.
    pub(in crate::simulation) fn check_copies(
        &self,
        uncompared: &mut BTreeSet<String>,
    ) -> Result<(), Finding> {
        let mut apps =
            self.references.iter().filter(|reference| reference.release.kind == Kind::App);
        apps.try_for_each(|reference| self.replay_on_copies(reference, uncompared))
    }

    fn replay_on_copies(
        &self,
        reference: &Reference,
        uncompared: &mut BTreeSet<String>,
    ) -> Result<(), Finding> {
        let Ok(mut instance) = start(&reference.release, &reference.base) else { return Ok(()) };
        for entry in self.entries_after(&reference.base) {
            let copy = instance.watch_copy().map(|hash| (hash(), hash));
            let Ok(reply) = instance.apply_one(entry) else { break };
            if let Some((before, hash)) = copy
                && let Some(field) = before.difference(&hash())
            {
                let place = if field.is_empty() { String::new() } else { format!("`{field}` in ") };
                let text = format!(
                    "{} changes {place}an earlier copy of the state",
                    self.name(entry.index)
                );
                let finding = self.finding_at(FindingKind::Difference, entry.index, text);
                return Err(Finding { cause: Some(Cause::SharedCopy), ..finding });
            }
            let Some(reply) = reply.filter(|_| instance.is_founded()) else { continue };
            self.compare(reference, &Subject::DecodedCopy, &*instance, [(entry.index, &reply)])?;
            // Ignore errors: the state then stays, and a node's own snapshot reports them.
            drop(
                instance.snapshot().and_then(|mut bytes| instance.restore(entry.index, &mut bytes)),
            );
            uncompared.extend(instance.uncompared());
        }
        Ok(())
    }
}
