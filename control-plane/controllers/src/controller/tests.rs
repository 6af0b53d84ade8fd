use std::sync::atomic::{AtomicU32, Ordering};

use serde_json::json;
use skiff_apiserver::auth::ServiceKeys;
use skiff_apiserver::storage::Keys;
use skiff_apiserver::{ApiServer, Client, Options};
use skiff_store::clock::SystemClock;
use skiff_store::engine::mem::MemEngine;
use skiff_store::local::{LocalConfig, LocalStore};
use tokio::sync::{mpsc, watch};

use super::*;
use crate::events::Recorder;

/// A controller of ConfigMaps that does what their names say.
struct Faulty {
    maps: Lister,
    attempts: AtomicU32,
    reconciled: mpsc::UnboundedSender<(String, Instant)>,
}

#[async_trait]
impl Controller for Faulty {
    fn name(&self) -> &'static str {
        "faulty"
    }

    fn follows(&self) -> Vec<&Lister> {
        vec![&self.maps]
    }

    fn due(&self, _: &str, change: &Change) -> Vec<Key> {
        let mut keys = itself(change);
        assert_ne!(keys[0].name, "a-panics-when-seen");
        keys.retain(|key| key.namespace == "default");
        keys
    }

    async fn reconcile(&self, work: &Work, key: &Key) -> Result<Option<Duration>> {
        self.reconciled.send((key.name.clone(), Instant::now())).unwrap();
        if key.name == "writes-and-panics" {
            let attempt = self.attempts.fetch_add(1, Ordering::Relaxed).to_string();
            let note = move |map: &mut serde_json::Value| {
                map["data"] = json!({ "attempt": attempt });
                Ok(())
            };
            work.edit(&self.maps, key, "", note).await?;
            panic!("as the name says");
        }
        Ok(None)
    }
}

#[tokio::test]
async fn a_panic_is_retried_with_back_off_and_stops_no_other_object() {
    let clock = Arc::new(SystemClock::default());
    let key = rcgen::KeyPair::generate().unwrap();
    let (_stop, stop) = watch::channel(false);
    let server = ApiServer::new(Options {
        store: LocalStore::open(Arc::new(MemEngine::new()), LocalConfig::default(), clock).unwrap(),
        keys: ServiceKeys { signing: key.serialize_pem(), checking: vec![key.public_key_pem()] },
        encryption: Keys::default(),
        audit: None,
        authorities: String::new(),
        proxy: None,
        issuer: "https://kubernetes.default.svc".to_owned(),
        address: "127.0.0.1:6443".to_owned(),
        reached: None,
        ranges: None,
        seats: skiff_apiserver::SEATS,
        version: "0".to_owned(),
        stop,
    });
    let server = server.unwrap();
    server.prepare().await;
    let client = Client::new(server, "system:admin", "tests");
    let maps = Lister::new(&client, "", "configmaps").unwrap();
    for name in ["a-panics-when-seen", "writes-and-panics", "well"] {
        client.create(&maps.resource, "default", json!({ "metadata": { "name": name } })).await.unwrap();
    }
    let (reconciled, mut seen) = mpsc::unbounded_channel();
    let tools = Tools { events: Recorder::new(client.clone()).unwrap().0, client };
    tokio::spawn(run(Arc::new(Faulty { maps, attempts: AtomicU32::new(0), reconciled }), tools));
    let (mut retries, mut well) = (Vec::new(), 0);
    while retries.len() < 6 {
        match tokio::time::timeout(Duration::from_secs(120), seen.recv()).await.unwrap().unwrap() {
            (name, _) if name == "well" => well += 1,
            (_, time) => retries.push(time),
        }
    }
    assert_eq!(well, 1, "the controller was not restarted");
    assert!(retries[5] - retries[4] >= Duration::from_millis(800), "{retries:?}");
}
