//! `skiff kubectl`, `skiff ctr` and `skiff crictl`: the real programs, with the cluster's settings.
//!
//! K3s has them built in: `pkg/kubectl`, `pkg/ctr` and `cmd/k3s`.

use std::ffi::OsString;
use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;

use crate::cli::server::{KUBECONFIG_COPY, SERVER};
use crate::cli::{Request, Settings, client, file};
use crate::{USAGE, process};

/// The shell's exit codes for a program that is not executable, and one that is not found.
const CANNOT_RUN: u8 = 126;
const NOT_FOUND: u8 = 127;

/// K3s's variables that locate the cluster's files.
const K3S_VARIABLES: [&str; 3] = ["K3S_CONFIG_FILE", "K3S_DATA_DIR", "K3S_KUBECONFIG_OUTPUT"];

/// A program that skiff execs.
pub(crate) struct Tool {
    /// Its name, which is that of the command too.
    pub(crate) name: &'static str,
    summary: &'static str,
    /// The environment that it gets, for its help.
    given: &'static str,
    /// How to get it.
    install: &'static str,
    configure: fn(&mut Command, &ClusterPaths),
}

/// All of them.
pub(crate) static TOOLS: [Tool; 3] = [
    Tool {
        name: "kubectl",
        summary: "Runs kubectl as the cluster admin.",
        given: "KUBECONFIG defaults to <data-dir>/server/cred/admin.kubeconfig, unless --kubeconfig\nis given.",
        install: "get it from https://kubernetes.io/docs/tasks/tools/",
        configure: kubectl,
    },
    Tool {
        name: "crictl",
        summary: "Runs crictl against this node's container runtime.",
        given: "CRI_CONFIG_FILE defaults to <data-dir>/agent/etc/crictl.yaml.",
        install: "get it from https://github.com/kubernetes-sigs/cri-tools/releases",
        configure: crictl,
    },
    Tool {
        name: "ctr",
        summary: "Runs ctr against this node's containerd.",
        given: "CONTAINERD_ADDRESS defaults to the node's socket, and CONTAINERD_NAMESPACE to k8s.io.",
        install: "install the package containerd, or get it from https://containerd.io/downloads/",
        configure: ctr,
    },
];

/// The tool of a name.
pub(crate) fn find(name: &str) -> Option<&'static Tool> {
    TOOLS.iter().find(|tool| tool.name == name)
}

/// The locations of the cluster's files, from the server's configuration.
struct ClusterPaths {
    data_dir: PathBuf,
    /// Nothing names another directory than the default one.
    is_default: bool,
    /// `--write-kubeconfig`, or its default.
    kubeconfig_copy: Option<PathBuf>,
}

impl Tool {
    /// What `skiff help NAME` prints; `--help` is the real program's.
    pub(crate) fn help(&self) -> String {
        let Tool { name, summary, given, install, .. } = self;
        format!(
            "{summary}\n\nUsage:\n  skiff {name} [--data-dir DIR] [{name} arguments]\n\n{given}\n\nThe data \
             directory comes from --data-dir, SKIFF_DATA_DIR or the config file.\n{name} is searched for next to \
             skiff and on PATH. If it is missing,\n{install}\n"
        )
    }

    /// Execs the program; returns only on failure.
    pub(crate) fn run(&self, arguments: impl Iterator<Item = OsString>) -> ExitCode {
        let name = self.name;
        let mut arguments = arguments.peekable();
        let leading =
            arguments.next_if(|first| first == "--data-dir" || first.as_bytes().starts_with(b"--data-dir="));
        let data_dir = leading.map(|flag| match flag.as_bytes().strip_prefix(b"--data-dir=") {
            Some(dir) => std::ffi::OsStr::from_bytes(dir).to_owned(),
            None => arguments.next().unwrap_or_default(),
        });
        if data_dir.as_ref().is_some_and(|dir| dir.is_empty()) {
            eprintln!("skiff {name}: flag --data-dir needs a value\nSee skiff help {name}.");
            return ExitCode::from(USAGE);
        }
        let Some(program) = skiff_containerd::find_program(name) else {
            eprintln!("skiff {name}: {name} is not installed beside skiff or on PATH: {}", self.install);
            return ExitCode::from(NOT_FOUND);
        };
        let mut command = Command::new(&program);
        command.args(arguments);
        (self.configure)(&mut command, &ClusterPaths::find(name, data_dir.map(PathBuf::from)));
        eprintln!("skiff {name}: failed to run {}: {}", program.display(), command.exec());
        ExitCode::from(CANNOT_RUN)
    }
}

impl ClusterPaths {
    fn find(tool: &str, given: Option<PathBuf>) -> ClusterPaths {
        let given = given.or_else(|| variable("SKIFF_DATA_DIR").map(PathBuf::from));
        // Other variables are for a server, and may be invalid.
        let environment = process::environment()
            .filter(|(name, _)| name.starts_with("SKIFF_CONFIG") || K3S_VARIABLES.contains(&name.as_str()));
        client::warn_of_k3s_variables(&format!("skiff {tool}"), &K3S_VARIABLES);
        let settings = match Settings::parse_layers(&SERVER, [], environment) {
            Ok(Request::Run(settings)) => Some(settings),
            Err(problem) if given.is_none() && variable("KUBECONFIG").is_none() => {
                eprintln!("skiff {tool}: using the default data directory: {problem}");
                None
            }
            _ => None,
        };
        let setting = |flag| settings.as_ref().filter(|s| s.given(flag)).map(|s| PathBuf::from(s.text(flag)));
        let named =
            given.or_else(|| setting("data-dir")).or_else(|| variable("K3S_DATA_DIR").map(PathBuf::from));
        // With another data directory, it may be that of another cluster.
        let has_default_copy = named.is_none()
            || setting("write-kubeconfig-mode").or(setting("write-kubeconfig-group")).is_some();
        ClusterPaths {
            is_default: named.is_none(),
            data_dir: named.unwrap_or_else(|| SERVER.find("data-dir").map_or("", |flag| flag.default).into()),
            kubeconfig_copy: setting("write-kubeconfig")
                .or_else(|| has_default_copy.then(|| KUBECONFIG_COPY.into())),
        }
    }

    fn containerd(&self) -> skiff_containerd::Config {
        skiff_containerd::Config::new(&self.data_dir.join("agent"))
    }
}

fn variable(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Sets a variable unless the user has.
fn default(command: &mut Command, name: &str, value: impl Into<OsString>) {
    command.env(name, variable(name).unwrap_or_else(|| value.into()));
}

fn kubectl(command: &mut Command, paths: &ClusterPaths) {
    let mut flags = command.get_args().take_while(|argument| *argument != "--");
    let has_flag = flags.any(|flag| flag == "--kubeconfig" || flag.as_bytes().starts_with(b"--kubeconfig="));
    drop(flags);
    if has_flag || variable("KUBECONFIG").is_some() {
        return;
    }
    let mut path = Layout::new(&paths.data_dir).kubeconfig();
    if let Err(error) = File::open(&path) {
        let has_own = std::env::home_dir().is_some_and(|home| home.join(".kube/config").exists());
        let shown = path.display();
        match (error.kind(), &paths.kubeconfig_copy) {
            (_, Some(copy)) if File::open(copy).is_ok() => path.clone_from(copy),
            // No server here, so the user's own cannot be mistaken for it.
            (ErrorKind::NotFound, _) if paths.is_default && has_own => return,
            (ErrorKind::NotFound, _) => eprintln!(
                "skiff kubectl: {shown} not found: start skiff server, pass its data directory with --data-dir, or \
                 set KUBECONFIG"
            ),
            _ => eprintln!(
                "skiff kubectl: failed to read {shown}: {error}; use sudo, set KUBECONFIG, or start the server with \
                 --write-kubeconfig-mode 644"
            ),
        }
    }
    command.env("KUBECONFIG", path);
}

fn crictl(command: &mut Command, paths: &ClusterPaths) {
    let containerd = paths.containerd();
    if containerd.crictl_config().exists() {
        default(command, "CRI_CONFIG_FILE", containerd.crictl_config());
    } else if variable("CRI_CONFIG_FILE").is_none() {
        default(command, "CONTAINER_RUNTIME_ENDPOINT", format!("unix://{}", containerd.socket().display()));
    }
}

fn ctr(command: &mut Command, paths: &ClusterPaths) {
    let containerd = paths.containerd();
    let socket = runtime_socket(&containerd.crictl_config()).unwrap_or_else(|| containerd.socket());
    default(command, "CONTAINERD_ADDRESS", socket);
    default(command, "CONTAINERD_NAMESPACE", "k8s.io");
}

/// The runtime that the node last ran with, which may be that of `--container-runtime-endpoint`.
fn runtime_socket(crictl_config: &Path) -> Option<PathBuf> {
    let entries = file::lists(&files::read_line(crictl_config).ok()??).ok()?;
    let (_, endpoint) = entries.into_iter().find(|(key, _)| key == "runtime-endpoint")?;
    skiff_cri::socket_path(endpoint.first()?).ok()
}
