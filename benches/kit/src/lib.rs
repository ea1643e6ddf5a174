//! Shared parts of the benchmarks, so that Kontiki and other implementations are measured by the
//! same rules in one process.
//!
//! Measurements are split into short rounds that alternate between the candidates. Machines are
//! noisy, so only ratios within one run are meaningful.

mod allocations;
mod cores;
mod journal;
mod pump;
mod rounds;
mod table;

pub use allocations::{Allocations, Counting};
pub use cores::Cores;
pub use journal::{BATCHES, Journal, PAYLOAD_BYTES, noise};
pub use pump::{Applied, Payloads, Pump, SHAPES, Shape};
pub use rounds::{Effort, Figures, Round, interleave, process_cpu_time};
pub use table::Table;
