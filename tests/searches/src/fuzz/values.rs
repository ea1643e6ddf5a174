//! Compares the diff, the digest and the exact hash with a naive model: generates a tree, and makes every kind of
//! change at every place in it. Each change of data must be found, and no permutation may change a data sum.

mod tree;

use kontiki_values::codec::{Codec, Encoding, Hashes, Walk};
use kontiki_values::diff::{Kind, diff};
use kontiki_values::digest::{CommandSums, of_response, of_row};
use kontiki_values::survey::{Doubts, Findings, Survey};

use super::Input;
use tree::{Change, Edit, Tree};

/// Checks all changes of the tree that the bytes choose.
pub fn run(bytes: &[u8]) {
    let tree = Tree::choose(&mut Input::new(bytes), 4);
    let original = Seen::of(&tree);
    for edit in tree.edits() {
        let edited = Seen::of(&edit.tree);
        // Parts of different types may have the same bytes, as `1` and `Some(1)` do. No type lets those change places.
        if matches!(edit.change, Change::Order | Change::Positions)
            && edited.bytes == original.bytes
        {
            continue;
        }
        let context =
            || format!("{:?} in `{}`: {tree:?} became {:?}", edit.change, edit.path, edit.tree);
        if let Err(rule) =
            check_sums(&original, &edited, &edit).and(check_diff(&original, &edited, &edit))
        {
            panic!("{rule}; {}", context());
        }
    }
}

/// A tree, as the model and the code see it.
struct Seen {
    /// The text of the tree with all of its parts sorted, and with only its maps and sets sorted.
    data: String,
    order: String,
    bytes: Vec<u8>,
    marked: Vec<u8>,
    hashes: Hashes,
    survey: Survey,
    vouched: Survey,
}

impl Seen {
    fn of(tree: &Tree) -> Self {
        let (hashes, marked) = tree.marked().expect("a tree can be encoded");
        let survey = Survey::of(tree, 1, &Findings::default()).expect("a tree can be encoded");
        let mut vouched = survey.clone();
        vouched.vouch_except(&Doubts::new());
        let bytes = Encoding::MessagePack.encode(tree).expect("a tree can be encoded");
        Self {
            data: tree.text(false),
            order: tree.text(true),
            bytes,
            marked,
            hashes,
            survey,
            vouched,
        }
    }

    /// Returns the data sums as a row, as a response and as a command.
    fn sums(&self) -> [u64; 3] {
        let sums = [
            of_row(0, &self.bytes),
            of_response(&self.bytes, &[]),
            CommandSums::of(&self.marked).map(|sums| sums.whole),
        ];
        sums.map(|sum| sum.expect("the bytes are MessagePack"))
    }
}

fn require(holds: bool, rule: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(rule) }
}

fn check_sums(one: &Seen, other: &Seen, edit: &Edit) -> Result<(), &'static str> {
    let has_same_data = one.data == other.data;
    let has_same_order = one.order == other.order;
    require(one.hashes.is_exactly(&other.hashes) == has_same_order, "the exact hash is wrong")?;
    require(
        (one.survey.data_hash() == other.survey.data_hash()) == has_same_data,
        "the data sum of the whole is wrong",
    )?;
    let differs = one.survey.difference(&other.survey.digest).is_some();
    let differs_in_order = one.vouched.difference(&other.vouched.digest).is_some();
    let [row, response, command] = one.sums();
    let [other_row, other_response, other_command] = other.sums();
    require((command == other_command) == has_same_data, "the data sum of a command is wrong")?;
    if has_same_data {
        require(
            !differs && row == other_row && response == other_response,
            "a permutation changes a data sum",
        )?;
        require(
            one.vouched.difference(&other.survey.digest).is_none(),
            "one replica's vouch counts",
        )?;
        require(
            one.survey.doubts(&other.survey.digest).is_empty() == has_same_order,
            "the doubts are wrong",
        )?;
        return require(differs_in_order != has_same_order, "the order sum is wrong");
    }
    match edit.change {
        Change::NewField | Change::NewEmptyField => {
            require(!differs_in_order, "a release may add a field")?;
            require(
                (row == other_row) == (edit.change == Change::NewEmptyField),
                "a row's new field",
            )
        }
        Change::Rounding => {
            require(differs && row != other_row && response == other_response, "a float")
        }
        _ => require(differs, "a change of data is missed"),
    }
}

fn check_diff(one: &Seen, other: &Seen, edit: &Edit) -> Result<(), &'static str> {
    // The edited tree is the one that was sent, so that its new field is unknown.
    let found = diff(&other.bytes, &one.marked).expect("the bytes are MessagePack");
    require(
        found.is_empty() == (one.order == other.order),
        "the diff is empty unless they differ",
    )?;
    let expected: &[Kind] = match edit.change {
        _ if found.is_empty() => return Ok(()),
        // The diff compares whatever has come to stand in each position.
        Change::Positions => return Ok(()),
        Change::Order => &[],
        Change::Rounding => &[Kind::Rounded],
        Change::NewField => &[Kind::Unknown],
        Change::NewEmptyField => &[Kind::UnknownEmpty],
        Change::Value => &[Kind::Changed, Kind::Retyped],
    };
    let mut gravest = found.iter().filter(|((kind, _), _)| *kind != Kind::Reordered).peekable();
    if edit.change == Change::Order {
        return require(gravest.peek().is_none(), "another order is taken for other data");
    }
    let is_expected =
        |((kind, _), path): (&(Kind, u64), &String)| expected.contains(kind) && *path == edit.path;
    require(gravest.peek().is_some() && gravest.all(is_expected), "the kind or the path is wrong")
}
