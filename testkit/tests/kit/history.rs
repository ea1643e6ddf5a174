//! The linearizability checker, tested with valid and invalid histories.

mod brute;
mod lists;
mod long;
mod property;
mod registers;
mod saved;
mod script;
