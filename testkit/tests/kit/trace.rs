//! Traces: the file format round-trips, correct traces pass, and each rule detects its violation.

mod builder;
mod elections;
mod logs;
mod pages;
mod promises;
mod reading;
mod simulated;
