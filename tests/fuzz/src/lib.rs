//! What must hold for any input of the decoders: no panic, bounded memory, and what is accepted reads back.
//!
//! The property tests in `tests/` and the fuzzer in `libfuzzer/` (`scripts/fuzz.sh`) both call [`Target::check`].

mod oracles;
mod seeds;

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

/// All targets.
pub const TARGETS: [Target; 6] = [YAML, JSON, PROTOBUF, PATCH, SELECTOR, CEL];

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
