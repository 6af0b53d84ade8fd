//! Recognizes a teardown of the user's own in `local-path-config`. No script is run here, and that one may be meant
//! to archive or keep the data.

use skiff_kube::core::ConfigMap;

use crate::config::{self, KEY};

/// Whether upstream's helper pod would do anything but delete the directory.
pub(crate) fn is_custom(config_map: &ConfigMap) -> bool {
    let text = |key: &str| config_map.data.as_ref()?.get(key);
    text("teardown").is_some_and(|script| !only_deletes(script))
        || text(KEY).is_some_and(|json| has_command(json))
}

fn has_command(json: &str) -> bool {
    let fields = config::parse(json).unwrap_or_default();
    fields.as_object().into_iter().flatten().any(|(key, value)| {
        key.eq_ignore_ascii_case("teardownCommand")
            && value.as_str().is_some_and(|command| !command.is_empty())
    })
}

/// Whether a script is upstream's, but for comments, quoting and shell options.
fn only_deletes(script: &str) -> bool {
    let is_options = |line: &str| line.starts_with("set -") && !line.contains([';', '&', '|']);
    let lines = script.lines().map(str::trim);
    let commands = lines.filter(|line| !line.is_empty() && !line.starts_with('#') && !is_options(line));
    let commands: Vec<String> = commands.map(|line| line.replace(['"', '{', '}'], "")).collect();
    commands.split_last().is_some_and(|(last, before)| {
        matches!(last.as_str(), "rm -rf $VOL_DIR" | "rm -rf $absolutePath")
            && before.iter().flat_map(|line| line.split_whitespace()).all(is_of_getopts_loop)
    })
}

/// The script of older releases first reads the path from its arguments.
fn is_of_getopts_loop(word: &str) -> bool {
    word.ends_with("=$OPTARG")
        || ["while", "do", "done", "case", "in", "esac", ";;"].contains(&word)
        || ["getopts", "m:s:p:", "opt", "$opt", "m)", "s)", "p)"].contains(&word)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_teardown_that_just_deletes_is_not_custom() {
        let older = "while getopts \"m:s:p:\" opt\ndo\ncase $opt in\np)\nabsolutePath=$OPTARG\n;;\nesac\ndone\n\
                     rm -rf ${absolutePath}";
        let archiving = older.replace("done", "done\ncp -a $absolutePath /old");
        for (key, text, expected) in [
            ("teardown", older, false),
            ("teardown", archiving.as_str(), true),
            ("teardown", "#!/bin/sh\nset -eu\nrm -rf \"${VOL_DIR}\"", false),
            ("teardown", "\r\n  rm -rf \"$VOL_DIR\"\r\n", false),
            ("teardown", "#!/bin/sh\n# rm -rf $VOL_DIR", true),
            ("teardown", "set -e; cp -a $VOL_DIR /old\nrm -rf $VOL_DIR", true),
            ("setup", "mkdir $VOL_DIR", false),
            (KEY, r#"{"TeardownCommand": "/archive"}}"#, true),
            (KEY, r#"{"teardownCommand": ""}"#, false),
        ] {
            let data = Some([(key.to_owned(), text.to_owned())].into());
            assert_eq!(is_custom(&ConfigMap { data, ..ConfigMap::default() }), expected, "{text}");
        }
    }
}
