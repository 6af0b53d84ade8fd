//! Generates the clients and servers of the kubelet's device APIs.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let files =
        ["deviceplugin", "podresources", "dra", "drahealth"].map(|name| format!("proto/{name}.proto"));
    let mut builder = tonic_prost_build::configure().btree_map(".");
    // These are kept in checkpoints.
    for message in [
        ".v1beta1.ContainerAllocateResponse",
        ".v1beta1.Mount",
        ".v1beta1.DeviceSpec",
        ".v1beta1.CdiDevice",
        ".k8s.io.kubelet.pkg.apis.dra.v1.Claim",
        ".k8s.io.kubelet.pkg.apis.dra.v1.Device",
    ] {
        builder = builder.type_attribute(message, "#[derive(serde::Serialize, serde::Deserialize)]");
    }
    builder.compile_fds(protox::compile(files, ["proto"])?)?;
    println!("cargo:rerun-if-changed=proto");
    Ok(())
}
