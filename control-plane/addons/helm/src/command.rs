//! The arguments of helm. No shell reads them, and each option has its value after `=`, so text stays text.
//!
//! Upstream: `args` of `pkg/controllers/chart`, and klipper-helm's `entry`.

use skiff_kube::{IntOrString, Object};

use crate::config::Config;
use crate::names::{CONFIG_HASH, hash_label};
use crate::release::Action;
use crate::source::{CA, CONFIG_DIR, Source};
use crate::types::{HelmChart, ServerSide};

pub(crate) struct Commands<'a> {
    pub(crate) chart: &'a HelmChart,
    pub(crate) config: &'a Config,
    pub(crate) source: &'a Source,
    pub(crate) action: Action,
    /// Whether the release's last revision was applied client-side.
    pub(crate) was_client_side: bool,
}

impl Commands<'_> {
    /// The runs of helm in their order, each with the name of its container.
    pub(crate) fn steps(&self) -> Vec<(&'static str, Vec<String>)> {
        if let Action::Uninstall { hooks } = self.action {
            return vec![("helm", self.uninstall(hooks))];
        }
        let mut steps = Vec::new();
        if self.source.has_repository() {
            steps.push(("repo-update", vec!["repo".to_owned(), "update".to_owned()]));
        }
        if self.action == Action::Reinstall {
            steps.push(("uninstall", self.uninstall(false)));
        }
        steps.push(("helm", self.install()));
        steps
    }

    fn begin(&self, words: &[&str]) -> Vec<String> {
        let mut args: Vec<_> = words.iter().map(|word| (*word).to_owned()).collect();
        args.push(format!("--namespace={}", self.chart.target_namespace()));
        args.extend(self.config.timeout.iter().map(|timeout| format!("--timeout={timeout}")));
        args
    }

    fn uninstall(&self, hooks: bool) -> Vec<String> {
        let mut args = self.begin(&["uninstall", "--ignore-not-found", "--wait"]);
        args.extend((!hooks).then(|| "--no-hooks".to_owned()));
        args.extend(["--".to_owned(), self.chart.name().to_owned()]);
        args
    }

    fn install(&self) -> Vec<String> {
        let Commands { chart, config, source, .. } = self;
        let (spec, is_upgrade) = (&chart.spec, self.action == Action::Upgrade);
        // Without --reset-values, an upgrade that has no values keeps those of the last revision.
        let words: &[_] =
            if is_upgrade { &["upgrade", "--install", "--reset-values"] } else { &["install", "--replace"] };
        let mut args = self.begin(words);
        let server_side = match config.server_side {
            ServerSide::Auto => !(is_upgrade && self.was_client_side),
            chosen => chosen == ServerSide::True,
        };
        args.push(format!("--server-side={server_side}"));
        let flags = [
            ("--force-conflicts", server_side && config.force_conflicts),
            ("--create-namespace", spec.create_namespace),
            ("--take-ownership", spec.take_ownership),
            ("--insecure-skip-tls-verify", spec.insecure_skip_tls_verify),
            ("--plain-http", spec.plain_http),
            // Notes can have passwords, and would be in the pod's log.
            ("--hide-notes", true),
        ];
        args.extend(flags.iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| (*flag).to_owned()));
        args.extend(source.path(CA).map(|path| format!("--ca-file={path}")));
        if !spec.version.is_empty() && config.archive.is_none() {
            args.push(format!("--version={}", spec.version));
        }
        args.push(format!("--labels={CONFIG_HASH}={}", hash_label(&config.hash)));
        args.extend(config.values.iter().map(|values| format!("--values={CONFIG_DIR}/{}", values.key)));
        args.extend(spec.set.iter().map(|(path, value)| set(path, value)));
        args.extend(["--".to_owned(), chart.name().to_owned(), source.chart.clone()]);
        args
    }
}

/// Integers, booleans and null keep their types; all else is a string, in which a comma separates nothing.
fn set(path: &str, value: &IntOrString) -> String {
    let text = match value {
        IntOrString::Int(number) => return format!("--set={path}={number}"),
        IntOrString::String(text) => text,
    };
    if ["true", "false", "null"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
        return format!("--set={path}={text}");
    }
    let (mut argument, mut is_escaped) = (format!("--set-string={path}="), false);
    for character in text.chars() {
        if character == ',' && !is_escaped {
            argument.push('\\');
        }
        argument.push(character);
        is_escaped = character == '\\' && !is_escaped;
    }
    argument
}
