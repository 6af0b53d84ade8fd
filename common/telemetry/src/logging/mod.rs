//! Logging in the format of etcd's zap logger.
//!
//! JSON: one object per line with `level`, `ts`, `caller`, `msg` and the fields. Console: the same, separated
//! by tabs. A failing output never stops the process.

mod journal;
mod rotate;

use std::fmt::{self, Write as _};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime};

use chrono::{DateTime, SecondsFormat, Utc};
use parking_lot::Mutex;
use serde_json::{Map, Value};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::{Layer, Registry};

use self::journal::Journal;
pub use self::rotate::{Rotated, Rotation};

/// The default output: stderr.
pub const DEFAULT: &str = "default";
/// The output that writes to the systemd journal.
pub const JOURNAL: &str = "systemd/journal";
const STDERR: [&str; 2] = ["stderr", "/dev/stderr"];
const STDOUT: [&str; 2] = ["stdout", "/dev/stdout"];

/// When the write that is under way began.
static WRITING_SINCE: Mutex<Option<Instant>> = Mutex::new(None);

/// Logging settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogOptions {
    /// Least severe level.
    pub level: LevelFilter,
    /// JSON rather than the console format.
    pub json: bool,
    /// `stderr`, `stdout`, or files.
    pub outputs: Vec<String>,
    /// Log rotation, if enabled.
    pub rotation: Option<Rotation>,
}

impl LogOptions {
    /// Only warnings and errors, unless the level is debug: for tools that report their own progress.
    pub fn quiet(self) -> LogOptions {
        let level = if self.level == LevelFilter::DEBUG { self.level } else { LevelFilter::WARN };
        LogOptions { level, ..self }
    }

    /// The settings of `skiff kine`: stderr, at info or debug level.
    pub fn for_kine(json: bool, debug: bool) -> LogOptions {
        LogOptions {
            level: if debug { LevelFilter::DEBUG } else { LevelFilter::INFO },
            json,
            outputs: vec![DEFAULT.to_owned()],
            rotation: None,
        }
    }

    /// The settings of `skiff server` and `skiff agent`: console format, to stderr or a file.
    pub fn for_server(debug: bool, file: &str, also_stderr: bool) -> LogOptions {
        let outputs = match (file, also_stderr) {
            ("", _) => vec![DEFAULT.to_owned()],
            (file, false) => vec![file.to_owned()],
            (file, true) => vec![STDERR[0].to_owned(), file.to_owned()],
        };
        LogOptions { outputs, ..LogOptions::for_kine(false, debug) }
    }
}

/// Whether `output` names a file.
pub fn is_file(output: &str) -> bool {
    output != DEFAULT && output != JOURNAL && !STDERR.contains(&output) && !STDOUT.contains(&output)
}

/// Opens an output.
fn open(output: &str, rotation: Option<&Rotation>) -> Result<Box<dyn Write + Send>, String> {
    if output == JOURNAL {
        let journal = Journal::connect(Path::new(journal::SOCKET))
            .map_err(|e| format!("--log-outputs: can't find journal at {}: {e}", journal::SOCKET))?;
        return Ok(Box::new(journal));
    }
    if !is_file(output) {
        return Ok(if STDOUT.contains(&output) { Box::new(io::stdout()) } else { Box::new(io::stderr()) });
    }
    let opened: io::Result<Box<dyn Write + Send>> = match rotation {
        Some(rotation) => Rotated::open(Path::new(output), rotation.clone())
            .map(|file| Box::new(file) as Box<dyn Write + Send>),
        None => OpenOptions::new()
            .create(true)
            .append(true)
            .open(output)
            .map(|file| Box::new(file) as Box<dyn Write + Send>),
    };
    opened.map_err(|e| format!("--log-outputs: failed to open {output}: {e}"))
}

/// Starts logging.
///
/// # Errors
/// The message names the output that cannot be opened.
pub fn start(options: &LogOptions) -> Result<(), String> {
    let mut outputs: Vec<Box<dyn Write + Send>> = Vec::new();
    for output in &options.outputs {
        outputs.push(open(output, options.rotation.as_ref())?);
    }
    // Dependencies log every frame and every vote at info and debug level.
    let libraries = options.level.min(LevelFilter::WARN);
    // The node reports fatal errors itself; openraft's other errors are requests that arrived during shutdown.
    let openraft = if options.level >= LevelFilter::DEBUG { LevelFilter::INFO } else { LevelFilter::OFF };
    let filter = Targets::new()
        .with_default(libraries)
        // A prefix: it covers every `skiff_*` crate.
        .with_target("skiff", options.level)
        .with_target("openraft", openraft);
    let lines = Lines { json: options.json, outputs: Mutex::new(outputs), writing_since: &WRITING_SINCE };
    tracing::subscriber::set_global_default(Registry::default().with(lines.with_filter(filter)))
        .map_err(|e| e.to_string())
}

/// How long the write that is under way has taken, as to a pipe that nobody reads; zero if there is none.
pub fn blocked_for() -> Duration {
    WRITING_SINCE.lock().map_or(Duration::ZERO, |since| since.elapsed())
}

/// Writes events as lines.
struct Lines {
    json: bool,
    outputs: Mutex<Vec<Box<dyn Write + Send>>>,
    writing_since: &'static Mutex<Option<Instant>>,
}

impl<S: Subscriber> Layer<S> for Lines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let mut fields = Fields::default();
        event.record(&mut fields);
        let line = render(self.json, SystemTime::now(), event, fields);
        let mut outputs = self.outputs.lock();
        *self.writing_since.lock() = Some(Instant::now());
        for output in outputs.iter_mut() {
            // A full disk or a closed pipe must not end the process.
            let _ = output.write_all(line.as_bytes()).and_then(|()| output.flush());
        }
        *self.writing_since.lock() = None;
    }
}

fn render(json: bool, now: SystemTime, event: &Event<'_>, fields: Fields) -> String {
    let meta = event.metadata();
    let level = match *meta.level() {
        Level::ERROR => "error",
        Level::WARN => "warn",
        Level::INFO => "info",
        _ => "debug",
    };
    let ts = DateTime::<Utc>::from(now).to_rfc3339_opts(SecondsFormat::Micros, true);
    let caller = format!("{}:{}", short(meta.file().unwrap_or("?")), meta.line().unwrap_or(0));
    if json {
        let mut line = Map::new();
        for (key, value) in [("level", level), ("ts", &ts), ("caller", &caller), ("msg", &fields.message)] {
            line.insert(key.to_owned(), Value::from(value));
        }
        line.extend(fields.rest);
        return format!("{}\n", Value::Object(line));
    }
    let mut line = format!("{ts}\t{}\t{caller}\t{}", level.to_ascii_uppercase(), fields.message);
    if !fields.rest.is_empty() {
        let _ = write!(line, "\t{}", Value::Object(fields.rest));
    }
    line.push('\n');
    line
}

/// The last two parts of a path: `raft/node.rs`.
fn short(path: &str) -> &str {
    path.rmatch_indices('/').nth(1).map_or(path, |(at, _)| &path[at + 1..])
}

#[derive(Default)]
struct Fields {
    message: String,
    rest: Map<String, Value>,
}

impl Fields {
    fn put(&mut self, field: &Field, value: Value) {
        match (field.name(), value) {
            ("message", Value::String(text)) => self.message = text,
            ("message", other) => self.message = other.to_string(),
            (name, value) => {
                self.rest.insert(name.replace('_', "-"), value);
            }
        }
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.put(field, Value::String(format!("{value:?}")));
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        self.put(field, Value::from(value));
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.put(field, Value::from(value));
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.put(field, Value::from(value));
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.put(field, Value::from(value));
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.put(field, Value::from(value));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[derive(Clone, Default)]
    struct Shared(Arc<Mutex<Vec<u8>>>);

    impl Write for Shared {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    fn logged(json: bool) -> String {
        let shared = Shared::default();
        static UNREAD: Mutex<Option<Instant>> = Mutex::new(None);
        let lines =
            Lines { json, outputs: Mutex::new(vec![Box::new(shared.clone())]), writing_since: &UNREAD };
        tracing::subscriber::with_default(Registry::default().with(lines), || {
            tracing::warn!(member_id = "8e9e05c52164694d", count = 3, "lost \"{}\"", "peer");
        });
        String::from_utf8(shared.0.lock().clone()).unwrap()
    }

    #[test]
    fn json_lines_have_the_keys_of_etcd() {
        let text = logged(true);
        let line: Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["level"], "warn");
        assert_eq!(line["msg"], "lost \"peer\"");
        assert_eq!(line["member-id"], "8e9e05c52164694d");
        assert_eq!(line["count"], 3);
        assert!(line["caller"].as_str().unwrap().starts_with("logging/mod.rs:"), "{line}");
        assert!(line["ts"].as_str().unwrap().ends_with('Z'));
        assert_eq!(text.matches('\n').count(), 1);
    }

    #[test]
    fn a_write_that_hangs_shows_until_it_ends() {
        let shared = Shared::default();
        let lines = Lines {
            json: false,
            outputs: Mutex::new(vec![Box::new(shared.clone())]),
            writing_since: &WRITING_SINCE,
        };
        let held = shared.0.lock();
        let writer = std::thread::spawn(move || {
            tracing::subscriber::with_default(Registry::default().with(lines), || tracing::warn!("held up"));
        });
        while blocked_for().is_zero() {
            std::thread::sleep(Duration::from_millis(1));
        }
        drop(held);
        writer.join().unwrap();
        assert_eq!(blocked_for(), Duration::ZERO);
    }

    #[test]
    fn console_lines_are_tab_separated() {
        let text = logged(false);
        assert!(text.contains("\tWARN\tlogging/mod.rs:"), "{text}");
        assert!(text.trim_end().ends_with(r#"{"member-id":"8e9e05c52164694d","count":3}"#), "{text}");
    }
}
