//! `registries.yaml`: what is accepted becomes valid TOML, in directories right below containerd's.

use std::path::Path;

pub(crate) fn check(input: &[u8]) -> bool {
    let Ok(files) = skiff_containerd::render_registries(&String::from_utf8_lossy(input)) else {
        return false;
    };
    for (directory, text) in &files {
        assert!(
            Path::new(directory).file_name().is_some_and(|name| name == directory.as_str()),
            "{directory:?}"
        );
        if let Err(error) = text.parse::<toml::Table>() {
            panic!("{error} in:\n{text}");
        }
    }
    !files.is_empty()
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mirrors = r#"
mirrors:
  docker.io:
    endpoint: ["https://mirror.example:5000/v2", localhost:5001, "http://[fd00::1]:80/a/b/"]
    rewrite: {"^(.*)$": "project/$1"}
  quay.io:
    endpoint: [mirror.example]
    rewrite: {"^team/(.*)": "other/${1}"}
  "*":
    endpoint:
    - https://all.example
"#;
    let configs = r#"
configs:
  "mirror.example:5000":
    auth: {username: user, password: 1234, identity_token: "a\"b"}
    tls: {ca_file: "/etc/a \\b\t.crt", cert_file: /c.crt, key_file: /c.key}
  "*":
    tls:
      insecure_skip_verify: true
"#;
    [mirrors, configs, &format!("{mirrors}{configs}"), &format!("{configs}---{mirrors}")]
        .map(Vec::from)
        .into()
}
