use std::fs;
use std::path::Path;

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

fn render(registries: &Registries, disable_default_endpoint: bool) -> BTreeMap<String, String> {
    let mut config = Config::new(Path::new("/"));
    config.disable_default_registry_endpoint = disable_default_endpoint;
    hosts::render(registries, &config, ([127, 0, 0, 1], 1).into()).0
}

#[test]
fn mirrors_come_in_order_before_the_registry_itself() {
    let registries = parse(SAMPLE);
    assert_eq!(registries.warnings, [""; 0]);
    let files = render(&registries, false);
    assert_eq!(files.keys().collect::<Vec<_>>(), ["_default", "docker.io", "mirror.example:5000"]);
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
        SAMPLE.replace("  \"*\":", "mirrors:\n  _default:").replace("true", "yes"),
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
fn an_invalid_entry_is_named_without_secrets_and_costs_no_other() {
    for (text, expected) in [
        ("configs: {'https://index.docker.io/v1/': {}}", "v1/ must be named by a host"),
        ("mirrors: {a: {rewrite: {'(': b}}}", "must be a regular expression"),
        ("configs: {a: {auth: s3cret}}", "configs.a.auth must be a map"),
        (
            "configs: {a: {auth: {password: [s3cret]}}}",
            "configs.a.auth.password must be text; put it in quotes",
        ),
        ("configs: {a: {tls: {key_file: /k}}}", "configs.a.tls must be given a cert_file"),
        ("configs: {a: {tls: {insecure_skip_verify: maybe}}}", "must be true or false"),
        ("configs: {'me:s3cret@a': {}}", "configs.a must be named by a host"),
        ("mirrors: {'../a': {}}", "mirrors.../a must be named by a host"),
        ("mirrors: {a: {endpoint: ['https://me:s3cret@b']}}", "mirrors.a.endpoint[0] has credentials"),
        ("mirrors: {a: {endpoint: [b, 'ftp://b']}}", "mirrors.a.endpoint[1] must be an http"),
    ] {
        let registries = parse(&format!("{text}{SAMPLE}"));
        let warnings = registries.warnings.concat();
        assert!(warnings.contains(expected) && !warnings.contains("s3cret"), "{text}: {warnings}");
        assert_eq!(render(&registries, false)["docker.io"], render(&parse(SAMPLE), false)["docker.io"]);
    }
    assert_eq!(parse("mirrors: {a: {endpoint: ['ftp://b', b]}}").mirrors["a"].endpoints.len(), 1);
    for (text, expected) in [("- s3cret", "the file must be a map"), ("configs:\n  a: \"s3cret\n", "line")] {
        let error = Registries::parse(text).err().expect(text).to_string();
        assert!(error.contains(expected) && !error.contains("s3cret"), "{text}: {error}");
    }
}

#[test]
fn a_password_is_what_was_typed() {
    for password in ["0123", "no", "1e3", "0x1F", "1.10"] {
        let registries = parse(&format!("configs: {{a: {{auth: {{password: {password}}}}}}}"));
        assert_eq!(registries.auth["a"]["password"], password);
    }
}

#[tokio::test]
async fn the_first_rule_that_changes_a_name_decides_the_redirect() {
    let text = r"mirrors: {a: {endpoint: [b/root], rewrite: {'^x/([\w/]+)': 'y/$1', '^(x|z)/(?P<n>.*)': '${n}_$1'}}}";
    let (_, routes) = hosts::render(&parse(text), &Config::new(Path::new("/")), ([127, 0, 0, 1], 1).into());
    let (id, redirector) = (routes.keys().next().unwrap().clone(), Redirector::default());
    redirector.set_routes(routes);
    let cri = skiff_cri::Cri::new(Path::new("/nonexistent"), None);
    for (name, rewritten) in [("x/blobs/app", "y/blobs/app"), ("z/app", "app_z"), ("other", "other")] {
        let uri = format!("/{id}/{name}/manifests/1?ns=a").parse().unwrap();
        let location = redirector.location(&uri, &cri).await.unwrap();
        assert_eq!(location, format!("https://b/root/{rewritten}/manifests/1?ns=a"));
    }
    assert_eq!(redirector.location(&"/unknown/x/manifests/1".parse().unwrap(), &cri).await, None);
}

#[test]
fn the_embedded_registry_comes_first_for_the_listed_registries_alone() {
    let dir = tempfile::tempdir().unwrap();
    let mut config = Config::new(dir.path());
    (config.embedded_registry, config.static_pod_dir) = (true, Some(dir.path().to_owned()));
    let registries =
        parse("mirrors: {a.test: {endpoint: [b]}, 'localhost:5000': }\nconfigs: {c.test: {tls: }}");
    let (files, routes) = hosts::render(&registries, &config, ([127, 0, 0, 1], 1).into());
    let hosts: Vec<_> = files["a.test"].lines().filter(|line| line.starts_with("[host")).collect();
    assert!(
        hosts[0].contains("127.0.0.1:1/") && hosts[1].contains("https://b/v2") && routes.len() == 1,
        "{files:?}"
    );

    let manifest = dir.path().join("embedded-registry.yaml");
    write_manifest(&registries, &config).unwrap();
    let pod = yaml::parse(&fs::read_to_string(&manifest).unwrap()).unwrap().0.into_value();
    let args = pod["spec"]["containers"][0]["args"].to_string();
    assert!(args.ends_with(r#""--mirrored-registries","https://a.test"]"#), "{args}");
    write_manifest(&parse(""), &config).unwrap();
    assert!(!manifest.exists());
    fs::write(&manifest, "mine").unwrap();
    write_manifest(&registries, &config).and(write_manifest(&parse(""), &config)).unwrap();
    assert_eq!(fs::read_to_string(&manifest).unwrap(), "mine");
}

#[test]
fn files_of_removed_registries_go_and_those_of_the_user_stay() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(dir.path());
    write_hosts(&parse(SAMPLE), &config, &Redirector::default()).unwrap();
    assert!(config.hosts_dir().join("docker.io/hosts.toml").exists());
    fs::create_dir(config.hosts_dir().join("own.example")).unwrap();
    fs::write(config.hosts_dir().join("own.example/hosts.toml"), "[host]\n").unwrap();
    write_hosts(&parse(""), &config, &Redirector::default()).unwrap();
    let left: Vec<_> =
        fs::read_dir(config.hosts_dir()).unwrap().map(|entry| entry.unwrap().file_name()).collect();
    assert_eq!(left, ["own.example"]);
}
