//! The write-ahead log on a simulated disk that loses writes, fails and corrupts data.

mod applied;
mod backup;
mod compaction;
mod copies;
mod crash;
mod damage;
mod faults;
mod golden;
mod groups;
mod model;
mod opening;
mod read_errors;
mod reading;
mod recover;
mod repair;
mod scrub;
mod set_aside;
mod snapshots;
mod survey;
mod syncs;
