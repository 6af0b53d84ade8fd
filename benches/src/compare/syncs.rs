//! How often a server has the disk write.
//!
//! The server is started below strace, which stops it for these calls alone; -D makes it our
//! own child all the same. Bytes that a file opened with O_DSYNC takes are not seen.

use std::path::Path;
use std::process::{Command, Stdio};

const CALLS: [&str; 4] = ["fsync", "fdatasync", "msync", "sync_file_range"];

/// Whether calls can be counted here.
///
/// # Errors
/// Why not.
pub(super) fn check() -> Result<(), String> {
    let tried = traced(Path::new("true"), Path::new("/dev/null")).stdin(Stdio::null()).output();
    match tried {
        Ok(output) if output.status.success() => Ok(()),
        Ok(output) => Err(format!("strace: {}", String::from_utf8_lossy(&output.stderr).trim())),
        Err(error) => Err(format!("failed to start strace: {error}")),
    }
}

/// A command that notes its calls in a file.
pub(super) fn traced(program: &Path, notes: &Path) -> Command {
    let mut command = Command::new("strace");
    command.args(["-D", "-f", "-qq", "--seccomp-bpf", "-e"]).arg(format!("trace={}", CALLS.join(",")));
    command.arg("-e").arg("signal=none").arg("-o").arg(notes).arg(program);
    command
}

/// The calls noted so far.
///
/// # Errors
/// A sentence with the file.
pub(super) fn count(notes: &Path) -> Result<u64, String> {
    let text = std::fs::read_to_string(notes).map_err(|e| format!("{}: {e}", notes.display()))?;
    Ok(text.lines().filter(|line| is_call(line)).count() as u64)
}

/// Whether a line begins a call: `123 fdatasync(7) = 0`, and not `<... fdatasync resumed>`.
fn is_call(line: &str) -> bool {
    let call = line.trim_start_matches(|c: char| c.is_ascii_digit()).trim_start();
    call.split_once('(').is_some_and(|(name, _)| CALLS.contains(&name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_was_interrupted_counts_once() {
        let notes = "12 fdatasync(7) = 0\n12    fsync(9 <unfinished ...>\n13 fdatasync(7) = 0\n\
                     12 <... fsync resumed>) = 0\n12 +++ exited with 0 +++\n";
        assert_eq!(notes.lines().filter(|line| is_call(line)).count(), 3);
    }
}
