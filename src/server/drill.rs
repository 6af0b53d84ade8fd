//! The wiring of [`skiff_control_plane::reset::drill`]: starts the restored member, on Unix sockets only.

use std::path::Path;

use serde_json::Value;
use skiff_backup::Repository;
use skiff_control_plane::layout::Layout;
use skiff_control_plane::reset::Restore;
use skiff_control_plane::reset::drill::{Drill, data_dir};
use skiff_store_tools::etcdutl::ScratchDir;

use super::reset::member_builder;
use crate::cli::table::ETCD;
use crate::cli::{Request, Settings};
use crate::config::Config as EtcdConfig;
use crate::etcd::Running;

/// Test-restores a snapshot, and returns the report.
///
/// # Errors
/// The snapshot cannot be restored, or the restored data differs.
pub(crate) async fn drill(
    repository: &Repository,
    layout: &Layout,
    request: &Restore,
) -> Result<Value, String> {
    let sockets = ScratchDir::new(None).map_err(|error| error.to_string())?;
    let config = || settings(&data_dir(layout), sockets.path());
    let drill = Drill::restore(repository, layout, request, member_builder(config()?, Some(0))).await?;
    let mut member = Running::start(config()?).await?;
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
