//! Generates the gRPC clients of etcd's packages, whose messages are `skiff_store_api`'s, and keeps the descriptors.

use std::path::PathBuf;

use prost::Message;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let include = PathBuf::from("../api/proto");
    let files = ["etcdserverpb/rpc.proto", "v3lockpb/lock.proto", "v3electionpb/election.proto"];
    let files = files.map(|file| include.join("etcd/api").join(file));
    let descriptors = protox::compile(files, [&include])?;
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    tonic_prost_build::configure()
        .build_server(false)
        .codec_path("crate::codec::Codec")
        .extern_path(".etcdserverpb", "::skiff_store_api::pb::etcdserverpb")
        .extern_path(".mvccpb", "::skiff_store_api::pb::mvccpb")
        .extern_path(".authpb", "::skiff_store_api::pb::authpb")
        .extern_path(".v3lockpb", "::skiff_store_api::pb::v3lockpb")
        .extern_path(".v3electionpb", "::skiff_store_api::pb::v3electionpb")
        .compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=../api/proto");
    Ok(())
}
