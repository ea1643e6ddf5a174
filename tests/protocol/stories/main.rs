//! Protocol tests. Each story is a script that runs a small cluster, with the expected output below
//! each command. See `interpreter.rs` for the commands.

mod interpreter;
mod runner;

mod busy_links;
mod check_quorum;
mod commit;
mod compaction;
mod conflicts;
mod durability;
mod elections;
mod flow_control;
mod forwarded;
mod joint;
mod learners;
mod lease;
mod load;
mod logs;
mod membership;
mod minorities;
mod pre_vote;
mod promotion;
mod reads;
mod removed;
mod repair;
mod requests;
mod resignation;
mod restored;
mod slow_disks;
mod snapshots;
mod stall;
mod startup;
mod straw_poll;
mod transfer;
mod votes;
