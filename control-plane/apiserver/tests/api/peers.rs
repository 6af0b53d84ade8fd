//! Requests for what only another server serves.

use axum::Extension;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use skiff_apiserver::Config;
use skiff_apiserver::auth::FrontProxyName;
use skiff_store_api::StoreExt;
use skiff_store_api::pb::etcdserverpb::PutRequest;

use crate::client::Server;
use crate::node::ADMIN;
use crate::program;

#[tokio::test]
async fn a_disabled_api_is_discovered_at_a_peer_and_proxied_once() {
    let first = Server::start().await;
    let router = first.api.router().layer(Extension(FrontProxyName("system:auth-proxy".to_owned())));
    let (address, ca) = program::start(&["127.0.0.1"], router).await;
    // A server on loopback takes no master lease. The one under test shares the first one's, and so skips it.
    let (key, value) = ("/skiff/masterleases/1".into(), address.to_string().into());
    first.store.put(PutRequest { key, value, ..PutRequest::default() }).await.unwrap();
    let mut config = Config::default();
    config.runtime_config.set("batch/v1", false);
    config.peer_ca_bundle = Some(STANDARD.decode(ca).unwrap());
    let server = first.peer("192.0.2.1:6443", config).await;

    let jobs = "/apis/batch/v1/jobs";
    assert_eq!(server.get(jobs).await.good()["kind"], "JobList");
    assert_eq!(
        server.call("GET", jobs, &[ADMIN, "x-kubernetes-peer-proxied: true"], Bytes::new()).await.code,
        404
    );
    for (profile, is_listed) in [("", true), (";profile=nopeer", false)] {
        let accept =
            format!("accept: application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList{profile}");
        let groups = server.call("GET", "/apis", &[ADMIN, &accept], Bytes::new()).await.good();
        assert_eq!(groups.to_string().contains("cronjobs"), is_listed);
    }
}
