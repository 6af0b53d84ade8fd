//! Generates the clients of CSI's Node service and of plugin registration.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let descriptors = protox::compile(["proto/csi.proto", "proto/registration.proto"], ["proto"])?;
    // These hold secrets.
    let requests = ["Stage", "Publish", "Expand"].map(|call| format!(".csi.v1.Node{call}VolumeRequest"));
    tonic_prost_build::configure()
        .build_server(false)
        .btree_map(".")
        .skip_debug(requests)
        .compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
