//! Prints the cost of a catch-up behind slow links, for as much data as a link carries in 8 seconds.

mod catch_up;

use std::time::Duration;

use catch_up::{Data, Link, Ratios, measure};

fn main() {
    println!("| Mbit/s | round trip, ms | data | time / link's time | bytes / data | elections |");
    println!("|--:|--:|---|--:|--:|--:|");
    for (megabits, ms) in [(1, 0), (1, 300), (10, 100), (50, 300)] {
        let link =
            Link { bytes_per_second: megabits * 125_000, round_trip: Duration::from_millis(ms) };
        for data in [Data::LargeCommands, Data::SmallCommands, Data::Snapshot] {
            let Ratios { time, bytes, elections } = measure(link, data, 8 * link.bytes_per_second);
            println!("| {megabits} | {ms} | {data:?} | {time:.2} | {bytes:.2} | {elections} |");
        }
    }
}
