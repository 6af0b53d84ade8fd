//! `skiff takeover --remove-k3s`.

use skiff_takeover::remains::{Installation, Remains};
use skiff_takeover::{K3s, Options};

pub(super) fn run(options: &Options, k3s: K3s, dry_run: bool) -> Result<(), String> {
    let installation = Installation::of(k3s, options)?;
    let remains = Remains::find(&installation).map_err(|error| error.to_string())?;
    remains.removed.iter().for_each(|path| println!("Remove {}", path.display()));
    remains.relinked.iter().for_each(|path| println!("Link {} to skiff", path.display()));
    remains.kept.iter().for_each(|(path, reason)| println!("Keep {}: {reason}", path.display()));
    if dry_run {
        println!("This was a dry run: nothing was changed.");
        return Ok(());
    }
    let skiff = std::env::current_exe().map_err(|error| format!("failed to locate this binary: {error}"))?;
    remains.remove(&skiff).map_err(|error| error.to_string())?;
    println!(
        "Done. Restart Skiff to have K3s's paths, such as k3s.yaml, lead to its own; pods keep running."
    );
    Ok(())
}
