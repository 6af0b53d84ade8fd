//! The built-in sandbox image: an OCI archive with the program of pause/pause.c.

use std::io;

use serde_json::{Value, json};
use sha2::{Digest, Sha256};

const PROGRAM: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause"));

/// The image's name. Its tag changes with the program, and no registry elsewhere can stand in for it.
pub(crate) fn name() -> String {
    format!("localhost/skiff/pause:{}", &sha256(PROGRAM)[..12])
}

/// The archive; the same bytes every time.
pub(super) fn archive() -> io::Result<Vec<u8>> {
    let layer = tar(&[("pause".to_owned(), PROGRAM)], 0o755)?;
    let config = json!({
        "architecture": architecture(),
        "os": "linux",
        "config": { "Entrypoint": ["/pause"], "User": "65535:65535" },
        "rootfs": { "type": "layers", "diff_ids": [format!("sha256:{}", sha256(&layer))] },
    })
    .to_string();
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": "application/vnd.oci.image.manifest.v1+json",
        "config": descriptor("config.v1+json", config.as_bytes()),
        "layers": [descriptor("layer.v1.tar", &layer)],
    })
    .to_string();
    let mut named = descriptor("manifest.v1+json", manifest.as_bytes());
    named["annotations"] = json!({ "io.containerd.image.name": name() });
    let index = json!({ "schemaVersion": 2, "manifests": [named] }).to_string();

    let mut files = vec![
        ("oci-layout".to_owned(), br#"{"imageLayoutVersion":"1.0.0"}"#.as_slice()),
        ("index.json".to_owned(), index.as_bytes()),
    ];
    let blobs = [layer.as_slice(), config.as_bytes(), manifest.as_bytes()];
    files.extend(blobs.map(|blob| (format!("blobs/sha256/{}", sha256(blob)), blob)));
    tar(&files, 0o644)
}

/// Go's name of the processor.
fn architecture() -> &'static str {
    match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "x86" => "386",
        "aarch64" => "arm64",
        "loongarch64" => "loong64",
        "powerpc64" if cfg!(target_endian = "little") => "ppc64le",
        other => other,
    }
}

fn sha256(bytes: &[u8]) -> String {
    format!("{:x}", Sha256::digest(bytes))
}

fn descriptor(kind: &str, blob: &[u8]) -> Value {
    json!({
        "mediaType": format!("application/vnd.oci.image.{kind}"),
        "digest": format!("sha256:{}", sha256(blob)),
        "size": blob.len(),
    })
}

fn tar(files: &[(String, &[u8])], mode: u32) -> io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for (path, bytes) in files {
        let mut header = tar::Header::new_ustar();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(bytes.len() as u64);
        header.set_mode(mode);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        builder.append_data(&mut header, path, *bytes)?;
    }
    builder.into_inner()
}

#[cfg(test)]
mod tests {
    use std::process::Command;
    use std::time::{Duration, Instant};

    use rustix::process::{Pid, Signal, kill_process};

    use super::*;

    #[test]
    fn the_program_reaps_children_and_exits_on_term_and_int() {
        for signal in [Signal::TERM, Signal::INT] {
            // The shell leaves it a child, which waits until the shell has become the program.
            let script =
                r#"(while [ "$(cat /proc/$$/comm)" = sh ]; do sleep 0.05; done) & echo $!; exec "$0""#;
            let mut command = Command::new("sh");
            command
                .args(["-c", script, concat!(env!("OUT_DIR"), "/pause")])
                .stdout(std::process::Stdio::piped());
            let mut pause = command.spawn().unwrap();
            let child =
                io::BufRead::lines(io::BufReader::new(pause.stdout.take().unwrap())).next().unwrap().unwrap();
            let deadline = Instant::now() + Duration::from_secs(60);
            while std::fs::exists(format!("/proc/{child}")).unwrap() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(20));
            }
            let reaped = !std::fs::exists(format!("/proc/{child}")).unwrap();
            kill_process(Pid::from_child(&pause), signal).unwrap();
            assert_eq!((reaped, pause.wait().unwrap().code()), (true, Some(0)));
        }
    }

    #[test]
    fn blobs_are_named_by_their_digests_and_carry_no_time() {
        let archive = archive().unwrap();
        let mut blobs = 0;
        for entry in tar::Archive::new(archive.as_slice()).entries().unwrap() {
            let (mut entry, mut bytes) = (entry.unwrap(), Vec::new());
            io::Read::read_to_end(&mut entry, &mut bytes).unwrap();
            assert_eq!(entry.header().mtime().unwrap(), 0);
            blobs += usize::from(entry.path().unwrap().ends_with(sha256(&bytes)));
        }
        assert_eq!(blobs, 3);
    }
}
