//! Requests that a kubelet or a pod serves: logs, exec, attach, port-forward and the proxies.
//! Upstream: `ConnectResource` in apiserver/pkg/endpoints/handlers, pkg/registry/core/{pod,node,service}/rest.
//!
//! * `route`: their paths. `options`: their queries.
//! * `location`: resolves the node, address and container.
//! * `transport`: one HTTP/1.1 request through a node.
//! * `streams`: logs, exec, attach, port-forward. `proxy`: the three proxies.
//! * `session`: how long a response or an upgraded connection lives.
//! * `kubelet_client`: requests of the server's own components, on the same transport.
//!
//! They are long-running: they take no seat of priority and fairness, and have no deadline.

mod kubelet_client;
mod location;
mod options;
mod proxy;
mod route;
mod session;
mod streams;
mod transport;
mod watch;

use axum::body::Body;
use axum::http::request::Parts;
use axum::response::Response;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::options::{PortForwardOptions, ProxyOptions, RemoteCommandOptions};
pub(super) use self::route::Route;
pub(super) use self::session::Session;
pub(super) use self::watch::WatchSocket;
use super::RequestState;
use super::metrics::RequestLabels;
use super::path::Parameters;
use crate::admission::ConnectAttributes;
use crate::audit::AuditEvent;
use crate::auth::{AuthorizerAttributes, User};
use crate::error::{Error, Result};
use crate::request::RequestContext;
use crate::resource::Connector;
use crate::server::ApiServer;

/// Whether a client expects the request to have no effect. A proxy's query is also its backend's, so only the API's
/// own value counts there; upstream refuses any.
fn asks_for_dry_run(connector: Connector, parts: &Parts) -> bool {
    let parameters = Parameters::of(&parts.uri).unwrap_or_default();
    connector != Connector::Log
        && parameters.all("dryRun").any(|value| value == "All" || !connector.is_proxy())
}

impl ApiServer {
    /// Authorizes, admits and forwards a request. `users` are the effective and the authenticated user.
    pub(super) async fn serve_connect(
        &self,
        route: Route,
        users: (User, Option<&User>),
        parts: Parts,
        body: Body,
        state: &mut RequestState,
    ) -> Result<Response> {
        let (user, real) = users;
        let target = &route.target;
        state.metric_labels = RequestLabels::connect(&target.resource, route.connector);
        let authz = AuthorizerAttributes {
            resource: &target.resource.plural,
            subresource: route.connector.name(),
            namespace: &target.namespace,
            name: &target.name,
            ..AuthorizerAttributes::of(&user, route.verb)
        };
        let audit = self.audit.as_ref().zip(real);
        state.audit_event = audit.and_then(|(audit, real)| audit.begin(&parts, real, &authz, "v1"));
        crate::audit::confirm(&mut state.audit_event).await?;
        self.authorizer.check_version(&authz, "v1").await?;
        // A WebSocket handshake is a GET, which must not let a user with only `get` run commands.
        // Through the node proxy it would reach the kubelet with this server's rights.
        let upgrades_to_kubelet =
            route.connector == Connector::NodeProxy && parts.headers.contains_key("upgrade");
        if upgrades_to_kubelet
            || matches!(route.connector, Connector::Attach | Connector::Exec | Connector::PortForward)
        {
            self.authorizer.check(&AuthorizerAttributes { verb: "create", ..authz }).await?;
        }
        state.audit_event.iter_mut().for_each(AuditEvent::allow);
        if asks_for_dry_run(route.connector, &parts) {
            return Err(Error::bad_request("dryRun is not supported"));
        }
        let ctx = super::options::context(user, &parts);
        let session = Session::new(self.stop.clone());
        let response = session.until_stop(self.connect_to(&route, &ctx, &session, parts, body)).await;
        state.warnings = ctx.warnings.into_inner();
        Ok(session.attach(response.ok_or_else(session::stopping)??))
    }

    async fn connect_to(
        &self,
        route: &Route,
        ctx: &RequestContext,
        session: &Session,
        parts: Parts,
        body: Body,
    ) -> Result<Response> {
        let query = || Parameters::of(&parts.uri);
        match route.connector {
            Connector::Log => self.logs(route, &query()?, session, parts).await,
            Connector::Attach | Connector::Exec => {
                let options = RemoteCommandOptions::read(route.connector, &query()?);
                let options = self.admit_options(route, ctx, options).await?;
                self.remote_command(route, &options, session, parts).await
            }
            Connector::PortForward => {
                let options = self.admit_options(route, ctx, PortForwardOptions::read(&query()?)?).await?;
                self.port_forward(route, &options, session, parts).await
            }
            Connector::PodProxy | Connector::ServiceProxy | Connector::NodeProxy => {
                let options = self.admit_options(route, ctx, ProxyOptions::read(&route.path)).await?;
                self.proxy_request(route, &options, session, parts, body).await
            }
        }
    }

    /// The options as CONNECT admission leaves them.
    async fn admit_options<T: Serialize + DeserializeOwned>(
        &self,
        route: &Route,
        ctx: &RequestContext,
        options: T,
    ) -> Result<T> {
        let mut object = serde_json::to_value(options).map_err(Error::internal)?;
        object["kind"] = route.connector.kind().into();
        object["apiVersion"] = "v1".into();
        let attrs = ConnectAttributes {
            writer: ctx,
            target: &route.target,
            connector: route.connector,
            options: &mut object,
        };
        self.engine.admit_connect(attrs).await?;
        let invalid = |error| {
            Error::internal(format!("admission produced an invalid {}: {error}", route.connector.kind()))
        };
        serde_json::from_value(object).map_err(invalid)
    }
}
