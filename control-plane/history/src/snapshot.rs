//! Prints the objects of a snapshot, one at a time and without a server. Upstream: `kubectl get`.

use std::io::{BufWriter, Write};
use std::sync::Arc;

use serde_json::Value;
use skiff_apiserver::object;
use skiff_apiserver::storage::EncryptionConfig;
use skiff_backup::Repository;
use skiff_control_plane::reset::{Restore, Until, find_chain};

use crate::archive::Chain;
use crate::decode::Credentials;
use crate::error::{Error, Result};
use crate::kinds::{Key, Kinds};
use crate::reader::{Reader, Segment, Versions};
use crate::task::Task;
use crate::{Selector, redact, text};

/// An output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A table for each kind, with its printer columns.
    Table,
    /// The same with all columns.
    Wide,
    /// `KIND/NAME`, one on each line.
    Name,
    /// The object, or a `List`.
    Json,
    /// The same as YAML.
    Yaml,
}

/// What to print.
pub struct Get {
    /// Where snapshots are searched, and their keys.
    pub repository: Repository,
    /// A name, a path or a URL, as for a restore.
    pub snapshot: String,
    /// The objects.
    pub selector: Selector,
    /// The format.
    pub format: Format,
    /// Leave the values of Secrets in.
    pub show_secrets: bool,
    /// The password of the server token at the time, which unseals the cluster's keys for encryption at rest.
    pub password: Option<String>,
    /// Further keys for encryption at rest.
    pub encryption: Arc<EncryptionConfig>,
}

impl Get {
    /// Prints the objects, and returns their number. `on_progress` receives a file's name and a percentage.
    ///
    /// # Errors
    /// The snapshot or an object is missing or unreadable, or `out` fails.
    pub async fn print(
        self,
        out: impl Write + Send + 'static,
        on_progress: impl Fn(&str, u64) + Send + Sync + 'static,
    ) -> Result<usize> {
        Task::run(Box::new(on_progress), move |task| {
            let mut out = BufWriter::new(out);
            let count = self.read(task, &mut |text| out.write_all(text.as_bytes()).map_err(Error::Output))?;
            out.flush().map_err(Error::Output)?;
            Ok(count)
        })
        .await
    }

    fn read(&self, task: &Task, write: &mut dyn FnMut(&str) -> Result<()>) -> Result<usize> {
        let scratch = tempfile::tempdir().map_err(Error::Spool)?;
        let restore = Restore { path: self.snapshot.clone(), until: Until::End };
        let (repository, files) =
            task.wait(find_chain(&self.repository, scratch.path(), &restore))?.map_err(Error::Invalid)?;
        let chain = Chain::new(files).ok_or_else(|| Error::NotFound(self.snapshot.clone()))?;
        let (config, password) = (self.encryption.clone(), self.password.clone());
        let credentials = Credentials { config, password, ..Credentials::default() };
        let mut reader = Reader::new(task, &repository, credentials, scratch.path());
        let (segment, revision) = (Segment::Files(&chain), reader.last(&chain)?);
        let versions = reader.select(segment, std::slice::from_ref(&self.selector), revision)?;
        if let (Some(kind), Some(name), true) =
            (&self.selector.kind, &self.selector.name, versions.is_empty())
        {
            return Err(Error::NotFound(format!("{kind}/{name}")));
        }
        if self.format == Format::Name {
            for (key, version) in &versions {
                let found = reader.object(key, *version)?;
                let name =
                    text::qualified_name(&found.group, object::text(&found.value, "kind"), &found.name);
                write(&format!("{}\n", text::printable(&name)))?;
            }
            return Ok(versions.len());
        }
        if matches!(self.format, Format::Json | Format::Yaml) {
            return self.documents(&mut reader, &versions, write).map(|()| versions.len());
        }
        let mut keys = versions.keys().filter_map(|key| Key::parse(key));
        if keys.any(|key| key.builtin.is_none() && reader.kinds.columns(key.prefix).is_empty()) {
            reader.load_crds(segment, revision, revision)?;
        }
        write(&self.tables(&mut reader, &versions)?).map(|()| versions.len())
    }

    /// A list gets its kind last, so that kubectl rejects output that an error has cut off.
    fn documents(
        &self,
        reader: &mut Reader<'_>,
        versions: &Versions,
        write: &mut dyn FnMut(&str) -> Result<()>,
    ) -> Result<()> {
        let is_list = self.selector.name.is_none() || versions.len() != 1;
        let (start, end) = match self.format {
            _ if !is_list => ("", ""),
            Format::Json => {
                ("{\n  \"apiVersion\": \"v1\",\n  \"items\": [", "\n  ],\n  \"kind\": \"List\"\n}\n")
            }
            _ if versions.is_empty() => ("apiVersion: v1\nitems: []\n", "kind: List\n"),
            _ => ("apiVersion: v1\nitems:\n", "kind: List\n"),
        };
        write(start)?;
        for (index, (key, version)) in versions.iter().enumerate() {
            let mut value = reader.object(key, *version)?.value;
            text::drop_metadata(&mut value, &["managedFields"]);
            if !self.show_secrets {
                redact::hide_secrets(None, Some(&mut value));
            }
            write(&match (self.format, is_list) {
                (Format::Json, false) => text::json(&value),
                (Format::Json, true) => {
                    let comma = if index == 0 { "" } else { "," };
                    format!("{comma}\n{}", text::json(&value).trim_end()).replace('\n', "\n    ")
                }
                (_, false) => text::yaml(&value),
                (_, true) => text::yaml(&Value::Array(vec![value])),
            })?;
        }
        write(end)
    }

    fn tables(&self, reader: &mut Reader<'_>, versions: &Versions) -> Result<String> {
        let keys = versions.iter().filter_map(|(path, version)| Some((Key::parse(path)?, path, *version)));
        let keys: Vec<_> = keys.collect();
        let mut tables = Vec::new();
        for of_kind in keys.chunk_by(|a, b| a.0.prefix == b.0.prefix) {
            let mut rows: Vec<Vec<String>> = Vec::new();
            for (key, path, version) in of_kind {
                let value = reader.object(path, *version)?.value;
                let mut cells = cells(&reader.kinds, key, &value, self.format == Format::Wide);
                if of_kind.len() < keys.len()
                    && let Some((_, name)) = cells.iter_mut().find(|(header, _)| header == "Name")
                {
                    *name = text::qualified_name(key.group, object::text(&value, "kind"), key.name);
                }
                if self.selector.namespace.is_none() && !key.namespace.is_empty() {
                    cells.insert(0, ("Namespace".to_owned(), key.namespace.to_owned()));
                }
                if rows.is_empty() {
                    rows.push(cells.iter().map(|(header, _)| header.to_uppercase()).collect());
                }
                rows.push(cells.into_iter().map(|(_, cell)| cell).collect());
            }
            tables.push(text::table(rows));
        }
        Ok(tables.join("\n"))
    }
}

/// The header and the cell of each of an object's columns.
fn cells(kinds: &Kinds, key: &Key<'_>, value: &Value, wide: bool) -> Vec<(String, String)> {
    let now = object::now();
    let shown = |cell: Value| match cell {
        Value::String(text) => text,
        Value::Null => String::new(),
        other => other.to_string(),
    };
    if let Some(resource) = key.builtin {
        let columns = resource.columns.iter().filter(|column| wide || !column.wide);
        return columns.map(|column| (column.name.to_owned(), shown(column.cell.of(value, now)))).collect();
    }
    let mut cells = vec![("Name".to_owned(), key.name.to_owned())];
    for column in kinds.columns(key.prefix) {
        let definition = column.definition();
        if wide || definition["priority"].as_i64().unwrap_or(0) == 0 {
            cells.push((object::text(&definition, "name").to_owned(), shown(column.cell(value, now))));
        }
    }
    cells
}
