//! The layer of the config file and its drop-ins. K3s: `pkg/configfilearg/parser.go`.

use std::path::{Path, PathBuf};

use crate::file;
use crate::flag::Table;
use crate::layers::{Layer, Values};
use crate::settings::UsageError;

/// The maximum number of drop-in files.
const MAX_DROP_INS: usize = 1024;
/// Their default in K3s is the empty string, which templates often write.
const EMPTY_IS_DEFAULT: [&str; 3] = ["bind-address", "data-dir", "write-kubeconfig-mode"];

/// The settings in the config file and its drop-ins.
pub(crate) fn files(
    table: &'static Table,
    path: &Path,
    required: bool,
    warnings: &mut Vec<String>,
) -> Result<Layer, UsageError> {
    let mut layer = Layer::new();
    if path.exists() {
        read(table, path, &mut layer, warnings)?;
    }
    let drop_ins = drop_ins(path)?;
    if required && drop_ins.is_empty() && !path.exists() {
        let problem = "not found".to_owned();
        return Err(UsageError::File { path: path.display().to_string(), problem });
    }
    for path in drop_ins {
        read(table, &path, &mut layer, warnings)?;
    }
    layer.retain(|name, given| !(EMPTY_IS_DEFAULT.contains(name) && given.values == [""]));
    Ok(layer)
}

/// The files `<path>.d/*.yaml`, in the order of their names.
fn drop_ins(path: &Path) -> Result<Vec<PathBuf>, UsageError> {
    let mut dir = path.as_os_str().to_owned();
    dir.push(".d");
    let dir = PathBuf::from(dir);
    let failed = |problem: String| UsageError::File { path: dir.display().to_string(), problem };
    let entries = match std::fs::read_dir(&dir) {
        Ok(entries) => entries,
        Err(e) if matches!(e.kind(), std::io::ErrorKind::NotFound | std::io::ErrorKind::NotADirectory) => {
            return Ok(Vec::new());
        }
        Err(e) => return Err(failed(format!("failed to read: {e}"))),
    };
    let mut found = Vec::new();
    for entry in entries {
        let path = entry.map_err(|e| failed(format!("failed to read: {e}")))?.path();
        if path.extension().is_some_and(|end| end == "yaml" || end == "yml") && path.is_file() {
            found.push(path);
        }
        if found.len() > MAX_DROP_INS {
            return Err(failed(format!("contains more than {MAX_DROP_INS} files")));
        }
    }
    found.sort();
    Ok(found)
}

fn read(
    table: &'static Table,
    path: &Path,
    layer: &mut Layer,
    warnings: &mut Vec<String>,
) -> Result<(), UsageError> {
    let shown = path.display().to_string();
    let failed = |problem| UsageError::File { path: shown.clone(), problem };
    let text = file::read(&shown).map_err(failed)?;
    warnings.extend(file::repeated_keys(&text, &shown));
    for (key, values) in file::lists(&text).map_err(failed)? {
        let (name, adds) = match key.strip_suffix('+') {
            Some(name) => (name, true),
            None => (key.as_str(), false),
        };
        // A file cannot name another.
        let Some(flag) = table.find(name).filter(|flag| flag.name != "config") else {
            warnings.push(format!("key {key} in {shown} is unknown and ignored"));
            continue;
        };
        let place = format!("key {key} in {shown}");
        let given =
            layer.entry(flag.name).or_insert_with(|| Values { values: Vec::new(), place: place.clone() });
        if !adds {
            given.values.clear();
        }
        given.values.extend(values.into_iter().map(|value| file::boolean(flag, value)));
        given.place = place;
    }
    Ok(())
}
