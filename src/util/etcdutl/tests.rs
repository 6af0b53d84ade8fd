use super::*;

fn parse_line(line: &str) -> Result<Tool, Exit> {
    parse(command(), &line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
}

fn usage_error(line: &str) -> String {
    match parse_line(line) {
        Err(Exit::Usage(text)) => text,
        other => panic!("{line}: {other:?}"),
    }
}

#[test]
fn the_nearest_name_is_suggested() {
    assert!(usage_error("statsu x").contains("did you mean \"status\"?"));
    assert!(usage_error("snapshot restor x").contains("did you mean \"snapshot restore\"?"));
    assert!(usage_error("dump logs").contains("did you mean \"dump log\"?"));
    assert!(usage_error("status --data-dri x").contains("did you mean --data-dir?"));
    assert!(usage_error("frobnicate").ends_with("\"frobnicate\""));
}

#[test]
fn values_are_checked() {
    assert!(usage_error("hashkv x --rev soon").contains("--rev"));
    assert!(usage_error("hashkv x --rev -1").contains("negative"));
    assert!(usage_error("status x -w yaml").contains("'yaml'"));
    assert!(usage_error("hashkv --rev").contains("needs a value"));
}

#[test]
fn go_spellings_are_accepted() {
    for (line, expected) in [
        ("dump keys -prefix -a -rev=0x10 -history x", ("-a", 16, true)),
        ("dump keys --history --history=F x --rev 1 --rev 1_000 --prefix =", ("=", 1000, false)),
        ("dump keys --prefix --help x", ("--help", 0, false)),
    ] {
        let Ok(Tool::Dump(Dump::Keys { input, prefix, rev, history, .. })) = parse_line(line) else {
            panic!("{line}")
        };
        assert_eq!((prefix.unwrap().as_str(), rev, history), expected, "{line}");
        assert_eq!(input.path.as_deref(), Some("x"), "{line}");
    }
    assert!(parse_line("status --w json -w=table x").is_ok());
}

#[test]
fn every_tool_has_help() {
    let root = command();
    let tools = root.get_subcommands().flat_map(|group| match group.has_subcommands() {
        true => group.get_subcommands().map(|tool| (format!("{group} {tool}"), tool)).collect(),
        false => vec![(group.to_string(), group)],
    });
    for (name, tool) in tools {
        for line in [format!("{name} --help"), format!("{name} a b -help"), format!("help {name}")] {
            let Err(Exit::Help(page)) = parse_line(&line) else { panic!("{line}") };
            assert!(page.contains(&tool.get_about().unwrap().to_string()), "{page}");
            assert!(tool.get_arguments().filter_map(|arg| arg.get_long()).all(|flag| page.contains(flag)));
        }
    }
    for line in ["--help", "help", "snapshot --help", "help dump"] {
        assert!(matches!(parse_line(line), Err(Exit::Help(_))), "{line}");
    }
}
