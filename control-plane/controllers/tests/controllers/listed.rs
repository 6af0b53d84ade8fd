//! The page about conformance names tests that exist.

use std::path::Path;

#[test]
fn what_is_called_done_has_a_test() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let read =
        |path: &str| std::fs::read_to_string(root.join(path)).unwrap_or_else(|e| panic!("{path}: {e}"));
    let page = read("docs/kubernetes-conformance.md");
    let rows =
        page.lines().filter(|line| line.starts_with("| ")).map(|row| row.split('|').collect::<Vec<_>>());
    for row in rows.filter(|row| row[1].trim() != "Area") {
        let [_, area, state, tests, _] = row[..] else { panic!("{row:?}") };
        let tests: Vec<&str> = tests.split('`').filter(|part| part.contains("::")).collect();
        assert!(!state.trim().starts_with("done") || !tests.is_empty(), "nothing shows{area}");
        for test in tests {
            let parts: Vec<&str> = test.split("::").collect();
            let [program, modules @ .., name] = &parts[..] else { panic!("{test}") };
            let folder = match *program {
                "api" => "control-plane/apiserver/tests/api",
                "controllers" => "control-plane/controllers/tests/controllers",
                "server" => "tests/server",
                "node" => "tests/node",
                "network" => "tests/network",
                "addons" => "tests/addons",
                other => panic!("{other} is no program of tests"),
            };
            let code = read(&format!("{folder}/{}.rs", modules.join("/")));
            assert!(code.contains(&format!("fn {name}()")), "{test} does not exist");
        }
    }
}
