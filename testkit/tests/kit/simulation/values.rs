//! A search names the fields that it cannot compare, and the defaults that would break a rollout.

use std::collections::HashMap;

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_testkit::simulation::{Search, Simulation};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer, Serialize};

use crate::simulation::assert_contains;

#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
struct Letters(HashMap<char, ()>);

impl From<String> for Letters {
    fn from(text: String) -> Self {
        Self(text.chars().map(|letter| (letter, ())).collect())
    }
}

impl From<Letters> for String {
    fn from(letters: Letters) -> Self {
        letters.0.into_keys().collect()
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Directory {
    #[serde(deserialize_with = "rounded")]
    last: f64,
    letters: Letters,
}

fn rounded<'de, D: Deserializer<'de>>(deserializer: D) -> Result<f64, D::Error> {
    f64::deserialize(deserializer).map(|seconds| (seconds * 1e9).round() / 1e9)
}

impl App for Directory {
    type Command = String;
    type Response = Letters;

    fn apply(&mut self, _: &Context, name: String) -> Letters {
        self.letters.0.extend(name.chars().map(|letter| (letter, ())));
        self.last = 0.1 + 0.2;
        self.letters.clone()
    }
}

#[test]
fn a_rounded_float_is_named_with_its_remedy_and_an_unordered_text_fails_no_search() {
    let directory = || Simulation::new(Directory::default);
    let search = Search::new(directory, |dice| dice.pick(&["Annabel", "Bernard"]).into());
    let summary = search.seeds(1..=2).run().to_string();
    assert_contains(&summary, &["`last` of the state", "rounds it"]);
    assert!(!summary.contains("letters"), "{summary}");
}

#[derive(Serialize, Deserialize)]
struct Order {
    amount: u64,
}

#[derive(Default, PartialEq, Serialize, Deserialize)]
enum Shipping {
    #[default]
    Standard,
    Express,
}

#[derive(Serialize, Deserialize)]
struct Careless {
    amount: u64,
    #[serde(default)]
    shipping: Shipping,
}

#[derive(Serialize, Deserialize)]
struct Careful {
    amount: u64,
    #[serde(default, skip_serializing_if = "is_standard")]
    shipping: Shipping,
}

fn is_standard(shipping: &Shipping) -> bool {
    *shipping == Shipping::Standard
}

/// Keeps the last order.
#[derive(Serialize, Deserialize)]
struct Shop<T, const VERSION: u32>(Option<T>);

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static, const VERSION: u32> App
    for Shop<T, VERSION>
{
    const VERSION: u32 = VERSION;
    type Command = T;
    type Response = ();

    fn apply(&mut self, _: &Context, order: T) {
        self.0 = Some(order);
    }
}

fn first_release() -> Search {
    Search::new(|| Simulation::new(|| Shop::<Order, 1>(None)), |_| Order { amount: 1 })
}

#[test]
fn a_new_field_that_writes_its_default_is_found_with_the_remedy() {
    let careless = || Simulation::new(|| Shop::<Careless, 2>(None));
    let search =
        first_release().upgrade(careless, |_| Careless { amount: 1, shipping: Shipping::Standard });
    let failure = search.try_run().expect_err("the rollout refuses orders");
    assert_contains(
        failure.explanation(),
        &["ordinary command", "`shipping`", "skip_serializing_if"],
    );

    let careful = || Simulation::new(|| Shop::<Careful, 2>(None));
    let search =
        first_release().upgrade(careful, |_| Careful { amount: 1, shipping: Shipping::Standard });
    assert_eq!(search.seeds(1..=3).run().runs, 3);
}

/// Keeps a list of orders, which is empty at first. Its commands have no new field.
#[derive(Serialize, Deserialize)]
struct Backlog<T, const VERSION: u32>(Vec<T>);

impl From<u64> for Order {
    fn from(amount: u64) -> Self {
        Self { amount }
    }
}

impl From<u64> for Careless {
    fn from(amount: u64) -> Self {
        Self { amount, shipping: Shipping::Standard }
    }
}

impl<T, const VERSION: u32> App for Backlog<T, VERSION>
where
    T: From<u64> + Serialize + DeserializeOwned + Send + Sync + 'static,
{
    const VERSION: u32 = VERSION;
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: &Context, amount: u64) {
        self.0.push(amount.into());
    }
}

#[test]
fn a_new_default_in_the_elements_of_an_empty_list_is_found_within_a_few_seeds() {
    let first = || Simulation::new(|| Backlog::<Order, 1>(Vec::new()));
    let next = || Simulation::new(|| Backlog::<Careless, 2>(Vec::new()));
    for seeds in [1..=4, 5..=8] {
        let search = Search::new(first, |_| 1).upgrade(next, |_| 1).seeds(seeds);
        let failure = search.try_run().expect_err("the rollback fails");
        assert_contains(failure.explanation(), &["shipping", "skip_serializing_if"]);
    }
}
