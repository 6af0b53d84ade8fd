//! Runs models: small programs of a few threads, each many times, every time in another order of their steps.

use skiff_test_support::settings::{number, scaled};

/// Changes of threads in the middle of something that a run of the second sort has.
const CHANGES: usize = 3;

/// Runs those whose names hold one of the words on the command line; all where there are none.
///
/// # Panics
/// When a model does, or its threads wait for each other; how to repeat that order is printed before.
pub(crate) fn run(models: &'static [(&'static str, fn())]) {
    let runs: usize = number("SKIFF_SHUTTLE_RUNS", scaled(400, 2_000));
    let words: Vec<String> = std::env::args().skip(1).filter(|word| !word.starts_with('-')).collect();
    for &(name, model) in models {
        if !words.is_empty() && !words.iter().any(|word| name.contains(word.as_str())) {
            continue;
        }
        // Any order, and then orders of few changes, which find what needs long steps of one thread.
        shuttle::check_random(model, runs / 2);
        shuttle::check_pct(model, runs - runs / 2, CHANGES);
        println!("model {name}: {runs} orders, ok");
    }
}
