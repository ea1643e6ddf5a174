//! Member and cluster ids, derived from `--initial-cluster` as in etcd: the id of a member from its
//! peer URLs and the cluster token, and the id of the cluster from the ids of its members. All
//! nodes therefore compute the same ids.
//!
//! The hash function must not change, because the data directory of a node contains its id. It is
//! FNV-1a over the parts, each followed by the byte 0xff, which UTF-8 text never contains.
//! MurmurHash3's finalizer then spreads the bits.

use kontiki::NodeId;

use super::HttpUrl;

/// Returns the id of the member with these peer URLs. Their order does not matter.
pub fn member_id(token: &str, peer_urls: &[HttpUrl]) -> NodeId {
    let mut urls: Vec<String> = peer_urls.iter().map(HttpUrl::to_string).collect();
    urls.sort_unstable();
    let parts = urls.iter().map(String::as_bytes).chain([token.as_bytes()]);
    NodeId::new(hash(parts)).expect("the hash is never zero")
}

/// Returns the id of the cluster with these initial members. Their order does not matter.
pub fn cluster_id(members: impl IntoIterator<Item = NodeId>) -> u64 {
    let mut ids: Vec<[u8; 8]> = members.into_iter().map(|id| id.get().to_be_bytes()).collect();
    ids.sort_unstable();
    hash(ids.iter().map(<[u8; 8]>::as_slice))
}

/// Returns the id of a cluster with these initial members that is restored from a backup. It
/// differs from the id of a new cluster with the same members. `content` identifies the backup and
/// the options of the restore, so that members restored differently do not join each other.
pub fn restored_cluster_id(members: impl IntoIterator<Item = NodeId>, content: &[u64]) -> u64 {
    let founded = cluster_id(members);
    let parts: Vec<[u8; 8]> =
        [founded].iter().chain(content).map(|part| part.to_be_bytes()).collect();
    hash(parts.iter().map(<[u8; 8]>::as_slice))
}

fn hash<'a>(parts: impl Iterator<Item = &'a [u8]>) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    const PART_END: u8 = 0xff;

    let mut state = OFFSET;
    for part in parts {
        for byte in part.iter().chain([&PART_END]) {
            state = (state ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
    }
    state = (state ^ (state >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
    state = (state ^ (state >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    (state ^ (state >> 33)).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(port: u16) -> HttpUrl {
        HttpUrl::localhost(port)
    }

    #[test]
    fn ids_are_stable() {
        let member = member_id("etcd-cluster", &[url(2380)]);
        assert_eq!(member.to_string(), "fec5ef167e616b97");
        assert_eq!(format!("{:x}", cluster_id([member])), "145c4acd33ce3e24");
    }

    #[test]
    fn ids_depend_on_urls_and_token_but_not_on_order() {
        let id = member_id("a", &[url(1), url(2)]);
        assert_eq!(id, member_id("a", &[url(2), url(1)]));
        assert_ne!(id, member_id("b", &[url(1), url(2)]));
        assert_ne!(id, member_id("a", &[url(1)]));

        let [one, two] = [member_id("a", &[url(1)]), member_id("a", &[url(2)])];
        assert_eq!(cluster_id([one, two]), cluster_id([two, one]));
        assert_ne!(cluster_id([one, two]), cluster_id([one]));
        let restored = restored_cluster_id([one, two], &[7, 9]);
        assert_eq!(restored, restored_cluster_id([two, one], &[7, 9]));
        assert_ne!(restored, cluster_id([one, two]));
        assert_ne!(restored, restored_cluster_id([one, two], &[8, 9]));
        assert_ne!(restored, restored_cluster_id([one, two], &[7, 8]));
    }
}
