//! The settings of snapshots, typed and checked: of the server, of a restore, and of
//! `skiff etcd-snapshot`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_backup::envelope::Compression;
use skiff_backup::place::check_name;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::snapshots::{Places, S3, Schedule, Settings as Snapshots, inherited_retention};

use crate::cli::{Settings, value};

/// The list that servers share is not compared more often.
const MIN_RECONCILE: Duration = Duration::from_secs(1);
/// Changes are not archived more often.
const MIN_ARCHIVE: Duration = Duration::from_secs(1);

/// How this server is to look after snapshots.
///
/// # Errors
/// A sentence for the user, naming the flag.
pub(super) fn snapshots(settings: &Settings, layout: &Layout) -> Result<Snapshots, String> {
    // Whoever keeps the data takes the snapshots of the schedule.
    let keeps_data = !settings.bool("disable-etcd");
    let name = settings.text("etcd-snapshot-name");
    check_name(name).map_err(|problem| format!("--etcd-snapshot-name: {problem}"))?;
    let schedule = Schedule::parse(settings.text("etcd-snapshot-schedule-cron"), value::duration)
        .map_err(|problem| format!("--etcd-snapshot-schedule-cron: {problem}"))?;
    let at_least = |flag: &str, least: Duration| match settings.duration(flag) {
        given if given >= least => Ok(given),
        _ => Err(format!("--{flag} must be at least {} s", least.as_secs())),
    };
    Ok(Snapshots {
        places: places(settings, layout)?,
        schedule: (!settings.bool("etcd-disable-snapshots") && keeps_data).then_some(schedule),
        name: name.to_owned(),
        retention: count(settings, "etcd-snapshot-retention")?,
        archive: match settings.duration("etcd-snapshot-archive-interval") {
            _ if !keeps_data => None,
            Duration::ZERO => None,
            _ => Some(at_least("etcd-snapshot-archive-interval", MIN_ARCHIVE)?),
        },
        reconcile: at_least("etcd-snapshot-reconcile-interval", MIN_RECONCILE)?,
    })
}

/// Where snapshots are kept. [`Places::repository`] makes a repository of it.
///
/// # Errors
/// A sentence for the user, naming the flag.
pub(crate) fn places(settings: &Settings, layout: &Layout) -> Result<Places, String> {
    let places = Places {
        dir: match settings.text("etcd-snapshot-dir") {
            "" => layout.snapshots(),
            dir => absolute(dir, "etcd-snapshot-dir")?,
        },
        compression: compression(settings)?.unwrap_or_default(),
        key_files: settings.list("etcd-snapshot-key-file").iter().map(PathBuf::from).collect(),
        s3: s3(settings)?,
    };
    // What cannot be is told now, and not when a snapshot is due.
    places.repository().map_err(|problem| format!("snapshots: {problem}"))?;
    Ok(places)
}

/// A path as it is from everywhere.
pub(crate) fn absolute(path: &str, flag: &str) -> Result<PathBuf, String> {
    std::path::absolute(Path::new(path)).map_err(|e| format!("--{flag}: {e}"))
}

/// How snapshots are to be compressed, where anything was said.
///
/// # Errors
/// A sentence: two flags say different things.
pub(crate) fn compression(settings: &Settings) -> Result<Option<Compression>, String> {
    let named = match settings.text("etcd-snapshot-compression") {
        "zip" => Compression::Zip,
        "zstd" => Compression::Zstd,
        _ => Compression::None,
    };
    match (settings.given("etcd-snapshot-compression"), settings.given("etcd-snapshot-compress")) {
        (true, _) if named == Compression::None && settings.bool("etcd-snapshot-compress") => {
            Err("--etcd-snapshot-compress and --etcd-snapshot-compression=none contradict each other"
                .to_owned())
        }
        (true, _) => Ok(Some(named)),
        (false, true) if settings.bool("etcd-snapshot-compress") => Ok(Some(Compression::Zip)),
        (false, true) => Ok(Some(Compression::None)),
        (false, false) => Ok(None),
    }
}

/// The bucket, where there is to be one.
///
/// # Errors
/// A sentence for the user, naming the flag.
pub(crate) fn s3(settings: &Settings) -> Result<Option<S3>, String> {
    if !settings.bool("etcd-s3") {
        return Ok(None);
    }
    let text = |flag: &str| settings.text(flag).to_owned();
    if settings.text("etcd-s3-bucket").is_empty() {
        return Err("--etcd-s3 needs --etcd-s3-bucket: the name of the bucket".to_owned());
    }
    Ok(Some(S3 {
        endpoint: text("etcd-s3-endpoint"),
        endpoint_ca: text("etcd-s3-endpoint-ca"),
        skip_ssl_verify: settings.bool("etcd-s3-skip-ssl-verify"),
        insecure: settings.bool("etcd-s3-insecure"),
        access_key: text("etcd-s3-access-key"),
        secret_key: text("etcd-s3-secret-key"),
        session_token: text("etcd-s3-session-token"),
        bucket: text("etcd-s3-bucket"),
        bucket_lookup: text("etcd-s3-bucket-lookup-type"),
        region: text("etcd-s3-region"),
        folder: text("etcd-s3-folder"),
        proxy: text("etcd-s3-proxy"),
        timeout: settings.duration("etcd-s3-timeout"),
        retention: match settings.given("etcd-s3-retention") {
            true => count(settings, "etcd-s3-retention")?,
            false => inherited_retention(count(settings, "etcd-snapshot-retention")?),
        },
    }))
}

/// The value of a flag that counts from 0.
pub(crate) fn count(settings: &Settings, flag: &str) -> Result<usize, String> {
    usize::try_from(settings.int(flag)).map_err(|_| format!("--{flag} must not be below 0"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Request;
    use crate::cli::server::SERVER;

    fn bucket_retention(arguments: &[&str]) -> usize {
        let arguments = ["--etcd-s3", "--etcd-s3-bucket=b"].iter().chain(arguments).map(|a| (*a).to_owned());
        let Ok(Request::Run(settings)) = Settings::parse_layers(&SERVER, arguments, []) else {
            panic!("the flags are refused");
        };
        s3(&settings).expect("settings of S3").expect("a bucket").retention
    }

    #[test]
    fn the_bucket_keeps_as_many_as_the_folder_unless_it_has_its_own_retention() {
        assert_eq!(bucket_retention(&[]), 5);
        assert_eq!(bucket_retention(&["--etcd-snapshot-retention=30"]), 30);
        assert_eq!(bucket_retention(&["--etcd-snapshot-retention=2"]), 5, "an upgrade deletes none");
        assert_eq!(bucket_retention(&["--etcd-snapshot-retention=0"]), 0);
        assert_eq!(bucket_retention(&["--etcd-snapshot-retention=30", "--etcd-s3-retention=5"]), 5);
        assert_eq!(bucket_retention(&["--etcd-snapshot-retention=30", "--etcd-s3-retention=0"]), 0);
    }
}
