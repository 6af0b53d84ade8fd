//! Compiles the sandbox's pause program, statically and for the target.

use std::env;
use std::path::PathBuf;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=pause/pause.c");
    let program = PathBuf::from(env::var("OUT_DIR")?).join("pause");
    // The same in every profile: the image's tag is the digest of this program.
    let mut build = cc::Build::new();
    build.opt_level_str("s").debug(false).force_frame_pointer(false).pic(false).inherit_rustflags(false);
    let mut compiler = build.try_get_compiler()?.to_command();
    compiler.args(["-static", "-s", "-fno-stack-protector", "-Wl,--gc-sections,--build-id=none"]);
    if matches!(env::var("CARGO_CFG_TARGET_ARCH")?.as_str(), "x86_64" | "aarch64") {
        compiler.args(["-DFREESTANDING", "-nostdlib", "-fno-asynchronous-unwind-tables"]);
    }
    if !compiler.arg("pause/pause.c").arg("-o").arg(program).status()?.success() {
        return Err(format!("cannot compile the pause program: {compiler:?}").into());
    }
    Ok(())
}
