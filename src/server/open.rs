//! Opens the datastore that the flags select, joining a cluster first where needed.

use std::sync::Arc;

use skiff_control_plane::etcd::member::{self, EtcdMember};
use skiff_control_plane::etcd::rejoin;
use skiff_control_plane::etcd::remote::{self, JoinOptions};
use skiff_control_plane::identity::Guard;
use skiff_control_plane::join::{attempt, check_same_cluster};
use skiff_control_plane::pki::{Ca, Pki};
use skiff_control_plane::startup::{ensure_certificates, warn_replaced};
use skiff_control_plane::supervisor::{MemberRequest, Role};
use skiff_control_plane::{k3s_datastore, replacement};

use super::config::Config;
use super::datastore::Data;
use super::identity::ServerIdentity;
use super::lifecycle::Ended;
use crate::etcd::Running;

/// Opens the datastore, with the certificates that it needs: own ones, or those of
/// the cluster that is joined.
pub(super) async fn open(
    config: &Config,
    identity: &ServerIdentity,
    pki: &Arc<Pki>,
    guard: &Guard,
) -> Result<Data, Ended> {
    if let Some(datastore) = &config.datastore {
        guard.check_database().await?;
        return Ok(Data::external(datastore, config).await?);
    }
    k3s_datastore::check_state_db(&config.layout, config.server.is_none() && !config.layout.has_member())
        .await?;
    if config.role == Role::ControlPlane {
        let mut token = config.join_token()?;
        // One that has a member is checked when it retires that.
        let joins = !config.layout.endpoints().exists() && !config.layout.has_member();
        if let (Some(server), Some(token), true) = (&config.server, &mut token, joins) {
            guard.check_joining(server).await?;
            *token = rejoin::working_token(&config.layout, server, token.clone()).await;
        }
        let options = JoinOptions {
            layout: &config.layout,
            server: config.server.clone(),
            token,
            settings: &config.settings,
            node: &identity.node,
            supervisor: &identity.supervisor,
        };
        return Ok(Data::Remote(remote::join(options, pki).await?));
    }
    if config.server.is_none() && !config.layout.has_member() {
        remote::check_never_remote(&config.layout)?;
    }
    let token = config.join_token()?;
    let rejoins = match guard.is_accepting() && !config.layout.has_member() {
        true => Ok(None),
        false => rejoin::prepare(&config.layout, pki, config.server.as_ref(), token.as_ref()).await,
    };
    let joins = rejoins.map_err(|error| error.to_string())?.or(config.server.clone().zip(token));
    let has_member = config.layout.has_member();
    let is_server_checked = guard.check_member().await?;
    match &joins {
        _ if has_member => {}
        Some((server, _)) => guard.check_joining(server).await?,
        None => guard.check_founding().await?,
    }
    let own =
        EtcdMember { name: member::name(&config.layout, &identity.node)?, address: identity.etcd_address };
    let mut members = attempt::unfinished(&config.layout)?;
    match &joins {
        Some((server, token)) if has_member && pki.has_cas() => {
            if !is_server_checked {
                check_same_cluster(server, token, &pki.bundle(Ca::Server)?).await?;
                replacement::check(&config.layout, server, pki).await?;
            }
            tracing::info!("--server has no effect: this server is already an etcd member");
        }
        Some((server, token)) if has_member => attempt::fetch_cas(server, token, pki).await?,
        Some((server, token)) => {
            let member = MemberRequest {
                node: identity.node.clone(),
                instance: own.name.clone(),
                peer_urls: vec![own.peer_url()],
                address: identity.supervisor.clone(),
            };
            let token = rejoin::working_token(&config.layout, server, token.clone()).await;
            let joined = attempt::run(&config.layout, &config.settings, server, &token, member).await?;
            let replaced = joined.bundle.write(pki)?;
            warn_replaced(&replaced);
            attempt::mark_joining(&config.layout, &joined.members)?;
            members = Some(joined.members);
        }
        None if has_member && !pki.has_cas() => tracing::warn!(
            "CA files are missing although the datastore exists: a single server recovers them from the datastore; \
             with several servers, pass --server and --token to fetch them from another"
        ),
        None => {}
    }
    ensure_certificates(pki).await?;
    let settings = super::member::settings(
        config,
        pki,
        &own,
        members.as_deref(),
        config.expose_metrics,
        &config.etcd_args,
    )?;
    if !config.etcd_args.is_empty() {
        settings.warnings.iter().for_each(|warning| tracing::warn!("--etcd-arg: {warning}"));
    }
    let running = Running::start(settings).await?;
    running.node().allow_early_reconfiguration();
    Ok(Data::Embedded(Box::new(running)))
}
