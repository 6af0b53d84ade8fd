//! The audit log: who did what.

use std::io::{self, Write};
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use skiff_apiserver::audit::Audit;

use crate::client::Server;

const POLICY: &str = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitManagedFields: true
rules:
- {level: RequestResponse, verbs: [create], resources: [{group: '', resources: [configmaps]}]}
- {level: Metadata, resources: [{group: '', resources: [secrets]}], omitStages: [RequestReceived]}
- {level: Metadata, nonResourceURLs: [/version]}
";

/// Keeps what is written.
#[derive(Clone, Default)]
pub(crate) struct Kept(Arc<Mutex<Vec<u8>>>);

impl Write for Kept {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Kept {
    pub(crate) fn take(&self) -> Vec<Value> {
        let text = std::mem::take(&mut *self.0.lock().unwrap());
        let text = String::from_utf8(text).unwrap();
        let events = text.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
        // The server's controllers write at any time.
        events.filter(|event| event["user"]["groups"][1] != "system:serviceaccounts:kube-system").collect()
    }
}

fn stages(events: &[Value]) -> Vec<&str> {
    events.iter().map(|event| event["stage"].as_str().unwrap()).collect()
}

#[tokio::test]
async fn what_the_policy_names_is_written_down() {
    let kept = Kept::default();
    let audit = Audit::new(POLICY.as_bytes(), Box::new(kept.clone())).unwrap();
    let server = Server::with_audit(Some(audit)).await;
    server.config_map("a", json!({})).await;
    server.get("/api/v1/namespaces/default/configmaps/a").await.good();
    let events = kept.take();
    assert_eq!(stages(&events), ["RequestReceived", "ResponseComplete"]);
    let made = &events[1];
    assert_eq!(made["auditID"], events[0]["auditID"]);
    assert_eq!((&made["verb"], &made["user"]["username"]), (&json!("create"), &json!("system:admin")));
    assert_eq!(
        made["objectRef"],
        json!({"resource": "configmaps", "namespace": "default", "apiVersion": "v1"})
    );
    assert_eq!(made["requestObject"]["metadata"]["name"], "a");
    let answered = &made["responseObject"]["metadata"];
    assert!(answered["uid"].is_string() && answered["managedFields"].is_null(), "{answered}");
    assert_eq!(made["responseStatus"]["code"], 201);

    // Of secrets nothing but that they were asked for.
    let path = "/api/v1/namespaces/default/secrets";
    let headers = ["x-test-certificate: admin", "impersonate-user: jane", "audit-id: mine"];
    let refused = server.call("GET", path, &headers, bytes::Bytes::new()).await;
    assert_eq!((refused.code, &refused.headers["audit-id"]), (403, &"mine".parse().unwrap()));
    let events = kept.take();
    assert_eq!(stages(&events), ["ResponseComplete"]);
    assert_eq!(events[0]["impersonatedUser"]["username"], "jane");
    assert_eq!(events[0]["user"]["username"], "system:admin");
    assert_eq!(events[0]["annotations"]["authorization.k8s.io/decision"], "forbid");
    assert!(events[0]["responseObject"].is_null());

    server.get("/version").await.good();
    assert_eq!(kept.take()[1]["requestURI"], "/version");

    let headers = ["x-test-certificate: kube-scheduler", "impersonate-user: system:admin"];
    assert_eq!(server.call("GET", "/version", &headers, bytes::Bytes::new()).await.code, 403);
    let refused = kept.take().pop().unwrap();
    assert_eq!(
        (&refused["user"]["username"], &refused["responseStatus"]["code"]),
        (&json!("system:kube-scheduler"), &json!(403))
    );

    let watch = server.watch(&format!("{path}?watch=1")).await;
    assert_eq!(stages(&kept.take()), ["ResponseStarted"]);
    drop(watch);
    let events = loop {
        let events = kept.take();
        if !events.is_empty() {
            break events;
        }
        tokio::task::yield_now().await;
    };
    assert_eq!(stages(&events), ["ResponseComplete"]);
}
