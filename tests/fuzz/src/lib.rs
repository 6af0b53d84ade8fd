//! What must hold for any input of the decoders: no panic, bounded memory, and what is accepted reads back.
//!
//! The property tests in `tests/` and the fuzzer in `libfuzzer/` (`scripts/fuzz.sh`) both call [`Target::check`].

// The private parsers of crates that take long to compile are compiled here from their sources. They look for
// `skiff_kube::jiff` and `crate::Error`.
extern crate jiff;
extern crate self as skiff_kube;
use wal::Error;

mod bbolt;
mod logs;
mod oracles;
mod registries;
mod seeds;
mod spdy;
mod tunnel;
mod wal;

use std::fs::File;
use std::os::unix::fs::FileExt;

/// The most memory that one input may take, whatever it is.
pub const MEMORY: u64 = 400 << 20;

/// Code that reads outside input.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Its name for `scripts/fuzz.sh`.
    pub name: &'static str,
    oracle: fn(&[u8]) -> bool,
    seeds: fn() -> Vec<Vec<u8>>,
}

/// YAML bodies and files.
pub const YAML: Target = Target { name: "yaml", oracle: oracles::yaml, seeds: seeds::yaml };
/// JSON bodies.
pub const JSON: Target = Target { name: "json", oracle: oracles::json, seeds: seeds::json };
/// Protobuf bodies.
pub const PROTOBUF: Target = Target { name: "protobuf", oracle: oracles::protobuf, seeds: seeds::protobuf };
/// All four patch types. The input is `{"object": ..., "patches": [...]}`, with a `schema` for a custom resource.
pub const PATCH: Target = Target { name: "patch", oracle: oracles::patch, seeds: seeds::patch };
/// Label selectors and field selectors.
pub const SELECTOR: Target = Target { name: "selector", oracle: oracles::selector, seeds: seeds::selector };
/// CEL expressions.
pub const CEL: Target = Target { name: "cel", oracle: oracles::cel, seeds: seeds::cel };
/// One direction of a SPDY connection.
pub const SPDY: Target = Target { name: "spdy", oracle: spdy::check, seeds: spdy::seeds };
/// What the peer of a tunnel sends: frames, each after a byte with its length.
pub const TUNNEL: Target = Target { name: "tunnel", oracle: tunnel::check, seeds: tunnel::seeds };
/// A container's log file.
pub const LOGS: Target = Target { name: "logs", oracle: logs::check, seeds: logs::seeds };
/// A bbolt file, read as such and as a snapshot of etcd.
pub const BBOLT: Target = Target { name: "bbolt", oracle: bbolt::check, seeds: bbolt::seeds };
/// A segment of etcd's WAL; also Raft entries for one, each after a byte with its length.
pub const WAL: Target = Target { name: "wal", oracle: wal::check, seeds: wal::seeds };
/// `registries.yaml`.
pub const REGISTRIES: Target =
    Target { name: "registries", oracle: registries::check, seeds: registries::seeds };

/// All targets.
pub const TARGETS: [Target; 12] =
    [YAML, JSON, PROTOBUF, PATCH, SELECTOR, CEL, SPDY, TUNNEL, LOGS, BBOLT, WAL, REGISTRIES];

impl Target {
    /// Feeds it one input, and returns whether that was accepted.
    ///
    /// # Panics
    /// A property does not hold.
    pub fn check(&self, input: &[u8]) -> bool {
        let mut accepted = false;
        let peak = allocation_counter::measure(|| accepted = (self.oracle)(input)).bytes_max;
        assert!(peak <= MEMORY, "{} bytes of input took {} MiB", input.len(), peak >> 20);
        accepted
    }

    /// Inputs to begin with, from the cases of the other tests.
    pub fn seeds(&self) -> Vec<Vec<u8>> {
        (self.seeds)()
    }
}

/// A temporary file with this content.
fn file_with(content: &[u8]) -> File {
    let file = tempfile::tempfile().expect("a temporary file");
    file.write_all_at(content, 0).expect("room for the input");
    file
}

/// Joins short messages, each after a byte with its length.
fn join(messages: &[Vec<u8>]) -> Vec<u8> {
    let length = |message: &[u8]| u8::try_from(message.len()).expect("a short message");
    messages.iter().flat_map(|message| [&[length(message)], &message[..]].concat()).collect()
}

/// The reverse of [`join`], for any input.
fn split(mut input: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let length = usize::from(*input.split_off_first()?).min(input.len());
        input.split_off(..length)
    })
}
