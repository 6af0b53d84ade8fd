//! Histories as files of JSON lines.

use std::io::{BufRead, Write};

use super::{Fault, History, Line, Operation, Run};

/// Why a history cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The file itself.
    #[error("failed to read the history: {0}")]
    Io(#[from] std::io::Error),
    /// Not one of ours, or damaged.
    #[error("invalid history entry on line {line}: {source}")]
    Line {
        /// From 1.
        line: usize,
        /// What is wrong with it.
        source: serde_json::Error,
    },
}

/// Writes a history while it happens, line by line.
#[derive(Debug)]
pub struct Writer<W: Write> {
    to: W,
}

impl<W: Write> Writer<W> {
    /// Begins a file. `to` should be buffered.
    pub fn new(to: W, run: Run) -> std::io::Result<Self> {
        let mut writer = Self { to };
        writer.line(&Line::Run(run))?;
        Ok(writer)
    }

    /// Adds an operation whose outcome is known, or will never be.
    pub fn operation(&mut self, operation: Operation) -> std::io::Result<()> {
        self.line(&Line::Op(operation))
    }

    /// Adds a fault that is over.
    pub fn fault(&mut self, fault: Fault) -> std::io::Result<()> {
        self.line(&Line::Fault(fault))
    }

    /// Writes what is buffered, and gives the file back.
    pub fn finish(mut self) -> std::io::Result<W> {
        self.to.flush()?;
        Ok(self.to)
    }

    fn line(&mut self, line: &Line) -> std::io::Result<()> {
        serde_json::to_writer(&mut self.to, line)?;
        self.to.write_all(b"\n")
    }
}

/// Reads a history. A last line without an end is left out: the run was killed there.
pub fn read(mut from: impl BufRead) -> Result<History, FileError> {
    let mut history = History::default();
    let mut text = Vec::new();
    for line in 1.. {
        text.clear();
        from.read_until(b'\n', &mut text)?;
        if text.last() != Some(&b'\n') {
            break;
        }
        match serde_json::from_slice(&text).map_err(|source| FileError::Line { line, source })? {
            Line::Run(run) => history.run = run,
            Line::Op(operation) => history.operations.push(operation),
            Line::Fault(fault) => history.faults.push(fault),
        }
    }
    Ok(history)
}
