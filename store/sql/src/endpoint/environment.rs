//! The environment variables that complete an endpoint, and the files that they lead to.

use std::collections::HashMap;
use std::io::Read;
use std::path::{Path, PathBuf};

/// The largest password file or service file.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// Environment variables: libpq's `PG*`, and `HOME`. The default has none.
#[derive(Clone, Default)]
pub struct Environment(HashMap<String, String>);

impl Environment {
    /// Those of this process. Without `HOME`, as under systemd, the user's entry in `passwd` gives it.
    #[must_use]
    pub fn of_process() -> Self {
        let all = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let home = std::env::home_dir().and_then(|home| home.into_os_string().into_string().ok());
        all.filter(|(name, _)| name.starts_with("PG"))
            .chain(home.map(|home| ("HOME".to_owned(), home)))
            .collect()
    }

    /// The value of a variable, unless it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// A file below the home directory, if it exists.
    pub(super) fn home_file(&self, name: &str) -> Option<PathBuf> {
        self.get("HOME").map(|home| Path::new(home).join(name)).filter(|path| path.exists())
    }
}

impl<N: Into<String>, V: Into<String>> FromIterator<(N, V)> for Environment {
    fn from_iter<I: IntoIterator<Item = (N, V)>>(variables: I) -> Self {
        Self(variables.into_iter().map(|(name, value)| (name.into(), value.into())).collect())
    }
}

/// Reads a small text file, without its byte order mark.
pub(super) fn read_text(path: &Path) -> std::io::Result<String> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(std::io::Error::other(format!("the file is larger than {MAX_FILE_BYTES} bytes")));
    }
    Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
}
