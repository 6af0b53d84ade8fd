//! Certificates and CRLs made by the `openssl` program.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

/// The extension of a CA, which `openssl req -x509` adds by default.
pub const CA: &str = "basicConstraints=critical,CA:TRUE";

/// A directory of `NAME.pem` and `NAME.key`.
pub struct Openssl(tempfile::TempDir);

impl Default for Openssl {
    fn default() -> Self {
        Self::new()
    }
}

impl Openssl {
    /// Creates an empty temporary directory.
    pub fn new() -> Self {
        Self(tempfile::tempdir().expect("a directory"))
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        self.0.path()
    }

    /// The path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    fn output(&self, line: &str) -> Output {
        let mut command = Command::new(crate::needs::Need::OpenSsl.program("openssl"));
        command.current_dir(self.dir()).args(line.split_whitespace()).output().expect("openssl is installed")
    }

    /// Runs `openssl` with the words of `line`, and returns what it prints.
    pub fn run(&self, line: &str) -> String {
        let output = self.output(line);
        assert!(output.status.success(), "openssl {line}: {}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Makes a certificate for two days: self-signed without `issuer`, of version 1 without `extensions`.
    /// An existing `NAME.key` is used.
    pub fn issue(&self, name: &str, common_name: &str, issuer: Option<&str>, extensions: &[&str]) {
        if !self.file(&format!("{name}.key")).exists() {
            self.run(&format!("genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out {name}.key"));
        }
        let mut line = format!(
            "req -new -x509 -config /dev/null -days 2 -subj /CN={common_name} -key {name}.key -out {name}.pem"
        );
        line.extend(issuer.map(|issuer| format!(" -CA {issuer}.pem -CAkey {issuer}.key")));
        line.extend(extensions.iter().map(|extension| format!(" -addext {extension}")));
        // Since OpenSSL 3.2 version 1 has to be asked for.
        if !extensions.is_empty() || !self.output(&format!("{line} -x509v1")).status.success() {
            self.run(&line);
        }
        if extensions.is_empty() {
            assert!(self.run(&format!("x509 -noout -text -in {name}.pem")).contains("Version: 1"));
        }
    }

    /// Makes a CRL of `issuer`, valid for a day, that lists `revoked`.
    pub fn crl(&self, file: &str, issuer: &str, revoked: &[&str]) -> PathBuf {
        std::fs::write(self.file("index"), "").expect("a file");
        let config = "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\n";
        std::fs::write(self.file("ca.cnf"), config).expect("a file");
        let ca = format!("ca -config ca.cnf -cert {issuer}.pem -keyfile {issuer}.key");
        for name in revoked {
            self.run(&format!("{ca} -revoke {name}.pem"));
        }
        self.run(&format!("{ca} -gencrl -crldays 1 -out {file}"));
        self.file(file)
    }
}
