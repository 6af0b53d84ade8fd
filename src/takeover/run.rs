//! The steps of a takeover. Everything is read, converted and checked before the target is written.

use std::path::{Path, PathBuf};

use skiff_agent::layout::PASSWORD_FILE;
use skiff_control_plane::files;
use skiff_control_plane::layout::Layout;
use skiff_files::try_blocking;
use skiff_store_tools::etcdutl::ScratchDir;
use skiff_takeover::manifests::UserFiles;
use skiff_takeover::{
    Cluster, Commands, ConfigFile, Error, K3s, Options, Report, Target, invalid_settings, is_empty,
};

use super::{TakeoverArgs, remove};
use crate::agent;
use crate::cli::agent::AGENT;
use crate::cli::server::SERVER;
use crate::process;
use crate::server::config::secret;
use crate::server::takeover::NewServer;

/// The most keys that a line of the report names.
const MAX_NAMED: usize = 10;

pub(super) async fn run(args: TakeoverArgs) -> Result<(), String> {
    let TakeoverArgs { dry_run, settings_only, remove_k3s, .. } = args;
    let options = args.into_options()?;
    let commands = Commands {
        server: &SERVER,
        agent: &AGENT,
        token: |settings| secret(settings, "token").ok().flatten(),
    };
    let k3s = K3s::read(&options, &commands)?;
    let joins = k3s.is_agent || settings_only || options.server.is_some();
    if joins && !k3s.is_agent && options.server.is_none() && options.datastore_endpoint.is_none() {
        return Err(
            "--settings-only needs --server or --datastore-endpoint: those of the cluster to join".to_owned()
        );
    }
    k3s.check_apart(&options)?;
    if remove_k3s {
        return remove::run(&options, k3s, dry_run);
    }
    Target::check(&options.data_dir, &options.config)?;
    let source = (!joins).then(|| k3s.source(options.from.as_deref())).transpose()?;
    let work_dir = files::folder_of(&Layout::new(&options.data_dir).unfinished_takeover()).to_owned();
    let lock = (!dry_run).then(|| process::lock_dir("takeover directory", &work_dir)).transpose()?;
    let parent = options.scratch_dir.as_deref().or(lock.as_ref().map(|_| work_dir.as_path()));
    let temporary = ScratchDir::new(parent).map_err(|error| error.to_string())?;
    // The copies contain Secrets and keys.
    let scratch = temporary.path().join("private");
    files::make_dir(&scratch)?;

    let mut config = ConfigFile::new(&k3s, &options, joins)?;
    let user_files = UserFiles::find(&k3s.data_dir).map_err(|error| error.to_string())?;
    if user_files.skipped().contains("coredns") {
        config.keep_coredns();
    }
    let mut cluster = None;
    if let Some(source) = &source {
        let server =
            NewServer::new(&config.settings(&scratch)?).map_err(|problem| invalid_settings(&problem))?;
        let (passwords, keys) = (k3s.passwords(&options)?, server.encryption_config()?);
        println!("Reading {source}");
        let failed = |error: Error| format!("{source}: {error}");
        let replica = source.read(&scratch).await.map_err(failed)?;
        let converted = Cluster::convert(replica, passwords, keys, user_files.skipped(), &scratch).await;
        config.complete(&cluster.insert(converted.map_err(failed)?).survey);
    }
    config.keep_storage_path();
    let mut written = host_files(&k3s, &options, &mut config, &scratch)?;
    let settings = config.settings(&scratch)?;
    let server = match k3s.is_agent {
        true => agent::check_settings(&settings).map(|()| None),
        false => NewServer::new(&settings).map(Some),
    };
    let server = server.map_err(|problem| invalid_settings(&problem))?;

    // Again, under the lock: reading may have taken long.
    let target = Target::check(&options.data_dir, &options.config)?;
    written.iter().try_for_each(|(path, contents)| target.check_file(path, contents))?;
    for name in user_files.paths() {
        target.check_copy(&k3s.data_dir.join(name), &options.data_dir.join(name))?;
    }
    written.push((options.config.clone(), config.text().into_bytes()));
    let mut places: Vec<String> = written.iter().map(|(path, _)| path.display().to_string()).collect();
    if let Some(database) = server.as_ref().and_then(NewServer::datastore).filter(|_| !joins) {
        let is_free = target.has_written(&database.to_string())
            || is_empty(database).await.map_err(|error| format!("--datastore-endpoint: {error}"))?;
        if !is_free {
            return Err(format!(
                "{database} is not empty: Skiff needs a database of its own, apart from K3s's"
            ));
        }
        places.push(database.to_string());
    }
    cluster.iter().for_each(|cluster| describe(&cluster.report));
    println!("Settings: {}", config.keys().join(", "));
    println!("Files to write: {}", places.join(", "));
    list(
        "Files to copy",
        &user_files.paths().iter().map(|path| path.display().to_string()).collect::<Vec<_>>(),
    );
    let mut notes =
        [&k3s.notes[..], &config.notes, server.as_ref().map_or(&[], NewServer::warnings)].concat();
    notes.extend(skiff_takeover::notes(
        &k3s.data_dir,
        &user_files,
        cluster.as_ref().map(|cluster| &cluster.survey),
    ));
    notes.sort();
    notes.dedup();
    notes.iter().for_each(|note| println!("Note: {note}"));
    if dry_run {
        println!("This was a dry run: nothing was changed.");
        return Ok(());
    }

    let (from, to, snapshot) =
        (k3s.data_dir.clone(), options.data_dir.clone(), cluster.as_ref().map(|one| one.snapshot.clone()));
    let target = try_blocking(move || {
        target.begin(places)?;
        written.iter().try_for_each(|(path, contents)| files::write(path, contents))?;
        user_files.copy(&from, &to).map_err(|error| error.to_string())?;
        cluster
            .iter()
            .try_for_each(|cluster| cluster.install(&target.layout))
            .map_err(|error| error.to_string())?;
        Ok(target)
    });
    let target = target.await?;
    if let (Some(server), Some(snapshot)) = (&server, &snapshot) {
        server.restore(snapshot).await?;
    }
    target.finish()?;
    println!(
        "Done; K3s's files are unchanged. Disable K3s's service, stop its pods with k3s-killall.sh, and start\n  {} \
         --config {}",
        k3s.table.command,
        options.config.display()
    );
    Ok(())
}

/// The node's files, at the paths where the server or agent will look for them.
fn host_files(
    k3s: &K3s,
    options: &Options,
    config: &mut ConfigFile<'_>,
    scratch: &Path,
) -> Result<Vec<(PathBuf, Vec<u8>)>, String> {
    let node_dir =
        agent::node_options(&config.settings(scratch)?, &options.data_dir, &mut Vec::new()).node_dir;
    let id = if k3s.is_agent { node_dir.join("id") } else { Layout::new(&options.data_dir).node_id() };
    config.host_files(options, node_dir.join(PASSWORD_FILE), id)
}

fn describe(report: &Report) {
    println!(
        "{} objects at revision {}, {} of them encrypted Secrets; {} node passwords; the CAs, keys and tokens",
        report.objects, report.revision, report.encrypted, report.node_passwords
    );
    list("Left out, as Skiff has these components built in", &report.dropped);
    list("Without K3s's finalizers", &report.changed);
    list("Copied, but not decodable as a kind that Skiff serves", &report.undecodable);
}

fn list(what: &str, names: &[String]) {
    if !names.is_empty() {
        let more = if names.len() > MAX_NAMED { ", ..." } else { "" };
        println!("{what} ({}): {}{more}", names.len(), names[..names.len().min(MAX_NAMED)].join(", "));
    }
}
