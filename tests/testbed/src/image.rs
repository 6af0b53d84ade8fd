//! OCI images made from the machine's static busybox.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use skiff_test_support::hosts::done;
use skiff_test_support::needs::{Fixture, Need};
use tar::{Builder, EntryType, Header};

/// The image that every node of a [`crate::Cluster`] has.
pub const BUSYBOX: &str = "images.test/busybox:1";
pub(crate) const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";

/// Content with its digest.
#[derive(Debug, Clone)]
pub(crate) struct Blob {
    pub(crate) digest: String,
    pub(crate) bytes: Arc<[u8]>,
}

impl Blob {
    fn new(bytes: Vec<u8>) -> Blob {
        let hex: String = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
        Blob { digest: format!("sha256:{hex}"), bytes: bytes.into() }
    }

    fn descriptor(&self, media_type: &str) -> Value {
        json!({"mediaType": media_type, "digest": self.digest, "size": self.bytes.len()})
    }
}

/// A tar archive of root's files.
struct Tar(Builder<Vec<u8>>);

impl Tar {
    fn new() -> Tar {
        Tar(Builder::new(Vec::new()))
    }

    fn header(kind: EntryType, mode: u32, size: usize) -> Header {
        let mut header = Header::new_gnu();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(size as u64);
        header
    }

    fn add(&mut self, kind: EntryType, path: &str, mode: u32, content: &[u8]) {
        self.0.append_data(&mut Tar::header(kind, mode, content.len()), path, content).expect("a tar entry");
    }

    fn file(&mut self, path: &str, content: &[u8]) {
        self.add(EntryType::Regular, path, 0o644, content);
    }

    fn finish(self) -> Vec<u8> {
        self.0.into_inner().expect("a tar archive")
    }
}

static BASE_LAYER: Fixture<Blob> = Fixture::new(|| {
    let path = &Need::Busybox.program("busybox");
    let mut tar = Tar::new();
    // Libraries keep their paths, so any user must reach a build directory in root's home.
    for (folder, mode) in [("bin", 0o755), ("etc", 0o755), ("root", 0o755), ("tmp", 0o1777), ("www", 0o755)] {
        tar.add(EntryType::Directory, folder, mode, b"");
    }
    tar.add(EntryType::Regular, "bin/busybox", 0o755, &std::fs::read(path).expect("busybox"));
    let applets = done(Command::new(path).arg("--list")).expect("busybox lists its applets");
    for applet in applets.lines().filter(|applet| *applet != "busybox") {
        let mut header = Tar::header(EntryType::Symlink, 0o777, 0);
        tar.0.append_link(&mut header, format!("bin/{applet}"), "busybox").expect("a link");
    }
    tar.file("etc/passwd", b"root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n");
    tar.file("etc/group", b"root:x:0:\nnogroup:x:65534:\n");
    tar.file("www/index.html", b"hello\n");
    Blob::new(tar.finish())
});

/// The paths of the shared libraries that a program loads; none for a static one.
fn libraries(program: &Path) -> BTreeSet<String> {
    let output = done(Command::new("ldd").arg(program)).unwrap_or_default();
    output.split_whitespace().filter(|word| word.starts_with('/')).map(str::to_owned).collect()
}

/// An image with a shell. Its command waits, and ends at once on SIGTERM; `/www/index.html` says `hello`.
#[derive(Debug, Clone)]
pub struct Image {
    name: String,
    user: String,
    entrypoint: Vec<String>,
    /// The folders of `PATH`.
    path: Vec<String>,
    layers: Vec<Blob>,
}

impl Image {
    /// Busybox under a full name: registry, repository and tag.
    pub fn busybox(name: &str) -> Image {
        Image {
            name: name.to_owned(),
            user: String::new(),
            entrypoint: Vec::new(),
            path: vec!["/bin".to_owned()],
            layers: vec![BASE_LAYER.clone()],
        }
    }

    /// Adds a layer with one file.
    pub fn file(self, path: &str, content: impl AsRef<[u8]>) -> Image {
        self.layer(path, 0o644, content.as_ref())
    }

    /// Adds a layer with one executable file.
    pub fn program(self, path: &str, content: impl AsRef<[u8]>) -> Image {
        self.layer(path, 0o755, content.as_ref())
    }

    /// Adds a layer with a program of the machine and the libraries that `ldd` names, and puts it on `PATH`.
    pub fn installed(mut self, path: &str, program: &Path) -> Image {
        let read = |file: &Path| std::fs::read(file).unwrap_or_else(|error| panic!("{file:?}: {error}"));
        let mut tar = Tar::new();
        tar.add(EntryType::Regular, path.trim_start_matches('/'), 0o755, &read(program));
        // Of a program that needs the loader alone, ldd names nothing; of the shell, it names the loader.
        for library in libraries(program).union(&libraries("/bin/sh".as_ref())) {
            tar.add(EntryType::Regular, library.trim_start_matches('/'), 0o755, &read(library.as_ref()));
        }
        self.layers.push(Blob::new(tar.finish()));
        self.path.insert(0, path.rsplit_once('/').expect("an absolute path").0.to_owned());
        self
    }

    /// Sets its entrypoint, in place of the command that waits.
    pub fn entrypoint(mut self, line: &[&str]) -> Image {
        self.entrypoint = line.iter().map(|word| (*word).to_owned()).collect();
        self
    }

    fn layer(mut self, path: &str, mode: u32, content: &[u8]) -> Image {
        let mut tar = Tar::new();
        tar.add(EntryType::Regular, path.trim_start_matches('/'), mode, content);
        self.layers.push(Blob::new(tar.finish()));
        self
    }

    /// Sets the user that it runs as.
    pub fn user(mut self, user: &str) -> Image {
        user.clone_into(&mut self.user);
        self
    }

    /// Its full name.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its manifest, and what that refers to.
    pub(crate) fn blobs(&self) -> (Blob, Vec<Blob>) {
        let architecture = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        let digests: Vec<_> = self.layers.iter().map(|layer| &layer.digest).collect();
        let mut config = json!({
            "architecture": architecture,
            "os": "linux",
            "config": {
                "User": self.user,
                "Env": [format!("PATH={}", self.path.join(":"))],
                // Images of different names have different ids.
                "Labels": {"name": self.name},
            },
            "rootfs": {"type": "layers", "diff_ids": digests},
        });
        match self.entrypoint.is_empty() {
            true => config["config"]["Cmd"] = json!(["sh", "-c", "trap 'exit 0' TERM; sleep 1000000 & wait"]),
            false => config["config"]["Entrypoint"] = json!(self.entrypoint),
        }
        let config = Blob::new(config.to_string().into());
        let layer = |layer: &Blob| layer.descriptor("application/vnd.oci.image.layer.v1.tar");
        let manifest = json!({
            "schemaVersion": 2,
            "mediaType": MANIFEST,
            "config": config.descriptor("application/vnd.oci.image.config.v1+json"),
            "layers": self.layers.iter().map(layer).collect::<Vec<_>>(),
        });
        (Blob::new(manifest.to_string().into()), [&[config], &self.layers[..]].concat())
    }

    /// The image as an OCI archive.
    pub fn archive(&self) -> Vec<u8> {
        let (manifest, blobs) = self.blobs();
        let mut descriptor = manifest.descriptor(MANIFEST);
        descriptor["annotations"] = json!({"io.containerd.image.name": self.name});
        let mut tar = Tar::new();
        tar.file("oci-layout", br#"{"imageLayoutVersion":"1.0.0"}"#);
        tar.file("index.json", json!({"schemaVersion": 2, "manifests": [descriptor]}).to_string().as_bytes());
        let mut written = BTreeSet::new();
        for blob in [&manifest].into_iter().chain(&blobs).filter(|blob| written.insert(&blob.digest)) {
            tar.file(&format!("blobs/{}", blob.digest.replace(':', "/")), &blob.bytes);
        }
        tar.finish()
    }
}
