//! The commands in the documentation, for tests that run them.

use std::path::Path;

/// The lines of each `sh` block of a page in `docs/`.
///
/// # Panics
/// Where the page has another number of them: no block is added without a test that runs it.
pub fn blocks<const N: usize>(page: &str) -> [Vec<String>; N] {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs").join(page);
    let text = std::fs::read_to_string(path).expect(page);
    let blocks = text.split("```sh\n").skip(1).filter_map(|block| block.split("```").next());
    let blocks: Vec<Vec<String>> = blocks.map(|block| block.lines().map(str::to_owned).collect()).collect();
    blocks.try_into().unwrap_or_else(|blocks| panic!("{page} has not {N} blocks of commands: {blocks:#?}"))
}
