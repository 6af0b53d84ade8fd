//! The password file, `~/.pgpass` (libpq's `passwordFromFile`).

use std::path::Path;

use super::conninfo::unescape_until;
use crate::endpoint::environment::read_text;
use crate::endpoint::{PostgresHost, Secret};

/// The password of the first line `host:port:database:user:password` that matches; `*` matches anything, and
/// `localhost` a Unix socket too.
pub(crate) fn password_from_file(
    path: &Path,
    host: &PostgresHost,
    database: &str,
    user: &str,
) -> std::io::Result<Option<Secret>> {
    let port = host.port.to_string();
    let hosts = [host.host.as_str(), if host.is_socket() { "localhost" } else { host.host.as_str() }];
    let wanted: [&[&str]; 4] = [&hosts, &[port.as_str()], &[database], &[user]];
    let password = |mut line: &str| {
        for values in wanted {
            let (field, rest) = unescape_until(line, |c| c == ':');
            if !line.starts_with("*:") && !values.contains(&field.as_str()) {
                return None;
            }
            line = rest?;
        }
        Some(Secret::new(unescape_until(line, |c| c == ':').0))
    };
    Ok(read_text(path)?.lines().filter(|line| !line.starts_with('#')).find_map(password))
}
