//! The model: the members as plain sets, with an independent implementation of the rules.

use std::collections::{BTreeMap, BTreeSet};

use kontiki_core::{AfterLeaving, Change, Incarnation, NodeId};

/// The data of a member, apart from its role.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Data {
    address: String,
    incarnation: u64,
    priority: u8,
    metadata: String,
}

/// A membership. Every key of `data` is in exactly one of the other sets, except `removed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Plain {
    data: BTreeMap<u64, Data>,
    /// The learners. The value tells whether they are promoted automatically.
    learners: BTreeMap<u64, bool>,
    /// The voters. The value tells what they become once they are replaced.
    voters: BTreeMap<u64, Option<AfterLeaving>>,
    joining: BTreeSet<u64>,
    leaving: BTreeMap<u64, AfterLeaving>,
    removed: BTreeSet<u64>,
}

impl Plain {
    pub(super) fn founded(voters: u64) -> Self {
        Self {
            data: (1..=voters).map(|id| (id, Data::default())).collect(),
            voters: (1..=voters).map(|id| (id, None)).collect(),
            ..Self::default()
        }
    }

    pub(super) fn is_joint(&self) -> bool {
        !self.joining.is_empty() || !self.leaving.is_empty()
    }

    pub(super) fn is_learner(&self, id: u64) -> bool {
        self.learners.contains_key(&id)
    }

    /// Returns the voters of the new configuration, or of the only one.
    pub(super) fn entered(&self) -> Vec<u64> {
        let stay: BTreeSet<u64> = self.voters.keys().copied().collect();
        stay.union(&self.joining).copied().collect()
    }

    /// Returns the voters of the old configuration in a joint one.
    pub(super) fn outgoing(&self) -> Vec<u64> {
        let stay: BTreeSet<u64> = self.voters.keys().copied().collect();
        let leave: BTreeSet<u64> = self.leaving.keys().copied().collect();
        if self.is_joint() { stay.union(&leave).copied().collect() } else { Vec::new() }
    }

    pub(super) fn has_quorum(&self, agrees: impl Fn(u64) -> bool) -> bool {
        let majority =
            |voters: Vec<u64>| 2 * voters.iter().filter(|id| agrees(**id)).count() > voters.len();
        majority(self.entered()) && (!self.is_joint() || majority(self.outgoing()))
    }

    fn is_replacing(&self) -> bool {
        self.voters.values().any(Option::is_some)
    }

    fn retiring(&self) -> Vec<u64> {
        self.voters.iter().filter(|(_, retiring)| retiring.is_some()).map(|(id, _)| *id).collect()
    }

    /// Returns the learners that are promoted automatically.
    fn awaited(&self) -> impl Iterator<Item = u64> {
        self.learners.iter().filter(|(_, promote)| **promote).map(|(id, _)| *id)
    }

    fn never_came(&self, id: u64) -> bool {
        self.data[&id].incarnation == 0 && self.data.values().any(|data| data.incarnation != 0)
    }

    pub(super) fn changed(
        &self,
        changes: &[Change],
        caught_up: impl Fn(u64) -> bool,
    ) -> Option<Self> {
        let has = |make: fn(NodeId) -> Change, id| {
            NodeId::new(id).is_some_and(|id| changes.contains(&make(id)))
        };
        let promotes_successor =
            self.is_replacing() && self.awaited().any(|id| has(Change::Promote, id));
        if self.is_joint() || promotes_successor {
            return None;
        }
        for (at, change) in changes.iter().enumerate() {
            if changes[..at].iter().any(|other| contradict(other, change)) {
                return None;
            }
        }
        let mut after = self.clone();
        for change in changes {
            after.make(change, &caught_up)?;
        }
        // Voters leave together with the arrival of new ones, or immediately if none are added.
        let adds = changes.iter().any(|change| matches!(change, Change::AddVoter(_)));
        if !adds {
            after.leave(|id| has(Change::Remove, id) || has(Change::Demote, id));
            // A voter stays for each successor that was removed, and all stay without any successor.
            let left = after.awaited().count();
            let removed = self.awaited().filter(|id| has(Change::Remove, *id)).count();
            let lacking = after.retiring().len().saturating_sub(left);
            let staying = if left == 0 { lacking } else { lacking.min(removed) };
            for id in after.retiring().into_iter().take(staying) {
                after.voters.insert(id, None);
            }
        }
        let stays = after.voters.values().any(Option::is_none)
            || !after.joining.is_empty()
            || after.learners.values().any(|promote| *promote);
        (stays && !after.entered().is_empty() && after != *self).then_some(after)
    }

    fn make(&mut self, change: &Change, caught_up: impl Fn(u64) -> bool) -> Option<()> {
        match change {
            Change::AddVoter(new) => self.add(new.id.get(), &new.address, true),
            Change::AddLearner(new) => self.add(new.id.get(), &new.address, false),
            Change::Promote(id) => {
                let id = id.get();
                self.learners.remove(&id).filter(|_| caught_up(id))?;
                self.joining.insert(id);
                Some(())
            }
            Change::Demote(id) => {
                *self.voters.get_mut(&id.get())? = Some(AfterLeaving::Learner);
                Some(())
            }
            Change::Remove(id) => {
                let id = id.get();
                if self.learners.remove(&id).is_some() {
                    self.forget(id);
                } else {
                    *self.voters.get_mut(&id)? = Some(AfterLeaving::Removed);
                }
                Some(())
            }
            Change::SetAddress(id, address) => {
                let is_free = self.is_free(id.get(), address);
                self.data.get_mut(&id.get()).filter(|_| is_free)?.address.clone_from(address);
                Some(())
            }
            Change::SetPriority(id, priority) => {
                self.data.get_mut(&id.get())?.priority = *priority;
                Some(())
            }
            Change::SetMetadata(id, metadata) => {
                self.data.get_mut(&id.get())?.metadata.clone_from(metadata);
                Some(())
            }
            Change::SetIncarnation(id, incarnation) => {
                self.data.get_mut(&id.get())?.incarnation = Incarnation::get(*incarnation);
                Some(())
            }
            Change::Cancel => {
                self.learners.values_mut().for_each(|promote| *promote = false);
                self.voters.values_mut().for_each(|retiring| *retiring = None);
                Some(())
            }
        }
    }

    fn add(&mut self, id: u64, address: &str, promote: bool) -> Option<()> {
        let known = self.data.contains_key(&id) || self.removed.contains(&id);
        if known || !self.is_free(id, address) {
            return None;
        }
        self.data.insert(id, Data { address: address.to_owned(), ..Data::default() });
        self.learners.insert(id, promote);
        Some(())
    }

    fn is_free(&self, id: u64, address: &str) -> bool {
        let has_it = |(other, data): (&u64, &Data)| *other != id && data.address == address;
        address.is_empty() || !self.data.iter().any(has_it)
    }

    fn forget(&mut self, id: u64) {
        self.data.remove(&id);
        self.removed.insert(id);
    }

    /// Lets the retiring voters leave that `is_due` selects.
    fn leave(&mut self, is_due: impl Fn(u64) -> bool) {
        let leaves = self.voters.extract_if(.., |id, retiring| retiring.is_some() && is_due(*id));
        self.leaving.extend(leaves.filter_map(|(id, retiring)| Some((id, retiring?))));
    }

    pub(super) fn promoted(&self, is_ready: impl Fn(u64) -> bool) -> Option<Self> {
        let (ready, late): (Vec<u64>, Vec<u64>) = self.awaited().partition(|id| is_ready(*id));
        // Voters that are being replaced stay until all replacements that have come are ready.
        if self.is_joint() || self.is_replacing() && late.iter().any(|id| !self.never_came(*id)) {
            return None;
        }
        let mut after = self.clone();
        after.learners.retain(|id, _| !ready.contains(id));
        after.joining.extend(&ready);
        after.leave(|id| {
            late.is_empty() || self.retiring().iter().take(ready.len()).any(|old| *old == id)
        });
        after.is_joint().then_some(after)
    }

    pub(super) fn after_joint(&self) -> Option<Self> {
        let mut after = self.clone();
        after.voters.extend(std::mem::take(&mut after.joining).into_iter().map(|id| (id, None)));
        for (id, becomes) in std::mem::take(&mut after.leaving) {
            match becomes {
                AfterLeaving::Learner => drop(after.learners.insert(id, false)),
                AfterLeaving::Removed => after.forget(id),
            }
        }
        self.is_joint().then_some(after)
    }

    /// Encodes the membership as described in the core.
    pub(super) fn encode(&self) -> Vec<u8> {
        let has_metadata = self.data.values().any(|data| !data.metadata.is_empty());
        let mut bytes = vec![1 + u8::from(has_metadata)];
        bytes.extend((self.data.len() as u32).to_le_bytes());
        bytes.extend((self.removed.len() as u32).to_le_bytes());
        bytes.extend(self.removed.iter().flat_map(|id| id.to_le_bytes()));
        for (id, data) in &self.data {
            bytes.extend(id.to_le_bytes());
            bytes.extend(data.incarnation.to_le_bytes());
            bytes.extend([self.state(*id), data.priority]);
            bytes.extend((data.address.len() as u16).to_le_bytes());
            bytes.extend(data.address.as_bytes());
            if has_metadata {
                bytes.extend((data.metadata.len() as u16).to_le_bytes());
                bytes.extend(data.metadata.as_bytes());
            }
        }
        bytes
    }

    fn state(&self, id: u64) -> u8 {
        let leaves = |after: &AfterLeaving| u8::from(*after == AfterLeaving::Learner);
        if let Some(promote) = self.learners.get(&id) {
            return u8::from(*promote);
        }
        if let Some(retiring) = self.voters.get(&id) {
            return retiring.as_ref().map_or(2, |after| 3 + leaves(after));
        }
        self.leaving.get(&id).map_or(5, |after| 6 + leaves(after))
    }
}

fn is_data(change: &Change) -> bool {
    matches!(
        change,
        Change::SetAddress(..)
            | Change::SetPriority(..)
            | Change::SetMetadata(..)
            | Change::SetIncarnation(..)
    )
}

/// Returns whether two changes of the same member conflict: they have the same kind, or both affect
/// the member's role.
fn contradict(one: &Change, other: &Change) -> bool {
    let same_kind = std::mem::discriminant(one) == std::mem::discriminant(other);
    let same_member = about(one).is_some() && about(one) == about(other);
    same_member && (same_kind || !is_data(one) && !is_data(other))
}

fn about(change: &Change) -> Option<NodeId> {
    match change {
        Change::AddVoter(new) | Change::AddLearner(new) => Some(new.id),
        Change::Promote(id) | Change::Demote(id) | Change::Remove(id) => Some(*id),
        Change::SetAddress(id, _) | Change::SetPriority(id, _) | Change::SetMetadata(id, _) => {
            Some(*id)
        }
        Change::SetIncarnation(id, _) => Some(*id),
        Change::Cancel => None,
    }
}
