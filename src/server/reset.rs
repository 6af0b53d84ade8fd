//! The flags of `--cluster-reset`, and the wiring of [`skiff_control_plane::reset`].

use std::path::Path;

use skiff_control_plane::etcd::member::{EtcdMember, generate_name};
use skiff_control_plane::pki::{Names, Pki};
use skiff_control_plane::reset::{self, ResetOptions, Source};
pub(crate) use skiff_control_plane::reset::{NEWEST, Reset, Restore, Until};
use skiff_control_plane::token::random;

use super::config::Config;
use super::identity::ServerIdentity;
use super::member;
use crate::cli::Settings;
use crate::config::Config as EtcdConfig;
use crate::datastore::fill_database;
use crate::util::restore::{self, RestoreError};

/// The value of `--bump-revision` that leaves the amount to the reset.
const AUTOMATIC_BUMP: i64 = -1;

/// Resets the cluster, and prints what to do next.
pub(super) async fn run(config: &Config, request: &Reset) -> Result<(), String> {
    print!("{}", reset(config, request).await?);
    Ok(())
}

/// Resets the cluster.
pub(super) async fn reset(config: &Config, request: &Reset) -> Result<reset::ResetReport, String> {
    let mut policy = config.reset_policy.clone();
    policy.vip = config.vip_url();
    let prepared = reset::prepare(&config.layout, request)?.with_policy(policy);
    let (identity, member) = new_member(config)?;
    let create = member_builder(member_config(config, &member)?, request.bump);
    prepared.run(&options(config, &identity, &member), create, fill_database).await
}

/// This server and its member after a reset.
pub(super) fn new_member(config: &Config) -> Result<(ServerIdentity, EtcdMember), String> {
    let is_wal_dir = |argument: &&String| argument.trim_start_matches('-').starts_with("wal-dir=");
    if let Some(argument) = config.etcd_args.iter().find(is_wal_dir) {
        return Err(format!(
            "the new member keeps its WAL in the data directory: remove --etcd-arg={argument} from this server's \
             configuration. Nothing was changed"
        ));
    }
    let identity = ServerIdentity::of(config)?;
    let member = EtcdMember { name: generate_name(&identity.node)?, address: identity.etcd_address };
    Ok((identity, member))
}

pub(super) fn options<'a>(
    config: &'a Config,
    identity: &'a ServerIdentity,
    member: &'a EtcdMember,
) -> ResetOptions<'a> {
    ResetOptions {
        node: &identity.node,
        member_name: &member.name,
        supervisor: &identity.supervisor,
        token: config.token.as_ref(),
        storage: &config.snapshots.places,
        datastore: config.datastore.as_ref(),
    }
}

/// The configuration of a first start, with a cluster token that no other cluster has had.
fn member_config(config: &Config, member: &EtcdMember) -> Result<EtcdConfig, String> {
    let pki = Pki::new(config.layout.tls(), Names::default());
    let unique = format!("initial-cluster-token=reset-{}", random::hex::<16>()?);
    let mut settings = member::settings(config, &pki, member, None, false, &[unique])?;
    settings.data_dir = reset::staging_dir(&config.layout);
    Ok(settings)
}

/// Creates the data directory of a member with this configuration; `bump` is [`Reset::bump`].
pub(super) fn member_builder(config: EtcdConfig, bump: Option<i64>) -> impl reset::CreateMember {
    let finish = move |dir: &Path| if bump.is_none() { reset::bump_revision(dir) } else { Ok(()) };
    let by = bump.filter(|by| *by > 0);
    move |source: &mut Source| match restore::make(&config, by, |dir| {
        source.fill(dir).and_then(|()| finish(dir))
    }) {
        Ok(restored) => Ok(restored.revision),
        Err(RestoreError::Contents(error)) => Err(source.explain(&error)),
        Err(RestoreError::Place(problem)) => Err(problem),
    }
}

/// Reads the flags; `None` without `--cluster-reset`.
///
/// # Errors
/// The flags conflict.
pub(super) fn from_settings(settings: &Settings) -> Result<Option<Reset>, String> {
    let path = settings.text("cluster-reset-restore-path");
    let until = until(settings)?;
    let bump = Some(settings.int("bump-revision")).filter(|by| *by != AUTOMATIC_BUMP);
    if !settings.bool("cluster-reset") {
        let alone = [
            ("cluster-reset-restore-path", !path.is_empty()),
            ("cluster-reset-new-id", settings.bool("cluster-reset-new-id")),
            ("to-revision or --to-time", until != Until::End),
            ("bump-revision", bump.is_some_and(|by| by != 0)),
        ];
        return match alone.into_iter().find(|(_, given)| *given) {
            Some((flag, _)) => Err(format!(
                "--{flag} needs --cluster-reset: a snapshot replaces the data of the whole cluster"
            )),
            None => Ok(None),
        };
    }
    if settings.bool("disable-etcd") {
        return Err(
            "--cluster-reset cannot be used with --disable-etcd: reset a server that runs the datastore"
                .to_owned(),
        );
    }
    if !settings.text("datastore-endpoint").is_empty() && path.is_empty() {
        return Err("--cluster-reset with --datastore-endpoint has no etcd membership to reset; add \
                 --cluster-reset-restore-path to replace the datastore's contents"
            .to_owned());
    }
    if path.is_empty() && until != Until::End {
        return Err("--to-revision and --to-time need --cluster-reset-restore-path".to_owned());
    }
    if bump.is_some_and(|by| by < 0) {
        return Err("--bump-revision must not be negative, except for the default of -1".to_owned());
    }
    let restore = (!path.is_empty()).then(|| Restore { path: path.to_owned(), until });
    Ok(Some(Reset { restore, bump }))
}

pub(crate) fn until(settings: &Settings) -> Result<Until, String> {
    match (settings.int("to-revision"), settings.text("to-time")) {
        (0, "") => Ok(Until::End),
        (revision, "") if revision > 0 => Ok(Until::Revision(revision)),
        (_, "") => Err("--to-revision must be positive".to_owned()),
        (0, time) => match chrono::DateTime::parse_from_rfc3339(time) {
            Ok(at) => Ok(Until::Time(at.timestamp_millis())),
            Err(_) => Err(format!(
                "--to-time: invalid time {time:?}; expected RFC 3339, such as 2026-01-31T03:00:00Z or \
                 2026-01-31T03:00:00+01:00"
            )),
        },
        _ => Err("set either --to-revision or --to-time, not both".to_owned()),
    }
}
