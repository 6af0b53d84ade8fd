//! The snapshot flags of the server, of a restore and of `skiff etcd-snapshot`.

use std::path::{Path, PathBuf};
use std::time::Duration;

use skiff_apimachinery::validation::dns1123_subdomain;
use skiff_backup::envelope::Compression;
use skiff_backup::place::check_name;
use skiff_control_plane::layout::Layout;
pub(crate) use skiff_control_plane::snapshots::repository_for;
use skiff_control_plane::snapshots::{
    S3, S3Url, Schedule, Settings as Snapshots, SnapshotStorage, TimeZone, inherited_retention,
};

use crate::cli::snapshots::ETCD_SNAPSHOT;
use crate::cli::{Origin, Settings, value};

/// The minimum reconcile interval.
const MIN_RECONCILE: Duration = Duration::from_secs(1);
/// The minimum archive interval.
const MIN_ARCHIVE: Duration = Duration::from_secs(1);

const CONFIG_SECRET: &str = "etcd-s3-config-secret";
/// Why only a running server can use a config Secret.
const NO_API_SERVER: &str = "there is no API server to read the Secret from";

/// This server's snapshot settings, and the time zone of their schedule.
///
/// # Errors
/// A flag is invalid; the message names it.
pub(super) fn snapshots(settings: &Settings, layout: &Layout) -> Result<(Snapshots, TimeZone), String> {
    // Only servers that run the datastore take scheduled snapshots.
    let keeps_data = !settings.bool("disable-etcd");
    let name = settings.text("etcd-snapshot-name");
    check_name(name).map_err(|problem| format!("--etcd-snapshot-name: {problem}"))?;
    let (zone, schedule) = TimeZone::split(settings.text("etcd-snapshot-schedule-cron"))
        .map_err(|problem| format!("--etcd-snapshot-schedule-cron: {problem}"))?;
    let schedule = Schedule::parse(schedule, value::duration)
        .map_err(|problem| format!("--etcd-snapshot-schedule-cron: {problem}"))?;
    let at_least = |flag: &str, least: Duration| match settings.duration(flag) {
        given if given >= least => Ok(given),
        _ => Err(format!("--{flag} must be at least {} s", least.as_secs())),
    };
    let restored = settings.text("cluster-reset-restore-path");
    let places = storage(settings, layout, restored)?;
    if has_config_secret(&places) && !restored.is_empty() {
        return Err(format!(
            "--{CONFIG_SECRET} cannot be used for a restore: {NO_API_SERVER}. Set --etcd-s3-bucket and the other S3 \
             flags, or --etcd-s3=false to restore a local snapshot"
        ));
    }
    if has_config_secret(&places) && settings.bool("disable-apiserver") {
        return Err(format!("--{CONFIG_SECRET} cannot be used with --disable-apiserver: {NO_API_SERVER}"));
    }
    let snapshots = Snapshots {
        places,
        schedule: (!settings.bool("etcd-disable-snapshots") && keeps_data).then_some(schedule),
        name: name.to_owned(),
        retention: count(settings, "etcd-snapshot-retention")?,
        archive: match settings.duration("etcd-snapshot-archive-interval") {
            _ if !keeps_data => None,
            Duration::ZERO => None,
            _ => Some(at_least("etcd-snapshot-archive-interval", MIN_ARCHIVE)?),
        },
        reconcile: at_least("etcd-snapshot-reconcile-interval", MIN_RECONCILE)?,
    };
    Ok((snapshots, zone))
}

/// One snapshot's location, for a command that reads it without a server: an `s3://` URL overrides the configured bucket and directory.
///
/// # Errors
/// A flag is invalid; the message names it.
pub(crate) fn places_of(
    settings: &Settings,
    layout: &Layout,
    snapshot: &str,
) -> Result<SnapshotStorage, String> {
    let places = storage(settings, layout, snapshot)?;
    if has_config_secret(&places) {
        let cause =
            format!("only a running server reads --{CONFIG_SECRET}; set --s3-bucket and the other S3 flags");
        if matches!(S3Url::parse(snapshot), Ok(Some(_))) {
            return Err(cause);
        }
        eprintln!("skiff etcd-snapshot: S3 is not searched: {cause}");
    }
    Ok(places)
}

fn has_config_secret(places: &SnapshotStorage) -> bool {
    places.s3.as_ref().and_then(S3::config_secret).is_some()
}

fn storage(settings: &Settings, layout: &Layout, snapshot: &str) -> Result<SnapshotStorage, String> {
    let url = S3Url::parse(snapshot).map_err(|problem| problem.to_string())?;
    let places = SnapshotStorage {
        dir: match settings.text("etcd-snapshot-dir") {
            "" => layout.snapshots(),
            dir => absolute(dir, "etcd-snapshot-dir")?,
        },
        compression: compression(settings)?.unwrap_or_default(),
        key_files: settings.list("etcd-snapshot-key-file").iter().map(PathBuf::from).collect(),
        s3: s3_at(settings, url)?,
    };
    // Report an invalid configuration now, and not when a snapshot is due.
    places.repository().map_err(|problem| format!("snapshots: {problem}"))?;
    Ok(places)
}

/// Makes a flag's path absolute.
pub(crate) fn absolute(path: &str, flag: &str) -> Result<PathBuf, String> {
    std::path::absolute(Path::new(path)).map_err(|e| format!("--{flag}: {e}"))
}

/// The compression, if either flag is set.
///
/// # Errors
/// The two flags conflict.
pub(crate) fn compression(settings: &Settings) -> Result<Option<Compression>, String> {
    let named = match settings.text("etcd-snapshot-compression") {
        "zip" => Compression::Zip,
        "zstd" => Compression::Zstd,
        _ => Compression::None,
    };
    let compress = settings.bool("etcd-snapshot-compress");
    let by_switch = if compress { Compression::Zip } else { Compression::None };
    // Where they disagree, the command line overrides the environment, and that the files.
    match (settings.origin("etcd-snapshot-compression"), settings.origin("etcd-snapshot-compress")) {
        (None, None) => Ok(None),
        (Some(_), _) if compress == (named != Compression::None) => Ok(Some(named)),
        (of_name, of_switch) if of_switch > of_name => Ok(Some(by_switch)),
        (of_name, of_switch) if of_switch == of_name && compress => {
            Err("--etcd-snapshot-compress and --etcd-snapshot-compression=none contradict each other"
                .to_owned())
        }
        _ => Ok(Some(named)),
    }
}

/// Whether the command line or the environment turns the bucket off, which the server may have on.
pub(crate) fn is_s3_turned_off(settings: &Settings) -> bool {
    !settings.bool("etcd-s3") && settings.origin("etcd-s3") > Some(Origin::File)
}

/// The bucket, if one is configured.
///
/// # Errors
/// A flag is invalid; the message names it.
pub(crate) fn s3(settings: &Settings) -> Result<Option<S3>, String> {
    s3_at(settings, None)
}

/// A warning if `--etcd-s3-config-secret` is set and has no effect. As in K3s, flags are never merged with it.
pub(crate) fn ignored_config_secret(settings: &Settings) -> Option<String> {
    if settings.text(CONFIG_SECRET).is_empty() || is_s3_turned_off(settings) {
        return None;
    }
    if !settings.bool("etcd-s3") {
        return Some(format!("--{CONFIG_SECRET} has no effect without --etcd-s3"));
    }
    let mut flags = ETCD_SNAPSHOT.flags.iter().filter(|flag| flag.name.starts_with("etcd-s3-"));
    let flag = flags.find(|flag| {
        ![CONFIG_SECRET, "etcd-s3-retention"].contains(&flag.name) && settings.text(flag.name) != flag.default
    })?;
    let variable = flag.variable.map(|variable| format!(" or {variable}")).unwrap_or_default();
    Some(format!("--{CONFIG_SECRET} is ignored because --{}{variable} is set", flag.name))
}

fn s3_at(settings: &Settings, url: Option<S3Url<'_>>) -> Result<Option<S3>, String> {
    // A URL with an endpoint or credentials implies --etcd-s3.
    let is_reachable = ["etcd-s3-endpoint", "etcd-s3-access-key"].iter().any(|flag| settings.given(flag));
    let is_implied = url.is_some() && is_reachable && !is_s3_turned_off(settings);
    if !settings.bool("etcd-s3") && !is_implied {
        return Ok(None);
    }
    let retention = match settings.given("etcd-s3-retention") {
        true => count(settings, "etcd-s3-retention")?,
        false => inherited_retention(count(settings, "etcd-snapshot-retention")?),
    };
    let (secret, ignored) = (settings.text(CONFIG_SECRET), ignored_config_secret(settings));
    if !secret.is_empty() && ignored.is_none() {
        return match dns1123_subdomain(secret).is_empty() {
            true => Ok(Some(S3 { retention, ..S3::from_config_secret(secret) })),
            false => Err(format!("--{CONFIG_SECRET}: {secret:?} is not a valid Secret name")),
        };
    }
    let text = |flag: &str| settings.text(flag).to_owned();
    let (bucket, folder) = match url {
        Some(url) => (url.bucket.to_owned(), url.folder.to_owned()),
        None => (text("etcd-s3-bucket"), text("etcd-s3-folder")),
    };
    if bucket.is_empty() {
        let ignored = ignored.map(|warning| format!("; {warning}")).unwrap_or_default();
        return Err(format!("--etcd-s3 needs --etcd-s3-bucket{ignored}"));
    }
    Ok(Some(S3 {
        endpoint: text("etcd-s3-endpoint"),
        endpoint_ca: text("etcd-s3-endpoint-ca"),
        skip_ssl_verify: settings.bool("etcd-s3-skip-ssl-verify"),
        insecure: settings.bool("etcd-s3-insecure"),
        access_key: text("etcd-s3-access-key"),
        secret_key: text("etcd-s3-secret-key"),
        session_token: text("etcd-s3-session-token"),
        bucket,
        bucket_lookup: text("etcd-s3-bucket-lookup-type"),
        region: text("etcd-s3-region"),
        folder,
        proxy: text("etcd-s3-proxy"),
        timeout: settings.duration("etcd-s3-timeout"),
        retention,
    }))
}

/// The value of a flag that must not be negative.
pub(crate) fn count(settings: &Settings, flag: &str) -> Result<usize, String> {
    usize::try_from(settings.int(flag)).map_err(|_| format!("--{flag} must not be negative"))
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

    fn layered(file: &str, line: &str) -> Settings {
        let config = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&config, file).unwrap();
        let named = format!("--config={}", config.path().display());
        let arguments = line.split_whitespace().map(str::to_owned).chain([named]);
        let Ok(Request::Run(settings)) = Settings::parse_layers(&SERVER, arguments, []) else {
            panic!("the flags are refused");
        };
        settings
    }

    #[test]
    fn a_flag_overrides_what_the_file_says_of_compression_by_either_name() {
        let (zstd, on) = ("etcd-snapshot-compression: zstd", "etcd-snapshot-compress: true");
        for (file, line, expected) in [
            (zstd, "", Compression::Zstd),
            (zstd, "--etcd-snapshot-compress=false", Compression::None),
            (zstd, "--etcd-snapshot-compress", Compression::Zstd),
            (on, "", Compression::Zip),
            (on, "--etcd-snapshot-compress=false", Compression::None),
            (on, "--etcd-snapshot-compression=none", Compression::None),
            ("etcd-snapshot-compression: none", "--etcd-snapshot-compress", Compression::Zip),
            ("etcd-snapshot-compress: false", "--etcd-snapshot-compression=zstd", Compression::Zstd),
        ] {
            assert_eq!(compression(&layered(file, line)), Ok(Some(expected)), "{file}, {line}");
        }
        assert!(
            compression(&layered(on, "--etcd-snapshot-compress --etcd-snapshot-compression=none")).is_err()
        );
    }

    #[test]
    fn false_overrides_the_file_for_every_boolean() {
        let booleans = SERVER.flags.iter().filter(|flag| flag.kind == crate::cli::flag::Kind::Bool);
        for name in booleans.map(|flag| flag.name) {
            assert!(!layered(&format!("{name}: true"), &format!("--{name}=false")).bool(name), "{name}");
        }
    }

    #[test]
    fn a_url_names_the_bucket_and_the_folder() {
        let place = |file: &str, line: &str, url: &str| {
            let s3 = s3_at(&layered(file, line), S3Url::parse(url).unwrap()).unwrap();
            s3.map(|s3| format!("{}/{}", s3.bucket, s3.folder))
        };
        let own = "etcd-s3: true\netcd-s3-bucket: own\netcd-s3-folder: here\netcd-s3-endpoint: minio";
        assert_eq!(place(own, "", "name").unwrap(), "own/here");
        assert_eq!(place(own, "", "s3://b/f/g/name").unwrap(), "b/f/g");
        assert_eq!(place(own, "", "s3://b/name").unwrap(), "b/");
        assert_eq!(place("debug: false", "--etcd-s3-endpoint=minio", "s3://b/f/name").unwrap(), "b/f");
        assert_eq!(place(own, "--etcd-s3=false", "s3://b/name"), None);
    }

    #[test]
    fn a_config_secret_is_used_only_without_other_s3_flags_and_with_an_api_server() {
        let file = "etcd-s3: true\netcd-s3-config-secret: s\netcd-s3-insecure: false\netcd-s3-retention: 9";
        let bucket = |line: &str| s3(&layered(file, line)).map(Option::unwrap);
        assert_eq!(bucket(""), Ok(S3 { retention: 9, ..S3::from_config_secret("s") }));
        assert_eq!(ignored_config_secret(&layered(file, "")), None);
        assert_eq!(bucket("--etcd-s3-bucket=b").unwrap().bucket, "b");
        assert!(
            bucket("--etcd-s3-folder=f").unwrap_err().contains("ignored because --etcd-s3-folder is set")
        );
        let alone = ignored_config_secret(&layered("etcd-s3-config-secret: s", ""));
        assert!(alone.unwrap().contains("without --etcd-s3"));

        let layout = Layout::new(Path::new("/nonexistent"));
        let refusal = |line: &str| snapshots(&layered(file, line), &layout).err().unwrap_or_default();
        assert!(refusal("--cluster-reset-restore-path=newest").contains("cannot be used for a restore"));
        assert!(refusal("--disable-apiserver").contains("--disable-apiserver"));
        assert_eq!(refusal("--cluster-reset-restore-path=newest --etcd-s3=false"), "");
        assert!(places_of(&layered(file, ""), &layout, "s3://b/name").unwrap_err().contains(CONFIG_SECRET));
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
