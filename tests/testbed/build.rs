//! Generates the servers of the tests' CSI driver.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    const PROTO: &str = "../../agent/csi/proto";
    let descriptors = protox::compile(["csi.proto", "registration.proto"], [PROTO])?;
    tonic_prost_build::configure().build_client(false).btree_map(".").compile_fds(descriptors)?;
    println!("cargo:rerun-if-changed={PROTO}");
    Ok(())
}
