//! `kontiki-grpc` ships the code that is generated from `proto/`, so that users need not build a compiler.
#![cfg(test)]

use std::{env, fs};

const SHIPPED: &str = "../../raft-grpc/src/protocol/generated.rs";
const GENERATED: &str = include_str!(concat!(env!("OUT_DIR"), "/kontiki.raft.v1.rs"));

#[test]
fn the_generated_code_matches_the_proto_files() {
    if env::var_os("KONTIKI_GENERATE").is_some() {
        fs::write(SHIPPED, GENERATED).expect("written");
    }
    let is_current = fs::read_to_string(SHIPPED).expect("shipped").lines().eq(GENERATED.lines());
    assert!(is_current, "{SHIPPED} is outdated; run this test with KONTIKI_GENERATE=1");
}
