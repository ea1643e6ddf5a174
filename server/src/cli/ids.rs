//! The ids of members in the arguments and the tables of commands.
//!
//! The store's ids are hexadecimal, as in etcd. The members of an embedded group are shown by the ids
//! that they were given, in decimal, and arguments may name them in either way.

use std::fmt;
use std::str::FromStr;

use kontiki::NodeId;
use kontiki::kontiki_grpc::internal::operator::{MemberView, NodeState};

use super::Failure;

/// An argument that names a member.
#[derive(Clone, Copy, Debug)]
pub(super) struct MemberArg {
    /// The argument, read in hexadecimal. The store knows only this reading.
    pub(super) hex: NodeId,
    /// The argument, read in decimal, unless it begins with a zero.
    decimal: Option<NodeId>,
}

impl MemberArg {
    /// Returns the member of the group of `node` that is meant.
    ///
    /// # Errors
    /// Fails if each reading names another member. Former members count, so that a repeated removal does not
    /// hit a second member.
    pub(super) fn in_group(self, node: &NodeState) -> Result<NodeId, Failure> {
        let hex = self.hex;
        let was_removed = |id: NodeId| node.removed.contains(&id.get());
        let is_given = |id: NodeId| node.members.iter().any(|member| member.given_id == id.get());
        let is_hex_known =
            was_removed(hex) || node.members.iter().any(|member| is_named(member, hex));
        // The members of a store have no given ids.
        let has_given_ids = node.members.iter().any(|member| member.given_id != 0);
        match self.decimal.filter(|&id| id != hex && has_given_ids) {
            Some(decimal) if is_hex_known && (is_given(decimal) || was_removed(decimal)) => {
                Err(Failure::usage(format!(
                    "{hex} is ambiguous, because ids may be hexadecimal; pass 0{decimal} for member \
                     {decimal:#}, or 0{hex} for member {hex:#}"
                )))
            }
            decimal => Ok(decimal.filter(|_| !is_hex_known).unwrap_or(hex)),
        }
    }
}

impl FromStr for MemberArg {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let decimal = text.parse().ok().filter(|_| !text.starts_with('0')).and_then(NodeId::new);
        Ok(Self { hex: node_id(text)?, decimal })
    }
}

/// Formats the argument as it was typed.
impl fmt::Display for MemberArg {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.hex)
    }
}

/// Parses a member id in hexadecimal.
pub(super) fn member_id(text: &str) -> Result<u64, String> {
    node_id(text).map(NodeId::get)
}

pub(super) fn node_id(text: &str) -> Result<NodeId, String> {
    let id = u64::from_str_radix(text, 16).ok().and_then(NodeId::new);
    id.ok_or_else(|| "expected a member id as printed by kontiki member list".to_owned())
}

/// Returns whether `id` is the id of `member`, or the one that it was given.
pub(super) fn is_named(member: &MemberView, id: NodeId) -> bool {
    [member.id, member.given_id].contains(&id.get())
}

/// Formats a member of the group of `node`. A store has only hexadecimal ids.
pub(super) fn in_group(node: &NodeState, id: u64) -> String {
    match node.members.iter().find(|member| member.id == id && member.given_id != 0) {
        Some(member) => shown(id, member.given_id, member.generation),
        None => format!("{id:x}"),
    }
}

/// Formats an embedded member. Without a given id, it shows `id`.
pub(super) fn shown(id: u64, given: u64, generation: u32) -> String {
    match (NodeId::new(given).or(NodeId::new(id)), generation) {
        (None, _) => String::new(),
        (Some(given), 0) => format!("{given:#}"),
        (Some(given), _) => format!("{given:#} (generation {generation})"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_ids_as_the_member_list_prints_them() {
        assert_eq!(member_id("ff"), Ok(255));
        assert_eq!(member_id("e523799dd04a89ff"), Ok(0xe523_799d_d04a_89ff));
        for text in ["", "0", "n1", "0x7", "-1", "1e523799dd04a89ff"] {
            assert!(member_id(text).is_err(), "{text}");
        }
    }

    #[test]
    fn an_argument_names_a_member_in_either_base_but_never_two() {
        let member = |(given_id, generation): (u64, u32)| {
            let id = given_id + (u64::from(generation) << 32);
            MemberView { id, given_id, generation, ..Default::default() }
        };
        let members = [(2, 0), (10, 0), (16, 0), (12, 1), (11, 0), (20, 0)].map(member).to_vec();
        let node = NodeState { members, removed: vec![12, 14, 17], ..Default::default() };
        let meant = |text: &str| {
            let member = text.parse::<MemberArg>().expect("an id").in_group(&node);
            member.map(NodeId::get).map_err(|failure| failure.to_string())
        };
        for (text, id) in [("2", 2), ("12", 12), ("c", 12), ("16", 16), ("0a", 10), ("010", 16)] {
            assert_eq!(meant(text), Ok(id), "{text}");
        }
        let advice = "pass 0a for member 10, or 010 for member 16";
        assert!(meant("10").expect_err("ambiguous").ends_with(advice));
        assert!(meant("11").is_err(), "member 17 was removed");
        assert!(meant("14").is_err(), "member 14 was removed, and member 20 must stay");
        assert_eq!(in_group(&node, 12 + (1 << 32)), "12 (generation 1)");
    }
}
