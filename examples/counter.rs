//! cargo run --example counter
//!
//! A replicated counter: three nodes in one process. The first run founds (bootstraps) the group,
//! and each later run goes on counting.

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
        self.value = self.value.wrapping_add(amount);
        self.value
    }
}

#[tokio::main]
async fn main() -> Result<(), kontiki::Error> {
    let members = [(1, "127.0.0.1:7001"), (2, "127.0.0.1:7002"), (3, "127.0.0.1:7003")];
    let data = std::env::temp_dir().join("kontiki-counter");
    let mut nodes = Vec::new();
    for (id, _) in members {
        let builder = Node::builder(id).members(members).data_dir(data.join(id.to_string()));
        nodes.push(builder.start(Counter::default()).await?);
    }
    println!("{}", nodes[0].execute(42).await?); // exactly once, from any node
    println!("{}", nodes[1].read(|counter| counter.value).await?); // sees every earlier write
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
