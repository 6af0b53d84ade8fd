//! The unmodified kubectl, run from the test's place in the network.

use std::path::Path;
use std::process::Command;

use skiff_test_support::tools::Finished;

use crate::{Cluster, Session, runtime_bin};

/// What carries `exec`, `attach`, `cp` and `port-forward`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Transport {
    /// kubectl's first choice.
    WebSocket,
    /// What older clients speak.
    Spdy,
}

/// kubectl as the administrator, for one namespace, at the first server.
#[derive(Debug, Clone, Copy)]
pub struct Kubectl<'a> {
    pub(crate) cluster: &'a Cluster,
    pub(crate) namespace: &'a str,
    pub(crate) transport: Transport,
    /// In place of the administrator's.
    pub(crate) kubeconfig: Option<&'a Path>,
}

impl Kubectl<'_> {
    /// The same with streams over a transport.
    pub fn over(self, transport: Transport) -> Self {
        Kubectl { transport, ..self }
    }

    fn command(&self, program: &str) -> Command {
        let home = self.cluster.server().host.dir();
        let mut command = self.cluster.lab.command("env");
        command.arg(format!("PATH={}:/usr/bin:/bin", runtime_bin().display())).arg(program);
        command.env("HOME", home).env("KUBECONFIG", self.kubeconfig.unwrap_or(&self.cluster.kubeconfig()));
        if self.transport == Transport::Spdy {
            command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", "false");
            command.env("KUBECTL_PORT_FORWARD_WEBSOCKETS", "false");
        }
        command
    }

    /// Starts it. `line` is split at spaces; a `script` follows as `-- sh -c SCRIPT`.
    pub fn start(&self, line: &str, script: Option<&str>) -> Session {
        let mut command = self.command("kubectl");
        command.args(["--namespace", self.namespace]).args(line.split_whitespace());
        command.args(script.into_iter().flat_map(|script| ["--", "sh", "-c", script]));
        Session::start(&mut command)
    }

    /// Starts it in a terminal of 31 rows and 97 columns. `line` is read by a shell.
    pub fn in_terminal(&self, line: &str) -> Session {
        let line = format!("stty rows 31 cols 97; exec kubectl --namespace {} {line}", self.namespace);
        Session::start(self.command("script").args(["--quiet", "--return", "--command", &line, "/dev/null"]))
    }

    /// Runs it to its end.
    #[track_caller]
    pub fn run(&self, line: &str) -> Finished {
        self.start(line, None).finish()
    }

    /// What it prints; it must succeed.
    #[track_caller]
    pub fn ok(&self, line: &str) -> String {
        let finished = self.run(line);
        assert_eq!(finished.code, 0, "kubectl {line}: {}{}", finished.stdout, finished.stderr);
        finished.stdout
    }

    /// `kubectl apply` of a manifest.
    #[track_caller]
    pub fn apply(&self, manifest: &str) {
        let mut session = self.start("apply -f -", None);
        session.feed(manifest.into());
        session.finish().ok();
    }
}
