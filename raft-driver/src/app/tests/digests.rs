//! The digests of two states differ exactly if the states do, also between releases.

use std::collections::{BTreeMap, BTreeSet, BinaryHeap, HashMap, HashSet};

use kontiki_values::survey::{Findings, Survey};
use serde_json::json;

use super::*;
use crate::protocol::Fingerprint;

trait Data: Serialize + DeserializeOwned {}
impl<T: Serialize + DeserializeOwned> Data for T {}

/// Returns the path of a field in which two values differ.
fn difference(one: &impl Data, other: &impl Data) -> Option<String> {
    let one = Fingerprint::of_state(one, 1).expect("serializable");
    one.difference(&Fingerprint::of_state(other, 1).expect("serializable"))
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Account {
    balance: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    tags: HashSet<String>,
    history: Vec<i64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Bank {
    accounts: HashMap<String, Account>,
}

fn bank(change: impl FnOnce(&mut Bank)) -> Bank {
    let account = |balance| Account {
        balance,
        owner: None,
        tags: (0..20).map(|tag| tag.to_string()).collect(),
        history: vec![0, 1, 2],
    };
    let mut bank = Bank { accounts: (0..50).map(|n| (format!("a{n}"), account(n))).collect() };
    change(&mut bank);
    bank
}

#[test]
fn the_order_of_hash_maps_and_sets_is_ignored() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(from = "Vec<u64>", into = "Vec<u64>")]
    struct Listed(HashSet<u64>);
    impl From<Vec<u64>> for Listed {
        fn from(list: Vec<u64>) -> Self {
            Self(list.into_iter().collect())
        }
    }
    impl From<Listed> for Vec<u64> {
        fn from(set: Listed) -> Self {
            set.0.into_iter().collect()
        }
    }
    let value = || {
        let nested: HashMap<BTreeSet<u8>, Option<HashSet<(u8, u8)>>> =
            (0..20).map(|n| ([n].into(), Some((0..n).map(|m| (m, n)).collect()))).collect();
        (bank(|_| {}), nested, Listed((0..100).collect()))
    };
    assert_eq!(difference(&value(), &value()), None);
    for _ in 0..50 {
        assert_eq!(difference(&Listed([1, 2].into()), &Listed([1, 2].into())), None);
    }
}

#[test]
fn the_order_of_groups_in_a_converted_hash_map_is_ignored() {
    #[derive(Clone, Serialize, Deserialize)]
    #[serde(from = "Vec<u64>", into = "Vec<u64>")]
    struct ByDigit(HashMap<u64, Vec<u64>>);
    impl From<Vec<u64>> for ByDigit {
        fn from(numbers: Vec<u64>) -> Self {
            let mut groups = HashMap::<_, Vec<_>>::new();
            numbers.into_iter().for_each(|it| groups.entry(it % 10).or_default().push(it));
            Self(groups)
        }
    }
    impl From<ByDigit> for Vec<u64> {
        fn from(groups: ByDigit) -> Self {
            groups.0.into_values().flatten().collect()
        }
    }
    for _ in 0..50 {
        assert_eq!(difference(&ByDigit::from(vec![1, 2]), &ByDigit::from(vec![1, 2])), None);
    }
}

#[test]
fn the_order_of_a_wrapped_set_with_a_fixed_hasher_is_ignored() {
    /// Lets all elements collide, so that they keep the order of their insertion in each round trip.
    #[derive(Default)]
    struct Constant;
    impl std::hash::Hasher for Constant {
        fn write(&mut self, _: &[u8]) {}

        fn finish(&self) -> u64 {
            0
        }
    }
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Ids(HashSet<u8, std::hash::BuildHasherDefault<Constant>>);
    let [one, other] = [[1, 2], [2, 1]].map(|ids| Ids(ids.into_iter().collect()));
    assert_eq!(difference(&one, &other), None);
}

#[test]
fn the_order_of_a_heap_is_ignored() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Jobs(BinaryHeap<u8>);

    let heaps = || [Vec::from_iter(0..50), (0..50).rev().collect()].map(BinaryHeap::from);
    let [one, other] = heaps();
    assert_ne!(one.as_slice(), other.as_slice());
    assert_eq!(difference(&one, &other), None);
    let [one, other] = heaps().map(Jobs);
    assert_eq!(difference(&one, &other), None);
}

#[test]
fn an_element_counts_as_a_whole() {
    let pairs = |second: [char; 2]| BTreeSet::from([(1, second[0]), (2, second[1])]);
    assert_eq!(difference(&pairs(['a', 'b']), &pairs(['b', 'a'])).as_deref(), Some(""));
    let sets = |sets: [[u8; 2]; 2]| BTreeSet::from(sets.map(BTreeSet::from));
    assert!(difference(&sets([[1, 2], [3, 4]]), &sets([[1, 3], [2, 4]])).is_some());
}

#[test]
fn the_order_of_a_list_counts_behind_any_wrapper() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct List(Vec<u8>);
    let lists = |list: [u8; 2]| BTreeMap::from([(0, List(vec![])), (1, List(list.into()))]);
    assert_eq!(difference(&lists([1, 2]), &lists([2, 1])).as_deref(), Some("*.*"));
    let cell = |list: [u8; 2]| std::cell::RefCell::new(list.to_vec());
    assert!(difference(&cell([1, 2]), &cell([2, 1])).is_some());
    assert!(difference(&json!([1, 2]), &json!([2, 1])).is_some());
}

#[test]
fn a_recursive_list_is_tested_too() {
    #[derive(Serialize, Deserialize)]
    #[serde(transparent)]
    struct Tree(Vec<Tree>);
    let deep = |depth| (0..depth).fold(Tree(vec![]), |tree, _| Tree(vec![tree, Tree(vec![])]));
    let mirrored = |depth| Tree(vec![Tree(vec![Tree(vec![]), deep(depth)])]);
    assert!(difference(&Tree(vec![deep(4)]), &mirrored(3)).is_some());
    let nested = |len| Tree(vec![Tree(vec![Tree((0..len).map(|_| deep(0)).collect())])]);
    assert!(difference(&nested(1), &nested(2)).is_some(), "only one of them needs a test");
    assert_eq!(difference(&deep(60), &deep(60)), None);
}

#[test]
fn the_forms_of_json_differ() {
    let forms = json!([null, 0, 1, -1, 0.0, false, true, "", "a", [], [0], {}, {"a": null}]);
    let forms = forms.as_array().expect("an array");
    for (one, other) in forms.iter().flat_map(|one| forms.iter().map(move |other| (one, other))) {
        assert_eq!(difference(one, other).is_some(), one != other, "{one} and {other}");
    }
}

#[test]
fn the_keys_of_a_flattened_map_are_data() {
    #[derive(Serialize, Deserialize)]
    struct Open {
        count: u64,
        #[serde(flatten)]
        rest: BTreeMap<String, u64>,
    }
    let open = |count, keys| Open { count, rest: (0..keys).map(|n| (n.to_string(), n)).collect() };
    assert!(difference(&open(1, 50_000), &open(2, 50_000)).is_some_and(|path| path == "count"));
    assert!(difference(&open(1, 0), &open(1, 1)).is_some());
    assert!(
        Survey::of(&open(1, 5000), 1, &Findings::default()).expect("serializable").has_all_fields
    );
}

#[test]
fn a_list_may_become_a_set_or_bytes() {
    assert_eq!(difference(&vec![1, 2], &BTreeSet::from([1, 2])), None);
    assert_eq!(difference(&vec![1_u8, 2], &Bytes::from_static(&[1, 2])), None);
}

#[test]
fn every_difference_is_found_and_named() {
    let first =
        |change: fn(&mut Account)| bank(|it| change(it.accounts.get_mut("a0").expect("a0")));
    let swapped = bank(|it| {
        it.accounts.get_mut("a1").expect("a1").balance = 2;
        it.accounts.get_mut("a2").expect("a2").balance = 1;
    });
    for (other, path) in [
        (first(|it| it.balance = 1), "accounts.*.balance"),
        (swapped, "accounts.*.balance"),
        (first(|it| it.owner = Some(String::new())), "accounts.*.owner"),
        (first(|it| it.history.reverse()), "accounts.*.history.*"),
        (first(|it| it.history.push(0)), "accounts.*.history"),
        (first(|it| it.tags.extend([String::new()])), "accounts.*.tags"),
    ] {
        assert_eq!(difference(&bank(|_| {}), &other).as_deref(), Some(path));
    }
    let more = bank(|it| drop(it.accounts.insert("new".into(), Account::default())));
    assert_eq!(difference(&bank(|_| {}), &more).as_deref(), Some("accounts"));
    assert!(difference(&Ok::<(), ()>(()), &Err::<(), ()>(())).is_some());
    assert!(difference(&Some(None::<u8>), &Some(Some(0_u8))).is_some());
    assert!(difference(&json!({"a": {"b": 1}}), &json!({"a": {"c": 1}})).is_some());
}

#[test]
fn new_fields_and_compatible_types_make_no_difference() {
    #[derive(Serialize, Deserialize)]
    struct Old {
        count: u32,
        name: String,
    }
    #[derive(Serialize, Deserialize)]
    struct Extra {
        name: Option<String>,
        limit: u8,
    }
    #[derive(Serialize, Deserialize)]
    struct New {
        #[serde(flatten)]
        extra: Extra,
        count: u128,
    }
    let new = |count| New { count, extra: Extra { name: Some("x".into()), limit: 9 } };
    let old = Old { count: 3, name: "x".into() };
    assert_eq!(difference(&old, &new(3)), None);
    assert_eq!(difference(&old, &new(4)).as_deref(), Some("count"));
    assert_eq!(difference(&HashMap::from([(1, old)]), &BTreeMap::from([(1, new(3))])), None);
    assert_eq!(difference(&(1_u8, -1_i8, 1.5_f32), &(1_u128, -1_i64, Some(1.5))), None);
}

#[test]
fn a_later_version_may_give_a_field_another_type() {
    let earlier = Fingerprint::of_state(&(3_u32, 'x', "a".to_owned()), 1).expect("serializable");
    let later = Fingerprint::of_state(&(3.0, "x".to_owned(), ["a".to_owned()]), 2);
    assert_eq!(earlier.difference(&later.expect("serializable")), None);
}

#[test]
fn a_digest_has_a_limited_number_of_fields_and_still_covers_all() {
    #[derive(Serialize, Deserialize)]
    struct Tree {
        value: u64,
        left: Option<Box<Tree>>,
        right: Option<Box<Tree>>,
    }
    /// Each node has its number as its value, except the one with the number `odd`.
    fn tree(number: u64, odd: u64) -> Tree {
        let child = |number| (number < 512).then(|| Box::new(tree(number, odd)));
        let value = number + u64::from(number == odd);
        Tree { value, left: child(2 * number), right: child(2 * number + 1) }
    }
    assert!(
        !Survey::of(&tree(1, 0), 1, &Findings::default()).expect("serializable").has_all_fields
    );
    for odd in 500..512 {
        assert!(difference(&tree(1, 0), &tree(1, odd)).is_some(), "{odd}");
    }
}

#[test]
fn fields_that_are_left_out_hide_no_difference_in_a_set() {
    #[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
    struct Item {
        id: u8,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        patch: Option<Option<()>>,
        #[serde(skip_serializing_if = "bool::clone")]
        is_enabled: bool,
    }

    let set = |items: [_; 2]| {
        let items =
            (0..).zip(items).map(|(id, (patch, is_enabled))| Item { id, patch, is_enabled });
        Fingerprint::of_state(&BTreeSet::from_iter(items), 1).expect("serializable")
    };
    let both = set([(Some(None), true), (Some(None), true)]);
    assert_eq!(
        both.difference(&set([(Some(Some(())), true), (None, true)])),
        Some("*.patch".into())
    );
    assert_eq!(
        both.difference(&set([(Some(None), true), (Some(None), false)])),
        Some("*.is_enabled".into())
    );
}
