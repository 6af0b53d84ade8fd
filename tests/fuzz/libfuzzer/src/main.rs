//! Runs the target that `SKIFF_FUZZ_TARGET` names under libFuzzer. See `scripts/fuzz.sh`.

#![no_main]

use std::path::PathBuf;
use std::sync::LazyLock;

use skiff_fuzz::{TARGETS, Target};

static TARGET: LazyLock<Target> = LazyLock::new(|| {
    let name = std::env::var("SKIFF_FUZZ_TARGET").expect("SKIFF_FUZZ_TARGET is set");
    TARGETS.into_iter().find(|target| target.name == name).expect("SKIFF_FUZZ_TARGET names a target")
});

/// Writes the seeds into the corpus, before libFuzzer reads it.
fn seed() {
    let Some(corpus) = std::env::var_os("SKIFF_FUZZ_CORPUS").map(PathBuf::from) else { return };
    for (index, seed) in TARGET.seeds().iter().enumerate() {
        std::fs::write(corpus.join(format!("seed-{index}")), seed).expect("the corpus is writable");
    }
}

libfuzzer_sys::fuzz_target!(init: seed(), |input: &[u8]| {
    TARGET.check(input);
});
