use std::fs;

use super::hosts::render;
use super::*;
use crate::Config;

const SAMPLE: &str = r#"
mirrors:
  docker.io:
    endpoint:
      - https://mirror.example:5000
      - localhost:5001
  "*":
    endpoint:
      - https://harbor.example
    rewrite:
      "^(.*)$": "cache/$1"
configs:
  docker.io:
    auth:
      username: me
      password: 123456
  mirror.example:5000:
    tls:
      ca_file: /etc/ca.pem
      cert_file: /etc/cert.pem
      key_file: /etc/key.pem
      insecure_skip_verify: true
"#;

fn parse(text: &str) -> Registries {
    Registries::parse(text).unwrap_or_else(|error| panic!("{error}: {text}"))
}

#[test]
fn mirrors_come_in_order_before_the_registry_itself() {
    let registries = parse(SAMPLE);
    assert_eq!(registries.warnings, [""; 0]);
    let files = render(&registries, false);
    assert_eq!(files.keys().copied().collect::<Vec<_>>(), ["_default", "docker.io", "mirror.example:5000"]);
    let expected = r#"# Written by skiff from registries.yaml.

[host."https://mirror.example:5000/v2"]
capabilities = ["pull", "resolve"]
ca = "/etc/ca.pem"
client = [["/etc/cert.pem", "/etc/key.pem"]]
skip_verify = true

[host."http://localhost:5001/v2"]
capabilities = ["pull", "resolve"]
"#;
    assert_eq!(files["docker.io"], expected);
    let wildcard = "[host.\"https://harbor.example/v2/cache\"]\ncapabilities = [\"pull\", \"resolve\"]\noverride_path = true\n";
    assert!(files["_default"].ends_with(wildcard), "{}", files["_default"]);
    let own = &files["mirror.example:5000"];
    assert!(own.contains("yaml.\nca = \"/etc/ca.pem\"") && own.ends_with(wildcard), "{own}");

    let (host, auth) = registries.credentials().next().unwrap();
    assert_eq!((host.as_str(), auth["password"].as_str()), ("registry-1.docker.io", "123456"));
}

#[test]
fn without_the_default_endpoint_the_last_mirror_is_the_server() {
    let registries = parse(SAMPLE);
    let text = &render(&registries, true)["docker.io"];
    assert!(text.contains("server = \"http://localhost:5001/v2\"\n"), "{text}");
    assert_eq!(text.matches("[host.").count(), 1, "{text}");
    let no_mirror = parse("mirrors:\n  quay.io:\n");
    assert!(!render(&no_mirror, true)["quay.io"].contains("server"));
}

#[test]
fn the_file_reads_the_same_however_it_was_typed() {
    for variant in [
        format!("\u{feff}{}", SAMPLE.replace('\n', "\r\n")),
        format!("---\n# comment{SAMPLE}---\n"),
        SAMPLE.replace("configs:", "---\nconfigs:"),
        SAMPLE.replace('\n', "  \n"),
        SAMPLE.replace("mirrors", "Mirrors").replace("docker.io", "Docker.IO").replace("ca_file", "caFile"),
        SAMPLE.replace("endpoint:\n      - https://harbor.example", "endpoints: HTTPS://Harbor.example/"),
        SAMPLE.replace("  mirror.example:5000:", "  https://mirror.example:5000/:"),
        SAMPLE.replace("true", "\"True\"").replace("123456", "'123456'"),
    ] {
        assert!(parse(&variant) == parse(SAMPLE), "{variant}");
    }
    assert!(parse("") == Registries::default() && parse("# nothing\nmirrors:\n") == Registries::default());
}

#[test]
fn what_is_ignored_is_named_without_its_value() {
    let text = "mirror: {}\nmirrors:\n  a.example:\n    rewrite: {'^x/(.*)': 'y/$1'}\n\
                configs:\n  '*':\n    auth: {password: s3cret}\n  a.example:\n    auth: {pasword: s3cret, password:s3cret}\n";
    let warnings = parse(text).warnings;
    let named: Vec<&str> = warnings.iter().filter_map(|warning| warning.split(' ').next()).collect();
    let auth = ["configs.a.example.auth.pasword", "configs.a.example.auth.password"];
    assert_eq!(named, ["mirror", "mirrors.a.example.rewrite", "configs.*.auth", auth[0], auth[1]]);
    assert!(!warnings.concat().contains("s3cret"), "{warnings:?}");
}

#[test]
fn errors_name_the_field_and_no_secret() {
    for (text, expected) in [
        ("- s3cret", "the file must be a map"),
        ("configs: {a: {auth: s3cret}}", "configs.a.auth must be a map"),
        ("configs: {a: {auth: {password: 0123}}}", "configs.a.auth.password must be text; put it in quotes"),
        ("configs: {a: {tls: {key_file: /k}}}", "configs.a.tls must be given a cert_file"),
        ("configs: {a: {tls: {insecure_skip_verify: maybe}}}", "must be true or false"),
        ("configs: {'me:s3cret@a': {}}", "configs.a must be named by a host"),
        ("mirrors: {'../a': {}}", "mirrors.../a must be named by a host"),
        ("mirrors: {a: {endpoint: ['https://me:s3cret@b']}}", "mirrors.a.endpoint[0] must be an http"),
        ("mirrors: {a: {endpoint: [b, 'ftp://b']}}", "mirrors.a.endpoint[1] must be an http"),
        ("configs:\n  a:\n    auth:\n      password: \"s3cret\n", "line"),
    ] {
        let error = Registries::parse(text).err().expect(text).to_string();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
    }
}

#[test]
fn files_of_removed_registries_go_and_those_of_the_user_stay() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(dir.path());
    write_hosts(&parse(SAMPLE), &config).unwrap();
    assert!(config.hosts_dir().join("docker.io/hosts.toml").exists());
    fs::create_dir(config.hosts_dir().join("own.example")).unwrap();
    fs::write(config.hosts_dir().join("own.example/hosts.toml"), "[host]\n").unwrap();
    write_hosts(&parse(""), &config).unwrap();
    let left: Vec<_> =
        fs::read_dir(config.hosts_dir()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["own.example"]);
}
