//! Compiles the protos without protoc. Those of etcd are the client's: here they are only read.
//!
//! `proto`, `proto/etcd` and `build/server_traits.rs` are symbolic links, which `cargo package`
//! replaces by copies.
#[path = "build/server_traits.rs"]
mod server_traits;

use std::path::Path;

use protox::prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=proto");
    let descriptors = protox::compile(["kontiki.proto", "admin.proto"], ["proto", "proto/etcd"])?;
    let out = std::env::var_os("OUT_DIR").ok_or("OUT_DIR is not set")?;
    std::fs::write(Path::new(&out).join("descriptors.bin"), descriptors.encode_to_vec())?;
    let mut build = tonic_prost_build::configure().bytes(".");
    for package in ["mvccpb", "authpb", "etcdserverpb"] {
        build =
            build.extern_path(format!(".{package}"), format!("::kontiki_client::proto::{package}"));
    }
    build.compile_fds(descriptors)?;
    server_traits::remove_async_trait(out.as_ref(), &["kontiki"])?;
    Ok(())
}
