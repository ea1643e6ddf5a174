use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use serde_json::json;

use super::*;

/// Returns the path of a field in which two values differ.
fn difference(one: &impl Serialize, other: &impl Serialize) -> Option<String> {
    let (one, other) = (Survey::of(one).expect("one"), Survey::of(other).expect("two"));
    one.digest.difference(&other.digest).map(|id| one.path(id).to_owned())
}

#[derive(Clone, Default, Serialize)]
struct Account {
    balance: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    owner: Option<String>,
    tags: HashSet<String>,
    history: Vec<i64>,
}

#[derive(Clone, Default, Serialize)]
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
    #[derive(Clone, Serialize)]
    #[serde(into = "Vec<u64>")]
    struct Listed(HashSet<u64>);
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
    #[derive(Serialize)]
    struct Old {
        count: u32,
        name: String,
    }
    #[derive(Serialize)]
    struct Extra {
        name: Option<String>,
        limit: u8,
    }
    #[derive(Serialize)]
    struct New {
        #[serde(flatten)]
        extra: Extra,
        count: u128,
    }
    let new = |count| New { count, extra: Extra { name: Some("x".into()), limit: 9 } };
    let old = Old { count: 3, name: "x".into() };
    assert_eq!(difference(&old, &new(3)), None);
    assert_eq!(difference(&old, &new(4)).as_deref(), Some("count"));
}

#[test]
fn a_digest_has_a_limited_number_of_fields_whatever_their_order() {
    #[derive(Serialize)]
    struct Wide {
        #[serde(flatten)]
        fields: HashMap<String, u64>,
    }
    let wide = || Wide { fields: (0..3000).map(|n| (n.to_string(), n)).collect() };
    let digest = || Survey::of(&[wide(), wide()]).expect("serializable").digest;
    assert_eq!(digest().fields.len(), FIELDS_MAX);
    assert_eq!(digest(), digest());
}

#[test]
fn the_hashes_are_a_stable_format() {
    let value =
        (BTreeMap::from([("a", vec![Some(1.5)])]), Ok::<_, ()>(-7), u128::MAX, json!([true]));
    assert_eq!(Survey::of(&value).expect("serializable").total, 10599997884604503226);
}
