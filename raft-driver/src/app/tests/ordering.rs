//! An order counts between replicas exactly if their round trips keep it. Rows have only their data sums.

use std::collections::{HashMap, VecDeque};

use super::group::{Log, Node, assert_says};
use super::*;
use crate::protocol::Response;
use crate::tables::Table;

/// Lists its workers in an order that may differ between nodes.
#[derive(Default, Serialize, Deserialize)]
struct Shifts<C> {
    workers: C,
    #[serde(skip)]
    is_reversed: bool,
}

impl<C: FromIterator<char> + Serialize + DeserializeOwned + Send + Sync + 'static> App
    for Shifts<C>
{
    type Command = ();
    type Response = ();

    fn apply(&mut self, _: &Context, (): ()) {
        self.workers = if self.is_reversed { ['b', 'a'] } else { ['a', 'b'] }.into_iter().collect();
    }
}

fn shifts<C: Default>(is_reversed: bool) -> Shifts<C> {
    Shifts { workers: C::default(), is_reversed }
}

fn standings<C: Default>() -> [String; 3]
where
    Shifts<C>: App<Command = ()>,
{
    let mut log = Log::founded(shifts::<C>(false));
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, shifts::<C>(id == 1)));
    log.command::<Shifts<C>>(());
    log.settle(&mut nodes);
    nodes.each_ref().map(Node::standing)
}

#[test]
fn another_order_in_a_list_or_a_text_is_a_divergence() {
    for [first, others @ ..] in [standings::<Vec<char>>(), standings::<String>()] {
        assert_says(&first, &["diverged", "differs in `workers"]);
        assert_eq!(others, ["sound"; 2]);
    }
    assert_eq!(standings::<indexmap::IndexSet<char>>(), ["sound"; 3]);
}

#[test]
fn two_replicas_with_another_order_stay_disputed_until_the_third_decides() {
    let mut log = Log::founded(shifts::<String>(false));
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, shifts::<String>(id == 1)));
    log.command::<Shifts<String>>(());
    log.compare(&mut nodes[..2]);
    for _ in 0..8 {
        log.compare(&mut nodes[..2]);
        assert!(nodes[..2].iter().all(|node| node.standing().starts_with("disputed")));
    }
    log.settle(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged"]);
}

#[test]
fn a_release_that_changes_only_an_order_on_all_nodes_is_noticed() {
    let mut log = Log::founded(shifts::<String>(false));
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, shifts::<String>(false)));
    log.command::<Shifts<String>>(());
    log.settle(&mut nodes);
    for is_reversed in [false, true] {
        let mut restarted = Node::restarted(1, shifts::<String>(is_reversed), &log);
        restarted.follow(&log);
        assert_eq!(restarted.standing().contains("its previous run"), is_reversed);
    }
}

/// A hash map that is written as one text.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "String", from = "String")]
struct Labels(HashMap<String, ()>);

impl From<Labels> for String {
    fn from(labels: Labels) -> Self {
        Vec::from_iter(labels.0.into_keys()).join(",")
    }
}

impl From<String> for Labels {
    fn from(text: String) -> Self {
        Self(text.split(',').map(|label| (label.into(), ())).collect())
    }
}

/// Stores labels, and their bytes in a list of the type `L`. A careless release stores other labels.
#[derive(Default, Serialize, Deserialize)]
struct Inventory<L> {
    tables: Tables,
    #[serde(skip, default = "Option::default")]
    careless: Option<L>,
}

impl<L: FromIterator<u8> + Serialize + DeserializeOwned + Send + Sync + 'static> App
    for Inventory<L>
{
    type Command = (u8, String);
    type Response = ();

    fn apply(&mut self, _: &Context, (key, text): (u8, String)) {
        self.tables.insert(Table::new("bytes"), key, &L::from_iter(text.bytes()));
        let text = if self.careless.is_some() { text.replace('a', "z") } else { text };
        self.tables.insert(Table::new("labels"), key, &Labels::from(text));
    }

    fn disk_tables(&mut self) -> Option<&mut Tables> {
        Some(&mut self.tables)
    }
}

type Plain = Inventory<Vec<u8>>;

#[test]
fn rows_agree_whatever_the_order_in_their_bytes_and_the_type_of_their_list() {
    #[derive(Default, Serialize, Deserialize)]
    #[serde(transparent)]
    struct Other(VecDeque<u8>);

    impl FromIterator<u8> for Other {
        fn from_iter<I: IntoIterator<Item = u8>>(bytes: I) -> Self {
            Self(bytes.into_iter().collect())
        }
    }
    for _ in 0..30 {
        let mut log = Log::founded(Plain::default());
        let mut nodes = [1, 2].map(|id| Node::new(id, Plain::default()));
        let mut upgraded = Node::new(3, Inventory::<Other>::default());
        log.command::<Plain>((1, "zone=12".into()));
        log.command::<Plain>((2, "a=1,b=2".into()));
        log.compare(&mut nodes);
        log.report(&mut upgraded);
        upgraded.follow(&log);
        assert_eq!([nodes[0].standing(), nodes[1].standing(), upgraded.standing()], ["sound"; 3]);
    }
}

#[test]
fn rows_of_an_earlier_format_are_compared_by_their_later_changes() {
    let inventory = |careless| Plain { careless, ..Plain::default() };
    let mut log = Log::founded(inventory(None)).in_format_6();
    let mut nodes = [1, 2, 3].map(|id| Node::new(id, inventory((id == 1).then(Vec::new))));
    // The rows stand for equal ones with other hashes.
    log.command::<Plain>((1, "a".into()));
    log.command::<Plain>((2, "b".into()));
    log.settle(&mut nodes);
    log.command::<Plain>((2, "c".into()));
    let [_, second, third] = &mut nodes;
    second.follow(&log);
    third.restore(second).expect("restored");
    log.command::<Plain>((2, "d".into()));
    log.settle(&mut nodes);
    assert_eq!(nodes.each_ref().map(Node::standing), ["sound"; 3]);
    log.command::<Plain>((3, "a".into()));
    log.settle(&mut nodes);
    assert_says(&nodes[0].standing(), &["diverged", "`tables.contents`"]);
}

#[test]
fn an_earlier_log_replays_a_row_that_is_refused_now() {
    #[derive(Serialize, Deserialize)]
    #[serde(from = "(String, String)")]
    struct Swapped(String, String);

    impl From<(String, String)> for Swapped {
        fn from((one, other): (String, String)) -> Self {
            Self(other, one)
        }
    }

    #[derive(Default, Serialize, Deserialize)]
    struct Bank(Tables);

    impl App for Bank {
        type Command = ();
        type Response = ();

        fn apply(&mut self, _: &Context, (): ()) {
            self.0.insert(Table::new("t"), 0_u8, &Swapped("anna".into(), "ben".into()));
        }

        fn disk_tables(&mut self) -> Option<&mut Tables> {
            Some(&mut self.0)
        }
    }
    let mut log = Log::founded(Bank::default()).in_format_6();
    let mut node = Node::new(1, Bank::default());
    assert_eq!(node.execute(&mut log, ()), Response::Executed(()));
    log.check();
    assert!(matches!(node.execute(&mut log, ()), Response::Panicked(_)));
}
