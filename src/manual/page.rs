//! Manual pages, rendered by `clap_mangen`.

use std::io;

use clap::{Arg, Command};
use clap_mangen::Man;
use clap_mangen::roff::Roff;

use super::complete::choices;
use crate::util::parse::takes_next;

/// A manual page.
pub(super) struct Page<'a> {
    /// Such as `skiff-etcd-util-status`.
    pub(super) name: String,
    command: &'a Command,
    /// The name of the nearest page above this one.
    parent: Option<String>,
}

/// The pages of a command and of everything below it.
pub(super) fn pages(root: &Command) -> Vec<Page<'_>> {
    let mut pages = Vec::new();
    collect(root, root.get_name().to_owned(), None, &mut pages);
    pages
}

fn collect<'a>(command: &'a Command, name: String, mut parent: Option<String>, pages: &mut Vec<Page<'a>>) {
    // A command has a page if it has a usage of its own and is more than a group of subcommands.
    if command.get_overridden_usage().is_some() && !command.is_subcommand_required_set() {
        pages.push(Page { name: name.clone(), command, parent: parent.replace(name.clone()) });
    }
    for subcommand in command.get_subcommands() {
        collect(subcommand, format!("{name}-{}", subcommand.get_name()), parent.clone(), pages);
    }
}

impl Page<'_> {
    /// The roff source. `all` are the pages that it may refer to.
    pub(super) fn render(&self, all: &[Page<'_>]) -> io::Result<Vec<u8>> {
        let mut command = self.command.clone().display_name(&self.name).mut_args(inline_choices);
        if command.get_long_about().is_none() {
            let about = command.get_about().map(|about| format!("{about}.")).unwrap_or_default();
            let details = command.get_after_help().map(|text| format!("\n\n{text}")).unwrap_or_default();
            command = command.long_about(about + &details);
        }
        let man = Man::new(command.disable_help_flag(true))
            .title(self.name.to_uppercase())
            // No date, so that builds are reproducible. roff needs the quotes to keep the empty field.
            .date("\"\"")
            .source(format!("skiff {}", skiff_kubelet::VERSION))
            .manual("Skiff");
        let mut out = Vec::new();
        man.render_title(&mut out)?;
        man.render_name_section(&mut out)?;
        man.render_synopsis_section(&mut out)?;
        man.render_description_section(&mut out)?;
        man.render_options_section(&mut out)?;
        let mut see_also = Roff::new();
        see_also.control("SH", ["SEE ALSO"]);
        let related = self.related(all);
        for (index, name) in related.iter().enumerate() {
            see_also.control("BR", [*name, if index + 1 < related.len() { "(1)," } else { "(1)" }]);
        }
        see_also.to_writer(&mut out)?;
        Ok(out)
    }

    /// The page above, and those directly below.
    fn related<'a>(&'a self, all: &'a [Page<'_>]) -> Vec<&'a str> {
        let children = all.iter().filter(|page| page.parent.as_ref() == Some(&self.name));
        self.parent.iter().chain(children.map(|page| &page.name)).map(String::as_str).collect()
    }
}

/// Lists the choices of an argument in its text, as the flag tables do, instead of as bullets.
fn inline_choices(arg: Arg) -> Arg {
    let choices = choices(&arg);
    if choices.is_empty() || !takes_next(&arg) || arg.is_hide_possible_values_set() {
        return arg;
    }
    let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    arg.help(format!("{help}. One of {}.", choices.join(", "))).hide_possible_values(true)
}

#[cfg(test)]
mod tests {
    use super::super::tree::{Flags, skiff};
    use super::*;

    #[test]
    fn pages_refer_to_those_above_and_below() {
        let root = skiff(Flags::All);
        let all = pages(&root);
        let related = |name: &str| all.iter().find(|page| page.name == name).expect("a page").related(&all);
        assert_eq!(related("skiff-server"), ["skiff"]);
        assert_eq!(related("skiff-etcd"), ["skiff", "skiff-etcd-util"]);
        assert_eq!(related("skiff-etcd-util-dump-log"), ["skiff-etcd-util"]);
        assert!(related("skiff").contains(&"skiff-datastore-migrate"));
        assert!(!related("skiff").iter().any(|name| name.contains("util")));
    }

    #[test]
    fn text_is_never_taken_for_a_request() {
        let command = Command::new("x").override_usage("x").about("x").long_about(".SH y\na\\b --c");
        let all = pages(&command);
        let page = String::from_utf8(all[0].render(&all).unwrap()).unwrap();
        assert!(page.contains("\n\\&.SH y\n") && page.contains("b \\-\\-c"), "{page}");
    }
}
