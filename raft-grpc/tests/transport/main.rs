//! Tests of the transport on loopback connections, between nodes and against misbehaving callers.

mod blackhole;
mod callers;
mod checksums;
mod common;
mod conformance;
mod discovery;
mod duplicates;
mod for_core;
mod handshake;
mod hosts;
mod impersonation;
mod members;
mod mounted;
mod operators;
mod questions;
mod snapshots;
mod streams;
mod tls;
mod wire;
