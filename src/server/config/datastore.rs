//! The flags that select the datastore.

use std::time::Duration;

use skiff_control_plane::etcd::member_health::UNREACHABLE_AFTER;
use skiff_control_plane::layout::Layout;
use skiff_sql::endpoint::{Endpoint as Datastore, Environment, TlsFiles};

use crate::cli::Settings;
use crate::kine::upstream;

/// Refuses flags that conflict, as K3s does.
pub(super) fn check_conflicts(settings: &Settings) -> Result<(), String> {
    let endpoint = !settings.text("datastore-endpoint").is_empty();
    if endpoint && (settings.bool("disable-apiserver") || settings.bool("disable-etcd")) {
        return Err(
            "--disable-apiserver and --disable-etcd cannot be used with --datastore-endpoint".to_owned()
        );
    }
    if settings.bool("disable-etcd") && settings.text("server").is_empty() {
        return Err(
            "--disable-etcd needs --server: a server of the cluster that runs the datastore".to_owned()
        );
    }
    if settings.bool("disable-etcd") && settings.bool("disable-apiserver") {
        return Err("--disable-etcd and --disable-apiserver leave a server nothing to do".to_owned());
    }
    Ok(())
}

/// `--etcd-dead-member-timeout`; `None` where it is off.
pub(super) fn dead_member_timeout(settings: &Settings) -> Result<Option<Duration>, String> {
    match settings.duration("etcd-dead-member-timeout") {
        Duration::ZERO => Ok(None),
        timeout if timeout >= UNREACHABLE_AFTER => Ok(Some(timeout)),
        _ => {
            Err(format!("--etcd-dead-member-timeout must be 0 or at least {} s", UNREACHABLE_AFTER.as_secs()))
        }
    }
}

/// `--accept-datastore`.
pub(super) fn accepted_epoch(settings: &Settings) -> Result<Option<u64>, String> {
    match settings.text("accept-datastore") {
        "" => Ok(None),
        text => text.parse().map(Some).map_err(|_| {
            format!("--accept-datastore: invalid epoch {text:?}; expected the number that the refusal prints")
        }),
    }
}

/// Names the flags that the selected datastore does not use. As in K3s, the endpoint wins.
fn warn_of_unused(settings: &Settings, warnings: &mut Vec<String>) {
    let is_external = !settings.text("datastore-endpoint").is_empty();
    let groups: [(bool, &[&str], &str); 3] = [
        (is_external, &["server", "cluster-init"], "servers find each other through --datastore-endpoint"),
        (
            is_external || settings.bool("disable-etcd"),
            &["etcd-arg", "etcd-expose-metrics", "etcd-learner-timeout", "etcd-dead-member-timeout"],
            "this server does not run the embedded datastore",
        ),
        (
            !is_external,
            &[
                "datastore-cafile",
                "datastore-certfile",
                "datastore-keyfile",
                "datastore-stop-on-lost-commits",
            ],
            "--datastore-endpoint is not set",
        ),
    ];
    let is_set = |flag: &&&str| settings.given(flag) && !["", "false"].contains(&settings.text(flag));
    for (_, flags, why) in groups.into_iter().filter(|(is_unused, ..)| *is_unused) {
        warnings.extend(flags.iter().filter(is_set).map(|flag| format!("--{flag} has no effect: {why}")));
    }
}

pub(super) fn datastore(
    settings: &Settings,
    layout: &Layout,
    warnings: &mut Vec<String>,
) -> Result<Option<Datastore>, String> {
    warn_of_unused(settings, warnings);
    let tls = TlsFiles {
        ca_file: settings.path("datastore-cafile"),
        cert_file: settings.path("datastore-certfile"),
        key_file: settings.path("datastore-keyfile"),
        skip_verify: false,
    };
    let text = match settings.text("datastore-endpoint") {
        "" => return Ok(None),
        "sqlite" | "sqlite://" => format!("sqlite://{}", layout.sqlite().display()),
        text => text.to_owned(),
    };
    let named = |problem: String| format!("--datastore-endpoint: {problem}");
    let datastore = Datastore::parse_in(&text, tls, &Environment::of_process(), warnings)
        .map_err(|problem| named(problem.to_string()))?;
    if let Datastore::Etcd(etcd) = &datastore {
        warnings.extend(upstream::unused_flag(settings));
        let encrypted = |address: &String| address.starts_with("https") || address.starts_with("unixs");
        if etcd.tls.ca_file.is_none() && etcd.addresses.iter().any(encrypted) {
            return Err(
                "--datastore-endpoint: etcd over TLS requires a CA bundle in --datastore-cafile".to_owned()
            );
        }
        upstream::check(etcd).map_err(named)?;
    }
    Ok(Some(datastore))
}
