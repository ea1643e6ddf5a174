//! States whose copies behave differently are found without a snapshot or a panic in the script.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use kontiki_driver::App;
use kontiki_driver::sessions::Context;
use kontiki_testkit::simulation::{Search, Simulation};
use serde::{Deserialize, Serialize};

use crate::simulation::{assert_contains, panic_of};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Hotel {
    rooms: Rooms,
    #[serde(skip)]
    guests: BTreeSet<u8>,
    takings: Arc<Mutex<u64>>,
}

/// Reuses the room that became free last, as an arena does. Its encoding has no order.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "BTreeMap<u8, ()>", into = "BTreeMap<u8, ()>")]
struct Rooms(Vec<u8>);

#[derive(Serialize, Deserialize)]
enum Command {
    Free(u8),
    Take,
    Register(u8),
    Pay,
}

impl From<BTreeMap<u8, ()>> for Rooms {
    fn from(free: BTreeMap<u8, ()>) -> Self {
        Self(free.into_keys().collect())
    }
}

impl From<Rooms> for BTreeMap<u8, ()> {
    fn from(rooms: Rooms) -> Self {
        rooms.0.into_iter().map(|room| (room, ())).collect()
    }
}

impl App for Hotel {
    type Command = Command;
    type Response = Option<u8>;

    fn apply(&mut self, _: &Context, command: Command) -> Option<u8> {
        match command {
            Command::Free(room) => self.rooms.0.push(room),
            Command::Take => return self.rooms.0.pop(),
            Command::Register(guest) => return self.guests.replace(guest),
            Command::Pay => *self.takings.lock().expect("not poisoned") += 1,
        }
        None
    }

    fn cheap_copy(&self) -> Option<Self> {
        Some(self.clone())
    }
}

fn hotel() -> Simulation<Hotel> {
    Simulation::new(Hotel::default)
}

fn failure_of(commands: impl IntoIterator<Item = Command>) -> String {
    let mut group = hotel().start();
    commands.into_iter().for_each(|command| _ = group.execute(1, command));
    panic_of(|| group.assert_converged())
}

#[test]
fn an_arena_is_found() {
    let failure = failure_of([Command::Free(2), Command::Free(1), Command::Take]);
    assert_contains(&failure, &["`Take`", "a decoded copy has", "`Slab`"]);
}

#[test]
fn a_skipped_index_is_found() {
    let failure = failure_of([Command::Register(7), Command::Register(7)]);
    assert_contains(
        &failure,
        &["a decoded copy has None\n  the model has Some(7)", "`#[serde(skip)]`"],
    );
}

#[test]
fn a_shared_mutex_is_found() {
    let parts = ["changes `takings` in an earlier copy", "`Arc<Mutex<_>>`"];
    assert_contains(&failure_of([Command::Pay]), &parts);
    let failure = Search::new(hotel, |_| Command::Pay).try_run().expect_err("it is found");
    assert_contains(failure.explanation(), &parts);
}
