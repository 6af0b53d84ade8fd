//! The settings as a command line that every reader of Nodes may see. K3s: `pkg/nodeconfig`.

use crate::cli::Settings;
use crate::cli::flag::Kind;

const OMITTED: &str = "********";
/// The prefixes of the flags whose text is shown. Any other text may hold a secret.
const PUBLIC: &str = "advertise-address bind-address cluster-cidr cluster-dns cluster-domain control-plane-vip data-dir \
    default- disable flannel- node- pause-image resolv-conf service- snapshotter tls-san write-kubeconfig";

/// The command, and then the name and value of each flag that any layer sets.
pub(super) fn command_line(settings: &Settings) -> Vec<String> {
    let table = settings.table();
    let mut words: Vec<String> = table.command.split(' ').skip(1).map(str::to_owned).collect();
    for flag in table.flags.iter().filter(|flag| settings.origin(flag.name).is_some()) {
        let is_public = !matches!(flag.kind, Kind::Text | Kind::List | Kind::Strings)
            || PUBLIC.split_whitespace().any(|prefix| flag.name.starts_with(prefix));
        for value in settings.strings(flag.name) {
            words.extend([format!("--{}", flag.name), if is_public { value } else { OMITTED.to_owned() }]);
        }
    }
    words
}
