//! Config files and command lines that no one would write on purpose.

use proptest::prelude::*;
use skiff_store::conformance::fuzz::mutated;

use crate::cli::file::{entries, flag_of, normalize, read, repeated_keys};
use crate::cli::flag::Flag;
use crate::cli::table::ETCD;
use crate::cli::{Request, Settings};
use crate::config::Config;

/// The checked-in files: each is accepted or rejected, as its name says.
fn corpus() -> Vec<(String, String)> {
    let dir = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fuzz/config");
    let mut files: Vec<(String, String)> = std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .map(|path| {
            (path.file_name().unwrap().to_str().unwrap().to_owned(), std::fs::read_to_string(path).unwrap())
        })
        .collect();
    files.sort();
    assert!(files.len() >= 4);
    files
}

#[test]
fn the_corpus_is_taken_or_refused() {
    for (name, text) in corpus() {
        assert_eq!(entries(&text).is_ok(), name.starts_with("good"), "{name}: {:?}", entries(&text));
    }
}

#[test]
fn deep_nesting_does_not_take_the_stack() {
    for text in ["[".repeat(500_000), "- ".repeat(400_000), "{a: ".repeat(200_000), "? ".repeat(400_000)] {
        assert!(entries(&text).is_err());
    }
    let stairs: String = (0..1000).map(|level| format!("{}a:\n", " ".repeat(level))).collect();
    assert!(entries(&stairs).is_err());
}

#[test]
fn a_file_without_end_is_not_read_to_its_end() {
    assert!(read("/dev/zero").unwrap_err().contains("larger than"));
}

#[test]
fn a_file_reads_the_same_however_an_editor_saved_it() {
    let clean = "token: no\ntls-san: [a, b]\nmode: 0644\n";
    let expected = [("token", "no"), ("tls-san", "a,b"), ("mode", "644")]
        .map(|(key, value)| (key.to_owned(), value.to_owned()));
    let marked = format!("\u{feff}{}", clean.replace('\n', "\r\n"));
    let variants = [
        clean.as_bytes().to_vec(),
        marked.clone().into_bytes(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        clean.replace(": ", ":\t").into_bytes(),
        clean.replace("[a, b]", "[\n  a,\n  b,\n]").into_bytes(),
    ];
    let file = tempfile::NamedTempFile::new().unwrap();
    for bytes in variants {
        std::fs::write(file.path(), &bytes).unwrap();
        assert_eq!(entries(&read(file.path().to_str().unwrap()).unwrap()).unwrap(), expected, "{bytes:?}");
    }
}

#[test]
fn yes_and_no_are_booleans_only_for_boolean_flags() {
    let value = |key, text: &str| normalize(flag_of(&ETCD, key).unwrap(), text.to_owned());
    assert_eq!(
        [value("enable-pprof", "Yes"), value("enable-pprof", "off"), value("name", "no")],
        ["true", "false", "no"]
    );
}

#[test]
fn errors_and_repeated_keys_name_their_line() {
    assert!(entries("a: 1\nb: c: d\n").unwrap_err().starts_with("invalid YAML in line 2: "));
    assert_eq!(entries("a: 1\na: 2\n").unwrap(), [("a".to_owned(), "2".to_owned())]);
    assert_eq!(
        repeated_keys("a: 1\na: 2\n", "f"),
        ["f: line 2: key \"a\" already set in map; the last value counts"]
    );
}

fn any_value() -> impl Strategy<Value = String> {
    prop_oneof![
        "[ -~]{0,20}",
        ".{0,10}",
        "(https?|unixs?)://[a-z0-9.:\\[\\]%-]{0,20}",
        "[a-z]{0,4}=http://[a-z0-9:]{0,9}(,[a-z]{0,4}=http://[a-z0-9:]{0,9}){0,3}",
        "-?[0-9]{1,20}(ns|us|ms|s|m|h)?",
        Just(String::new()),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..Default::default() })]

    #[test]
    fn strange_files_never_panic(at in any::<prop::sample::Index>(), seed: u64, other in ".{0,60}") {
        let corpus = corpus();
        let changed = mutated(at.get(&corpus).1.as_bytes(), seed);
        for text in [String::from_utf8_lossy(&changed).into_owned(), other] {
            for (key, value) in entries(&text).unwrap_or_default() {
                if let Some(flag) = flag_of(&ETCD, &key) {
                    let _ = crate::cli::value::check(flag.kind, &normalize(flag, value));
                }
            }
        }
    }

    #[test]
    fn strange_command_lines_never_panic(
        flags in prop::collection::vec((any::<prop::sample::Index>(), any_value(), 0u8..4), 0..6),
        variables in prop::collection::vec((any::<prop::sample::Index>(), any_value()), 0..4),
    ) {
        let usable: Vec<&Flag> = ETCD.flags.iter().filter(|flag| flag.name != "config-file").collect();
        let arguments = flags.iter().map(|(at, value, form)| match form {
            0 => format!("--{}={value}", at.get(&usable).name),
            1 => format!("-{}", at.get(&usable).name),
            2 => format!("--{value}"),
            _ => value.clone(),
        });
        let arguments: Vec<String> = arguments.filter(|text| !text.contains("config-file")).collect();
        let environment = variables.iter().map(|(at, value)| (ETCD.env_name(at.get(&usable).name), value.clone()));
        if let Ok(Request::Run(settings)) = Settings::parse(&ETCD, arguments, environment) {
            let _ = Config::from_settings(&settings);
        }
    }
}
