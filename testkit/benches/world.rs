//! Measures how much faster than real time a world runs three nodes with ten commands per second.

use std::time::{Duration, Instant};

use kontiki::{App, Context};
use kontiki_testkit::world::World;
use serde::{Deserialize, Serialize};

const COMMANDS: u64 = 6000;

#[derive(Default, Serialize, Deserialize)]
struct Counter(u64);

impl App for Counter {
    type Command = ();
    type Response = u64;

    fn apply(&mut self, _: &Context, (): ()) -> u64 {
        self.0 += 1;
        self.0
    }
}

fn main() {
    let began = Instant::now();
    let simulated = World::run(0, async |world| {
        let nodes = world.start(3, |builder| builder.start(Counter::default())).await;
        let mut ticks = tokio::time::interval(Duration::from_millis(100));
        for count in 1..=COMMANDS {
            ticks.tick().await;
            assert_eq!(nodes.get(1 + count % 3).await.execute(()).await, Ok(count));
        }
        world.elapsed()
    });
    let real = began.elapsed();
    let ratio = simulated.div_duration_f64(real);
    println!("{simulated:.0?} of three nodes took {real:.1?}: {ratio:.0} times real time");
}
