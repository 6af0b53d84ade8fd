//! Generates the gRPC servers of etcd's packages; their messages are `skiff_store`'s.

use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let include = PathBuf::from("../store/api/proto");
    let files = ["etcdserverpb/rpc.proto", "v3lockpb/lock.proto", "v3electionpb/election.proto"];
    let files = files.map(|file| include.join("etcd/api").join(file));
    let descriptors = protox::compile(files, [&include])?;
    tonic_prost_build::configure()
        .build_client(false)
        .codec_path("::skiff_store_client::codec::Codec")
        .extern_path(".etcdserverpb", "::skiff_store::pb::etcdserverpb")
        .extern_path(".mvccpb", "::skiff_store::pb::mvccpb")
        .extern_path(".authpb", "::skiff_store::pb::authpb")
        .extern_path(".v3lockpb", "::skiff_store::pb::v3lockpb")
        .extern_path(".v3electionpb", "::skiff_store::pb::v3electionpb")
        .compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=../store/api/proto");
    Ok(())
}
