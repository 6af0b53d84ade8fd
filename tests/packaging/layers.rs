//! The import rules of ARCHITECTURE.md, between the crates and within the API server and the kubelet.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// Crates in a directory of the first column may not import, even indirectly, those in one of the second, except
/// those of the third. `store` and `agent` alone are the crates at these paths; `store/` is all below, too.
const RULES: &[(&[&str], &[&str], &[&str])] = &[
    (&["common/"], &["store/", "raft/", "kine-api/", "control-plane/", "agent/", "benches/"], &[]),
    (&["store/api"], &["store/", "common/"], &[]),
    (&["store/"], &["control-plane/", "agent/", "benches/"], &[]),
    (&["store", "store/client", "store/remote", "store/sql", "store/backup"], &["raft/", "kine-api/"], &[]),
    (&["raft/"], &["kine-api/", "control-plane/", "agent/"], &[]),
    (&["kine-api/"], &["raft/", "store/sql", "store/remote", "control-plane/", "agent/"], &[]),
    (&["agent/"], &["store/", "raft/", "kine-api/", "control-plane/"], &[]),
    (
        &["control-plane/controllers", "control-plane/scheduler", "control-plane/addons/"],
        &["control-plane/apiserver", "control-plane", "store/", "raft/", "kine-api/"],
        &["store/api"],
    ),
    (&["control-plane/nested"], &["control-plane/apiserver", "control-plane/controllers"], &[]),
    (
        &["control-plane/apiserver"],
        &[
            "control-plane/controllers",
            "control-plane/scheduler",
            "control-plane",
            "store/",
            "raft/",
            "kine-api/",
        ],
        &["store/api"],
    ),
];

type Graph = BTreeMap<String, BTreeSet<String>>;

/// The directory of each crate, and those of the crates that it imports outside its tests.
fn crates() -> Graph {
    let mut cargo = Command::new(env!("CARGO"));
    let output =
        cargo.current_dir(ROOT).args(["metadata", "--no-deps", "--offline", "--format-version=1"]).output();
    let output = output.expect("cargo runs");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let metadata: Value = serde_json::from_slice(&output.stdout).expect("JSON");
    let root = Path::new(metadata["workspace_root"].as_str().expect("the root"));
    let relative = |path: &Path| path.strip_prefix(root).expect("in the workspace").display().to_string();
    let package = |package: &Value| {
        let manifest = Path::new(package["manifest_path"].as_str().expect("a manifest"));
        let all = package["dependencies"].as_array().expect("dependencies").iter();
        let paths =
            all.filter(|dependency| dependency["kind"].is_null()).filter_map(|one| one["path"].as_str());
        (
            relative(manifest.parent().expect("a directory")),
            paths.map(|path| relative(Path::new(path))).collect(),
        )
    };
    metadata["packages"].as_array().expect("packages").iter().map(package).collect()
}

/// Everything that a node imports, directly or not, each with one path to it.
fn reachable(graph: &Graph, from: &str) -> BTreeMap<String, String> {
    let (mut found, mut open) = (BTreeMap::new(), vec![(from.to_owned(), from.to_owned())]);
    while let Some((node, path)) = open.pop() {
        for next in graph.get(&node).into_iter().flatten() {
            if !found.contains_key(next) {
                found.insert(next.clone(), format!("{path} -> {next}"));
                open.push((next.clone(), format!("{path} -> {next}")));
            }
        }
    }
    found
}

fn is_in(directory: &str, patterns: &[&str]) -> bool {
    patterns.iter().any(|pattern| match pattern.strip_suffix('/') {
        Some(top) => directory == top || directory.starts_with(pattern),
        None => directory == *pattern,
    })
}

#[test]
fn crates_import_only_downward() {
    let graph = crates();
    let mut broken = Vec::new();
    for (importers, forbidden, allowed) in RULES {
        for pattern in importers.iter().chain(*forbidden).chain(*allowed) {
            assert!(graph.keys().any(|directory| is_in(directory, &[pattern])), "no crate is in {pattern}");
        }
        for importer in graph.keys().filter(|directory| is_in(directory, importers)) {
            let imports = reachable(&graph, importer).into_iter();
            broken.extend(
                imports.filter(|(to, _)| is_in(to, forbidden) && !is_in(to, allowed)).map(|(_, path)| path),
            );
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

fn rust_files(path: &Path, files: &mut Vec<PathBuf>) {
    for entry in std::fs::read_dir(path).expect("a directory") {
        let path = entry.expect("an entry").path();
        if path.is_dir() {
            rust_files(&path, files);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            files.push(path);
        }
    }
}

/// The first segments of the paths that follow a prefix: `a` of `a::b`, `a` and `c` of `{a::b, c}`.
fn first_segments(rest: &str) -> Vec<&str> {
    fn word(text: &str) -> &str {
        text.trim_start().split(|c: char| !c.is_alphanumeric() && c != '_').next().unwrap_or_default()
    }
    if !rest.starts_with('{') {
        return vec![word(rest)];
    }
    let (mut depth, mut segments) = (0, Vec::new());
    for (index, character) in rest.char_indices() {
        depth += i32::from(character == '{') - i32::from(character == '}');
        if depth == 0 {
            break;
        }
        if depth == 1 && matches!(character, '{' | ',') {
            segments.push(word(&rest[index + 1..]));
        }
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

/// The top-level modules of a crate, and the names that each imports from the crate's root outside its tests.
fn modules(source: &Path) -> Graph {
    let (mut files, mut graph) = (Vec::new(), Graph::new());
    rust_files(source, &mut files);
    for file in files {
        let path = file.strip_prefix(source).expect("below").with_extension("");
        let mut segments: Vec<&str> = path.iter().filter_map(|segment| segment.to_str()).collect();
        segments.retain(|segment| *segment != "mod");
        if segments.iter().any(|segment| matches!(*segment, "lib" | "tests" | "testing")) {
            continue;
        }
        let text = std::fs::read_to_string(&file).expect("a source file");
        let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default();
        let code: String = code.lines().filter(|line| !line.trim_start().starts_with("//")).collect();
        let imports = graph.entry(segments[0].to_owned()).or_default();
        for prefix in ["crate::".to_owned(), "super::".repeat(segments.len())] {
            let names =
                code.match_indices(&prefix).flat_map(|(at, _)| first_segments(&code[at + prefix.len()..]));
            imports.extend(names.filter(|name| *name != segments[0]).map(str::to_owned));
        }
    }
    graph
}

#[test]
fn the_modules_of_the_api_server_have_no_cycle() {
    let graph = modules(&Path::new(ROOT).join("control-plane/apiserver/src"));
    assert!(graph["engine"].contains("storage"), "imports are found: {graph:?}");
    for (module, imports) in &graph {
        // A re-export at the root would hide an edge.
        let hidden: Vec<_> = imports.iter().filter(|name| !graph.contains_key(*name)).collect();
        assert!(hidden.is_empty(), "{module} imports {hidden:?} through the crate's root");
        assert_eq!(reachable(&graph, module).get(module), None, "a cycle");
    }
    for (module, above) in [("resource", "engine"), ("resource", "webhook"), ("admission", "engine")] {
        assert!(graph.contains_key(above), "there is no module {above}");
        assert_eq!(reachable(&graph, module).get(above), None);
    }
}

#[test]
fn the_modules_of_the_kubelet_have_no_cycle() {
    let source = Path::new(ROOT).join("agent/kubelet/src");
    let mut graph = modules(&source);
    // A name that the root re-exports leads to its module.
    let root = std::fs::read_to_string(source.join("lib.rs")).expect("the crate's root");
    let mut exports = BTreeMap::<&str, &str>::new();
    for export in root.split("\npub use ").skip(1) {
        let path = export.split(';').next().unwrap_or_default();
        let (_, names) = path.rsplit_once("::").expect("a path");
        exports.extend(first_segments(names).into_iter().map(|name| (name, first_segments(path)[0])));
    }
    for (module, imports) in &mut graph {
        let resolve = |name: &String| exports.get(name.as_str()).copied().unwrap_or(name.as_str()).to_owned();
        *imports = imports.iter().map(resolve).filter(|name| name != module).collect();
    }
    assert!(graph["pods"].contains("worker") && graph["context"].contains("config"), "{graph:?}");
    for module in graph.keys() {
        assert_eq!(reachable(&graph, module).get(module), None, "a cycle");
    }
}
