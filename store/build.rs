//! Names the system packages that RocksDB's crate lacks: its own build script reports only a library or a header.

use std::process::Command;

fn main() {
    println!("cargo:rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_FEATURE_ROCKSDB").is_none() {
        return;
    }
    // A copy of this crate outside of the checkout has no such script.
    let Ok(check) = Command::new("../scripts/deps.sh").arg("--check").output() else { return };
    if !check.status.success() {
        for line in String::from_utf8_lossy(&check.stderr).lines() {
            println!("cargo:warning={line}");
        }
        // A file that does not exist has always changed, so the warning goes once they are installed.
        println!("cargo:rerun-if-changed=missing-packages");
    }
}
