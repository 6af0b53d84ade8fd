//! The connection service file, `pg_service.conf` (libpq's `parseServiceInfo`).

use std::path::{Path, PathBuf};

use super::is_name;
use crate::endpoint::environment::read_text;
use crate::endpoint::{EndpointError, Environment};

/// Where Debian's libpq looks without `PGSYSCONFDIR`.
const SYSTEM_DIRECTORY: &str = "/etc/postgresql-common";

/// The parameters of a service: from `file` or the user's own, else from the system's.
pub(super) fn read(
    service: &str,
    file: Option<&str>,
    environment: &Environment,
) -> Result<Vec<(String, String)>, EndpointError> {
    let own = file.map(PathBuf::from).or_else(|| environment.home_file(".pg_service.conf"));
    let system =
        Path::new(environment.get("PGSYSCONFDIR").unwrap_or(SYSTEM_DIRECTORY)).join("pg_service.conf");
    for path in own.into_iter().chain(system.exists().then_some(system)) {
        if let Some(parameters) = section(&path, service)? {
            return Ok(parameters);
        }
    }
    Err(EndpointError::new(format!(
        "the Postgres service {service:?} (the parameter service, or PGSERVICE) was not found in any \
         service file"
    )))
}

fn section(path: &Path, service: &str) -> Result<Option<Vec<(String, String)>>, EndpointError> {
    let wrong = |problem: String| {
        EndpointError::new(format!("the Postgres service file {}: {problem}", path.display()))
    };
    let text = read_text(path).map_err(|error| wrong(error.to_string()))?;
    let header = format!("[{service}]");
    let mut lines =
        text.lines().map(str::trim).zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
    if !lines.any(|(line, _)| line.starts_with(&header)) {
        return Ok(None);
    }
    let parameter =
        |(line, number): (&str, u32)| match line.split_once('=').map(|(n, v)| (n.trim(), v.trim())) {
            Some(("service" | "servicefile", _)) => {
                Err(wrong(format!("line {number}: nested service specifications are not supported")))
            }
            Some((name, value)) if is_name(name) => Ok((name.to_owned(), value.to_owned())),
            _ => Err(wrong(format!("line {number} is not name=value"))),
        };
    lines.take_while(|(line, _)| !line.starts_with('[')).map(parameter).collect::<Result<_, _>>().map(Some)
}
