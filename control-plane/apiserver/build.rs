//! Extracts the descriptions of built-in types and fields from the sources of k8s-openapi, for `kubectl explain`.
//!
//! That crate has them in its `schemars` implementations, which take minutes to compile, so they are read as text.
//! `src/http/openapi/descriptions.rs` has the format of the output.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, io};

const CRATE: &str = "k8s-openapi";
/// The module of the Kubernetes version that is served.
const MODULE: &str = "src/v1_36";
/// Names the crate's directory where it is not found otherwise.
const VARIABLE: &str = "SKIFF_K8S_OPENAPI_DIR";

fn main() -> io::Result<()> {
    let directory = |name| PathBuf::from(env::var_os(name).unwrap_or_default());
    let workspace = directory("CARGO_MANIFEST_DIR").join("../..");
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed={VARIABLE}");
    let mut descriptions = String::new();
    if let Some(sources) = locate(&workspace) {
        extract_all(&sources.join(MODULE), &mut descriptions)?;
    }
    if descriptions.is_empty() {
        println!(
            "cargo::warning=the sources of {CRATE} were not found, so kubectl explain will show no descriptions; \
             set {VARIABLE} to their directory"
        );
    }
    fs::write(directory("OUT_DIR").join("descriptions.txt"), descriptions)
}

/// The crate's directory. Cargo does not tell a build script, so the usual places are tried before it is asked.
fn locate(workspace: &Path) -> Option<PathBuf> {
    if let Some(directory) = env::var_os(VARIABLE) {
        return Some(PathBuf::from(directory)).filter(|directory| directory.join(MODULE).is_dir());
    }
    let lock = fs::read_to_string(workspace.join("Cargo.lock")).unwrap_or_default();
    let version = lock
        .split(&format!("name = \"{CRATE}\"\nversion = \""))
        .nth(1)
        .and_then(|rest| rest.split('"').next());
    let versioned = format!("{CRATE}-{}", version.unwrap_or_default());
    let home = env::var_os("CARGO_HOME").map(PathBuf::from).or_else(|| Some(env::home_dir()?.join(".cargo")));
    let registries = home.and_then(|home| fs::read_dir(home.join("registry/src")).ok()).into_iter().flatten();
    let downloaded = registries.flatten().map(|registry| registry.path().join(&versioned));
    let vendored = [CRATE, &versioned].map(|name| workspace.join("vendor").join(name));
    let mut places = vendored.into_iter().chain(downloaded).chain(std::iter::once_with(ask_cargo).flatten());
    places.find(|directory| directory.join(MODULE).is_dir())
}

/// Finds the crate behind any source replacement that Cargo's configuration has.
fn ask_cargo() -> Option<PathBuf> {
    let mut command = Command::new(env::var_os("CARGO")?);
    command
        .args(["metadata", "--frozen", "--format-version=1", "--filter-platform"])
        .arg(env::var_os("TARGET")?);
    let metadata = String::from_utf8(command.output().ok()?.stdout).ok()?;
    let manifests = metadata.split("\"manifest_path\":\"").skip(1).filter_map(|rest| rest.split('"').next());
    let mut directories = manifests.filter_map(|manifest| Path::new(manifest).parent());
    directories.find(|directory| directory.join(MODULE).is_dir()).map(Path::to_owned)
}

/// Reads the files below a directory in a fixed order, but not those of alpha and beta APIs, which are not served.
fn extract_all(directory: &Path, out: &mut String) -> io::Result<()> {
    let mut entries = fs::read_dir(directory)?.collect::<io::Result<Vec<_>>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    for entry in entries {
        let name = entry.file_name().to_string_lossy().into_owned();
        if name.ends_with(".rs") {
            extract(&fs::read_to_string(entry.path())?, out);
        } else if entry.path().is_dir() && !name.contains("alpha") && !name.contains("beta") {
            extract_all(&entry.path(), out)?;
        }
    }
    Ok(())
}

/// Reads the generated schema of one type. Its indentation tells the type's keys from those of its properties.
fn extract(source: &str, out: &mut String) {
    let Some((_, schema)) = source.split_once("fn schema_name()") else { return };
    let Some(name) = schema.split('"').nth(1) else { return };
    out.push_str(name);
    let mut field = "";
    for line in schema.lines() {
        let text = line.trim_start();
        let inline = text.strip_prefix("\"description\": ").and_then(|rest| rest.strip_suffix(','));
        let inserted = text
            .split_once("insert(\"description\".into(), ")
            .and_then(|(_, rest)| rest.strip_suffix(".into());"));
        match (line.len() - text.len(), inline.or(inserted)) {
            (16, _) => field = text.split('"').nth(1).unwrap_or_default(),
            (12, Some(literal)) => out.push_str(&format!("\n\t{literal}")),
            (20, Some(literal)) => out.push_str(&format!("\n{field}\t{literal}")),
            _ => {}
        }
    }
    out.push_str("\n\n");
}
