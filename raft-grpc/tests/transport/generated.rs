//! The crate ships the code that is generated from `proto/`, so that users need not build a compiler.

use std::{env, fs};

const SHIPPED: &str = "src/protocol/generated.rs";

#[test]
fn the_generated_code_matches_the_proto_files() {
    let files =
        ["proto/raft.proto", "proto/questions.proto", "proto/operator.proto", "proto/lines.proto"];
    let dir = tempfile::tempdir().expect("a directory");
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::protocol::codec::StreamCodec")
        .build_transport(false)
        .out_dir(&dir)
        .compile_fds(protox::compile(files, ["proto"]).expect("valid files"))
        .expect("generated");
    let generated = fs::read_to_string(dir.path().join("kontiki.raft.v1.rs")).expect("written");
    if env::var_os("KONTIKI_GENERATE").is_some() {
        fs::write(SHIPPED, &generated).expect("written");
    }
    let is_current = fs::read_to_string(SHIPPED).expect("shipped").lines().eq(generated.lines());
    assert!(is_current, "{SHIPPED} is outdated; run this test with KONTIKI_GENERATE=1");
}
