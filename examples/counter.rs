//! cargo run --example counter
//!
//! A replicated counter: three nodes in one process. It goes on counting when it is run again.

use kontiki::{App, Context, Node};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
struct Counter {
    value: i64,
}

impl App for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, _: &Context, amount: i64) -> i64 {
        self.value += amount;
        self.value
    }
}

#[tokio::main]
async fn main() -> Result<(), kontiki::Error> {
    let members = [(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002"), (3, "127.0.0.1:7003")];
    let data = std::env::temp_dir().join("kontiki-counter");
    let start = |id: u64| Node::builder(id).members(members).data_dir(data.join(id.to_string()));
    let node = start(1).start(Counter::default()).await?;
    let two = start(2).start(Counter::default()).await?;
    let three = start(3).start(Counter::default()).await?;

    let value = node.execute(42).await?;
    println!("node 1 adds 42: {value}");
    for node in [&two, &three] {
        let value = node.read(|counter| counter.value).await?;
        println!("another node reads {value}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use kontiki_testkit::simulation::Outcome::Executed;
    use kontiki_testkit::simulation::{Search, Simulation};

    use super::Counter;

    fn counter() -> Simulation<Counter> {
        Simulation::new(Counter::default).invariant(|counter| assert!(counter.value >= 0))
    }

    #[test]
    fn the_counter_survives_faults() {
        let mut group = counter().start();
        assert_eq!(group.execute(1, 40), Executed(40));
        group.crash(group.leader());
        assert_eq!(group.execute(2, 2), Executed(42));

        Search::new(counter, |dice| dice.below(100) as i64).run();
    }
}
