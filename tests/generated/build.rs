//! Generates the code of the peer protocol. In a test, cargo would compile the generator a second time.

const PROTO: &str = "../../raft-grpc/proto";

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed={PROTO}");
    let files = ["raft.proto", "operator.proto", "lines.proto"];
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::protocol::codec::StreamCodec")
        .build_transport(false)
        .compile_fds(protox::compile(files, [PROTO])?)?;
    Ok(())
}
