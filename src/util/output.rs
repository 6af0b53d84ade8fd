//! Standard output, and the formats of `--write-out`.

use std::io::{self, BufWriter, Write};

use serde::Serialize;
use serde_json::{Map, Value};
pub(crate) use skiff_console::human_bytes;
use skiff_console::table;

use super::Exit;

const BUFFER_BYTES: usize = 64 << 10;

/// Prints text.
pub(crate) fn print(text: &str) -> Result<(), Exit> {
    stream(|out| out.write_all(text.as_bytes()).map_err(write_failed))
}

/// Asks on standard error whether to go on.
pub(crate) fn confirm() -> bool {
    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok()
        && matches!(answer.trim().to_ascii_lowercase().as_str(), "y" | "yes")
}

/// Runs `write` on buffered standard output, and flushes it.
pub(super) fn stream(write: impl FnOnce(&mut dyn Write) -> Result<(), Exit>) -> Result<(), Exit> {
    let mut out = BufWriter::with_capacity(BUFFER_BYTES, io::stdout().lock());
    write(&mut out)?;
    out.flush().map_err(write_failed)
}

pub(super) fn write_failed(error: io::Error) -> Exit {
    match error.kind() {
        io::ErrorKind::BrokenPipe => Exit::BrokenPipe,
        _ => Exit::Failed(format!("failed to write output: {error}")),
    }
}

#[derive(Debug, Clone, Copy, clap::ValueEnum)]
enum Format {
    Simple,
    Json,
    Table,
    Fields,
}

#[derive(Debug, clap::Args)]
pub(crate) struct WriteOut {
    /// Output format
    #[arg(short = 'w', long, value_name = "FORMAT", default_value = "simple")]
    write_out: Format,
}

impl WriteOut {
    /// Prints a result. `simple` is its default form. `columns` are the header and field name of each column
    /// of its table; without them the table has one row per field.
    pub(crate) fn print(
        &self,
        result: &impl Serialize,
        simple: &str,
        columns: &[(&str, &str)],
    ) -> Result<(), Exit> {
        let fields = fields(result)?;
        print(&match self.write_out {
            Format::Simple => simple.to_owned(),
            Format::Json => format!("{}\n", Value::Object(fields)),
            Format::Fields => fields.iter().map(|(name, value)| format!("{name:?} : {value}\n")).collect(),
            Format::Table if columns.is_empty() => table::bordered(&["name", "value"], &rows(&fields)),
            Format::Table => {
                let header: Vec<&str> = columns.iter().map(|(header, _)| *header).collect();
                let row = columns.iter().map(|(_, name)| fields.get(*name).map(cell).unwrap_or_default());
                table::bordered(&header, &[row.collect::<Vec<_>>()])
            }
        })
    }
}

/// Every field of a result, one per line.
pub(super) fn key_values(result: &impl Serialize) -> Result<String, Exit> {
    Ok(table::key_values(&rows(&fields(result)?)))
}

fn fields(result: &impl Serialize) -> Result<Map<String, Value>, Exit> {
    let fields = serde_json::to_value(result).and_then(serde_json::from_value);
    fields.map_err(|error| Exit::Failed(format!("failed to encode the result: {error}")))
}

fn rows(fields: &Map<String, Value>) -> Vec<[String; 2]> {
    fields.iter().map(|(name, value)| [name.clone(), cell(value)]).collect()
}

fn cell(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(values) => values.iter().map(cell).collect::<Vec<_>>().join("; "),
        Value::Object(fields) => fields
            .iter()
            .map(|(name, value)| format!("{name} {}", cell(value)))
            .collect::<Vec<_>>()
            .join(", "),
        other => other.to_string(),
    }
}
