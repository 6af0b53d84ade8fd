//! The wiring of [`skiff_control_plane::reset::drill`]: starts the restored member, on Unix sockets only.

use std::path::Path;

use serde_json::Value;
use skiff_control_plane::reset::drill::{Drill, data_dir};
use skiff_control_plane::{k3s_datastore, snapshots};
use skiff_sql::endpoint::Endpoint;
use skiff_store_tools::etcdutl::ScratchDir;

use super::reset::{member_builder, new_member, options};
use super::service::Inherited;
use crate::cli::server::SERVER;
use crate::cli::table::ETCD;
use crate::cli::{Request, Settings};
use crate::config::Config as EtcdConfig;
use crate::etcd::Running;
use crate::process;

/// Tests the restore that `skiff server` would do with these arguments, and returns the report.
///
/// # Errors
/// That restore would fail, or the restored data differs.
pub(crate) async fn drill(restore: Inherited) -> Result<Value, String> {
    let parsed = Settings::parse_layers(&SERVER, restore.arguments, process::environment());
    let Request::Run(flags) = parsed.map_err(|error| error.to_string())? else {
        return Err("see skiff etcd-snapshot --help".to_owned());
    };
    let config = super::configure(&flags, restore.has_token)?;
    let request =
        config.reset.as_ref().and_then(|reset| reset.restore.as_ref()).ok_or("specify a snapshot")?;
    if let Some(Endpoint::Sqlite(sqlite)) = &config.datastore {
        k3s_datastore::refuse_sqlite(&sqlite.path).await?;
    }
    let (identity, new_member) = new_member(&config)?;
    let layout = &config.layout;
    let repository = snapshots::repository_for(&config.snapshots.places, layout, &request.path)?;
    let sockets = ScratchDir::new(None).map_err(|error| error.to_string())?;
    let member_config = || settings(&data_dir(layout), sockets.path());
    let mut drill =
        Drill::restore(&repository, layout, request, member_builder(member_config()?, Some(0))).await?;
    drill.check(&options(&config, &identity, &new_member), &config.reset_policy).await?;
    let mut member = Running::start(member_config()?).await?;
    let comparison = drill.verify(&*member.node()).await;
    member.stop().await;
    Ok(drill.report(comparison?))
}

/// A single-member cluster that listens only on Unix sockets.
fn settings(data_dir: &Path, sockets: &Path) -> Result<EtcdConfig, String> {
    let flags = [
        format!("--data-dir={}", data_dir.display()),
        format!("--listen-client-urls=unix://{}", sockets.join("client").display()),
        format!("--listen-peer-urls=unix://{}", sockets.join("peer").display()),
        "--advertise-client-urls=http://localhost:2379".to_owned(),
        "--initial-cluster-token=drill".to_owned(),
    ];
    match Settings::parse(&ETCD, flags, []) {
        Ok(Request::Run(settings)) => EtcdConfig::from_settings(&settings),
        _ => Err("invalid configuration for the restored member".to_owned()),
    }
}
