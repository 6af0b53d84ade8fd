//! Removes secrets from this process's command line, which every user of the host can read in the process list.
//!
//! K3s: `pkg/proctitle`, which removes all arguments.

use std::fs::{self, OpenOptions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The flags whose values are secret, by the ends of their names.
const SECRET_SUFFIXES: [&str; 5] = ["token", "password", "secret-key", "access-key", "vpn-auth"];
/// Those among them that are not.
const PUBLIC: [&str; 2] = ["initial-cluster-token", "auth-token"];
/// The position of `arg_start` in `/proc/PID/stat`, among the fields after the program's name.
const ARG_START: usize = 45;

/// Overwrites the secrets with asterisks. `std::env::args` has those from then on.
///
/// # Errors
/// The arguments cannot be found or written through `/proc/self`.
pub fn hide_secrets() -> io::Result<()> {
    let mut line = Vec::new();
    for argument in std::env::args_os() {
        line.extend(argument.as_encoded_bytes());
        line.push(0);
    }
    let masked = masked(&line);
    if masked == line {
        return Ok(());
    }
    let stat = fs::read_to_string("/proc/self/stat")?;
    let start =
        stat.rsplit(')').next().and_then(|fields| fields.split_whitespace().nth(ARG_START)?.parse().ok());
    let start: u64 = start.ok_or_else(|| io::Error::other("/proc/self/stat has no arg_start"))?;
    let memory = OpenOptions::new().read(true).write(true).open("/proc/self/mem")?;
    // Under a loader or an emulator, the kernel's arguments begin with that program's.
    let mut shown = fs::read("/proc/self/cmdline")?;
    memory.read_exact_at(&mut shown, start)?;
    let program = line.iter().position(|byte| *byte == 0).unwrap_or_default();
    match shown.strip_suffix(&line[program..]) {
        Some(before) => memory.write_all_at(&masked[program..], start + before.len() as u64),
        None => Err(io::Error::other("the arguments are not at arg_start")),
    }
}

/// Arguments that each end with NUL, with their secrets masked.
fn masked(line: &[u8]) -> Vec<u8> {
    let (mut line, mut is_value) = (line.to_vec(), false);
    for argument in line.split_mut(|byte| *byte == 0).skip(1) {
        // One character for each byte, so that offsets agree.
        let text: String =
            argument.iter().map(|&byte| if byte.is_ascii() { char::from(byte) } else { '?' }).collect();
        let secret = match text.split_once('=') {
            _ if is_value => 0..text.len(),
            Some((flag, _)) if is_secret_flag(flag) => flag.len() + 1..text.len(),
            _ => credentials(&text),
        };
        argument[secret].fill(b'*');
        is_value = !is_value && !text.contains('=') && is_secret_flag(&text);
    }
    line
}

fn is_secret_flag(word: &str) -> bool {
    let name = word.trim_start_matches('-');
    // etcdctl's `--user` is NAME:PASSWORD.
    let is_secret =
        ["t", "user"].contains(&name) || SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    word.starts_with('-') && is_secret && !PUBLIC.contains(&name)
}

/// The credentials in a URL or a connection string. A password may contain any character, so this errs on the long
/// side.
fn credentials(text: &str) -> Range<usize> {
    let user = text.find("://").zip(text.rfind('@')).map(|(scheme, at)| scheme + 3..at);
    let user = user.filter(|user| user.start < user.end);
    let parameter = text.to_ascii_lowercase().find("password=").map(|at| at + "password=".len());
    match (user, parameter) {
        (Some(user), Some(parameter)) => user.start.min(parameter)..text.len(),
        (None, Some(parameter)) => parameter..text.len(),
        (user, None) => user.unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_are_masked_and_all_else_stays() {
        let shown = |line: &str| {
            let masked = masked(format!("skiff {line}").replace(' ', "\0").as_bytes());
            String::from_utf8(masked).unwrap().replace('\0', " ").replacen("skiff ", "", 1)
        };
        for (line, expected) in [
            (
                "server --token a=b -t -t --agent-token=ä --debug",
                "server --token *** -t ** --agent-token=** --debug",
            ),
            ("--etcd-s3-secret-key ab -s3-access-key=c", "--etcd-s3-secret-key ** -s3-access-key=*"),
            ("--endpoint=mysql://u:p@/@tcp(db)/k", "--endpoint=mysql://*****@tcp(db)/k"),
            ("--from postgres://db/k?Password=a&b", "--from postgres://db/k?Password=***"),
        ] {
            assert_eq!(shown(line), expected);
        }
        let public = "token list --token-file /a/token -s https://a --initial-cluster-token x --a=token b a@b://c --token";
        assert_eq!(shown(public), public);
    }
}
