//! Reads and writes the interface files of a cgroup.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;

use crate::Error;

pub(crate) fn read(path: &Path) -> Result<String, Error> {
    fs::read_to_string(path).map_err(Error::io("read", path))
}

/// Parses `text`, which came from `path`.
pub(crate) fn parse<T: FromStr>(text: &str, path: &Path) -> Result<T, Error> {
    text.trim().parse().map_err(|_| Error::Malformed(path.to_owned()))
}

pub(crate) fn number(path: &Path) -> Result<u64, Error> {
    parse(&read(path)?, path)
}

/// Writes a value in one call, as the kernel wants it. Never creates the file.
pub(crate) fn write(path: &Path, value: &str) -> Result<(), Error> {
    fs::OpenOptions::new()
        .write(true)
        .truncate(true)
        .open(path)
        .and_then(|mut file| file.write_all(value.as_bytes()))
        .map_err(|source| Error::Write { value: value.to_owned(), path: path.to_owned(), source })
}

/// Creates a cgroup, and says whether it is new.
pub(crate) fn create(dir: &Path) -> Result<bool, Error> {
    match fs::create_dir(dir) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(error) => Err(Error::io("create", dir)(error)),
    }
}

/// The child cgroups; none if `dir` is gone.
pub(crate) fn children(dir: &Path) -> Result<Vec<PathBuf>, Error> {
    match fs::read_dir(dir) {
        Ok(entries) => Ok(entries
            .map_while(Result::ok)
            .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
            .map(|entry| entry.path())
            .collect()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(error) => Err(Error::io("list", dir)(error)),
    }
}

/// The processes directly in a cgroup, but for those of other PID namespaces, which are listed as 0.
pub(crate) fn processes(dir: &Path) -> Result<Vec<i32>, Error> {
    let listed = read(&dir.join("cgroup.procs"))?;
    Ok(listed.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0).collect())
}
