//! A device plugin and a DRA driver on real sockets.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, StreamExt};
use parking_lot::Mutex;
use serde_json::{Value, json};
use skiff_csi::plugin_channel;
use skiff_kube::core::Pod;
use skiff_kube::{ByteStream, Client, Task};
use skiff_test_support::wait::{Poll, expect_eq, expect_that};
use tokio::io::AsyncWriteExt;
use tokio::net::{UnixListener, UnixStream};
use tonic::service::Routes;
use tonic::{Request, Response, Status};

use crate::pb::dra::dra_plugin_server::{DraPlugin, DraPluginServer};
use crate::pb::health::dra_resource_health_server::{DraResourceHealth, DraResourceHealthServer};
use crate::pb::podresources::pod_resources_lister_client::PodResourcesListerClient;
use crate::pb::v1beta1::device_plugin_server::{DevicePlugin, DevicePluginServer};
use crate::pb::v1beta1::registration_client::RegistrationClient;
use crate::pb::v1beta1::{
    AllocateResponse, Device, DeviceIds, DeviceIdsByContainer, DeviceList, Empty, Options, PreferenceRequest,
    RegisterRequest,
};
use crate::pb::{dra, health, podresources};
use crate::{Config, Devices, Error, RunOptions, grpc};

const GPU: &str = "example.com/gpu";

type Reply<T> = Result<Response<T>, Status>;

/// The plugin, the driver and the API server, with the calls that they have had.
#[derive(Clone, Default)]
struct Fake(Arc<Mutex<Vec<String>>>);

impl Fake {
    fn calls(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock())
    }

    fn listen(&self, socket: &Path) -> Task {
        let routes = Routes::new(DevicePluginServer::new(self.clone()))
            .add_service(DraResourceHealthServer::new(self.clone()))
            .add_service(DraPluginServer::new(self.clone()));
        Task::spawn(grpc::serve_on(UnixListener::bind(socket).unwrap(), routes))
    }
}

#[tonic::async_trait]
impl DevicePlugin for Fake {
    type ListAndWatchStream = BoxStream<'static, Result<DeviceList, Status>>;

    async fn get_device_plugin_options(&self, _: Request<Empty>) -> Reply<Options> {
        Ok(Response::new(Options { pre_start_required: true, get_preferred_allocation_available: true }))
    }

    async fn list_and_watch(&self, _: Request<Empty>) -> Reply<Self::ListAndWatchStream> {
        let devices = [("a", "Healthy"), ("b", "Healthy"), ("c", "Healthy"), ("d", "Unhealthy")];
        let devices =
            devices.map(|(id, health)| Device { id: id.into(), health: health.into(), topology: None });
        Ok(Response::new(
            stream::iter([Ok(DeviceList { devices: devices.into() })]).chain(stream::pending()).boxed(),
        ))
    }

    async fn get_preferred_allocation(&self, _: Request<PreferenceRequest>) -> Reply<DeviceIdsByContainer> {
        Ok(Response::new(DeviceIdsByContainer {
            containers: vec![DeviceIds { ids: vec!["d".into(), "c".into()] }],
        }))
    }

    async fn allocate(&self, request: Request<DeviceIdsByContainer>) -> Reply<AllocateResponse> {
        let ids = request.get_ref().containers[0].ids.concat();
        self.0.lock().push(format!("allocate {ids}"));
        let options = RunOptions { envs: [("IDS".to_owned(), ids)].into(), ..RunOptions::default() };
        Ok(Response::new(AllocateResponse { containers: vec![options] }))
    }

    async fn pre_start_container(&self, request: Request<DeviceIds>) -> Reply<Empty> {
        self.0.lock().push(format!("start {}", request.get_ref().ids.concat()));
        Ok(Response::new(Empty {}))
    }
}

#[tonic::async_trait]
impl DraPlugin for Fake {
    async fn node_prepare_resources(&self, request: Request<dra::Claims>) -> Reply<dra::PrepareResponse> {
        self.0.lock().push("prepare".to_owned());
        let devices = ["one", "two/small"].map(|request| dra::Device {
            requests: vec![request.into()],
            cdi_ids: vec![format!("{GPU}={request}")],
            ..dra::Device::default()
        });
        let prepared = dra::Prepared { devices: devices.into(), error: String::new() };
        Ok(Response::new(dra::PrepareResponse {
            claims: [(request.get_ref().claims[0].uid.clone(), prepared)].into(),
        }))
    }

    async fn node_unprepare_resources(&self, request: Request<dra::Claims>) -> Reply<dra::UnprepareResponse> {
        self.0.lock().push("unprepare".to_owned());
        let claims = [(request.get_ref().claims[0].uid.clone(), dra::Unprepared::default())].into();
        Ok(Response::new(dra::UnprepareResponse { claims }))
    }
}

#[tonic::async_trait]
impl DraResourceHealth for Fake {
    type NodeWatchResourcesStream = BoxStream<'static, Result<health::HealthList, Status>>;

    async fn node_watch_resources(&self, _: Request<health::Empty>) -> Reply<Self::NodeWatchResourcesStream> {
        let devices = vec![health::DeviceHealth {
            device: Some(health::DeviceName::default()),
            health: health::Health::Unhealthy.into(),
            timeout_seconds: 3600,
            message: "é".repeat(600),
        }];
        Ok(Response::new(stream::iter([Ok(health::HealthList { devices })]).chain(stream::pending()).boxed()))
    }
}

#[tonic::async_trait]
impl Client for Fake {
    async fn send(&self, request: skiff_kube::Request) -> Result<bytes::Bytes, skiff_kube::Error> {
        if let Some((_, name)) = request.path.split_once("/resourceslices/") {
            self.0.lock().push(format!("{} {name}", request.method));
            return Ok("{}".into());
        } else if request.path.contains("/resourceslices?") {
            let items = ["present", "absent"]
                .map(|name| json!({ "metadata": { "name": name }, "spec": { "driver": name } }));
            return Ok(json!({ "metadata": { "resourceVersion": "1" }, "items": items }).to_string().into());
        }
        let status = json!({
            "allocation": { "devices": { "results": [{ "driver": "example.com" }] } },
            "reservedFor": [{ "uid": "p" }, { "uid": "q" }],
        });
        Ok(json!({ "metadata": { "name": "shared", "uid": "1" }, "status": status }).to_string().into())
    }

    async fn watch(&self, path: String) -> Result<ByteStream, skiff_kube::Error> {
        Err(skiff_kube::Error::not_found(path))
    }
}

fn config(root: &Path, boot_id: &str) -> Config {
    std::fs::create_dir_all(root.join("pods")).unwrap();
    Config {
        root_dir: root.to_owned(),
        plugin_dir: root.join("plugins"),
        node_name: "n".into(),
        boot_id: boot_id.into(),
        client: Arc::new(Fake::default()),
    }
}

fn pod(root: &Path, name: &str, spec: Value) -> Arc<Pod> {
    std::fs::create_dir_all(root.join("pods").join(name)).unwrap();
    let metadata = json!({ "name": name, "namespace": "default", "uid": name });
    Arc::new(serde_json::from_value(json!({ "metadata": metadata, "spec": spec })).unwrap())
}

async fn until<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> T {
    Poll::new(Duration::from_secs(120), Duration::from_millis(10)).until_async(what, async || attempt()).await
}

fn has(devices: &Devices, counts: (usize, usize)) -> Result<(), String> {
    let found: Vec<_> =
        devices.capacity().iter().map(|resource| (resource.capacity, resource.allocatable)).collect();
    expect_eq(found, [counts])
}

fn registration(version: &str, endpoint: &str, resource: &str) -> RegisterRequest {
    RegisterRequest { version: version.into(), endpoint: endpoint.into(), resource_name: resource.into() }
}

/// Registers as grpc-go does after it has dialled a path: with that path as the authority.
async fn register_by_path(socket: &Path) -> UnixStream {
    let sized = |bytes: &[u8]| [&[bytes.len() as u8][..], bytes].concat();
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream][..], payload].concat()
    };
    let headers = [
        vec![0x83, 0x86, 0x45],
        sized(b"/v1beta1.Registration/Register"),
        vec![0x41],
        sized(b"/var/lib/kubelet/device-plugins/kubelet.sock"),
        vec![0x5f],
        sized(b"application/grpc"),
    ];
    let message = [vec![0; 4], sized(&prost::Message::encode_to_vec(&registration("v1beta1", "gpu", GPU)))];
    let preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec();
    let all =
        [preface, frame(4, 0, 0, &[]), frame(1, 4, 1, &headers.concat()), frame(0, 1, 1, &message.concat())];
    let mut stream = UnixStream::connect(socket).await.unwrap();
    stream.write_all(&all.concat()).await.unwrap();
    stream
}

#[tokio::test]
async fn a_device_has_one_pod_across_restarts_and_reboots() {
    let (dir, fake) = (tempfile::tempdir().unwrap(), Fake::default());
    let root = dir.path();
    let asking =
        |name: &str, count: &str| json!([{ "name": name, "resources": { "limits": { GPU: count } } }]);
    let p =
        pod(root, "p", json!({ "initContainers": asking("init", "1"), "containers": asking("main", "2") }));
    let q = pod(root, "q", json!({ "containers": asking("main", "2") }));
    let (devices, active) = (Devices::load(config(root, "1")), vec![p.clone()]);
    let _running = Task::spawn(devices.clone().run(Arc::new(move || active.clone())));
    let sockets = ["plugins", "pod-resources"].map(|name| root.join(name).join("kubelet.sock"));
    let connect = |socket| {
        std::os::unix::net::UnixStream::connect(socket)
            .map(drop)
            .map_err(|error| format!("{socket:?}: {error}"))
    };
    until("the sockets listen", || sockets.iter().try_for_each(connect)).await;

    for (request, cause) in [
        (registration("v1", "gpu", GPU), "v1beta1 is required"),
        (registration("v1beta1", "../gpu", GPU), "must be a socket in"),
        (registration("v1beta1", "gpu", "cpu"), "must be an extended resource"),
    ] {
        let status =
            RegistrationClient::new(plugin_channel(&sockets[0])).register(request).await.unwrap_err();
        assert!(status.message().contains(cause), "{status}");
    }
    assert!(!devices.are_needed_by(&p));
    let plugin = fake.listen(&root.join("plugins/gpu"));
    let _connection = register_by_path(&sockets[0]).await;
    until("the devices are registered", || has(&devices, (4, 3))).await;

    devices.prepare(&p).await.unwrap();
    devices.pre_start("p", "main").await.unwrap();
    assert_eq!(devices.run_options(&p, "main")[0].envs["IDS"], "ca");
    assert_eq!(fake.calls(), ["allocate c", "allocate ca", "start ca"]);
    let listed = PodResourcesListerClient::new(plugin_channel(&sockets[1]))
        .list(podresources::Empty {})
        .await
        .unwrap();
    assert_eq!(listed.get_ref().pods[0].containers[0].devices[1].ids, ["a"]);
    let health = || json!(devices.health(&p, "main"))[0]["resources"][0]["health"].clone();
    assert_eq!(health(), "Healthy");
    drop(plugin);
    until("no device is allocatable", || has(&devices, (4, 0))).await;
    assert_eq!(health(), "Unknown");

    // A restart needs no plugin; a reboot does.
    Devices::load(config(root, "1")).prepare(&p).await.unwrap();
    let rebooted = Devices::load(config(root, "2"));
    assert!(matches!(rebooted.prepare(&p).await, Err(Error::NoPlugin(_))));
    let _plugin = fake.listen(&root.join("new"));
    let _registered =
        crate::plugins::register(&rebooted.0, GPU.into(), root.join("new"), &["v1beta1".into()]).unwrap();
    until("the devices are back", || has(&rebooted, (4, 3))).await;
    assert!(matches!(rebooted.prepare(&q).await, Err(Error::Unavailable { available: 1, .. })));
    rebooted.prepare(&p).await.unwrap();
    assert_eq!(fake.calls(), ["allocate c", "allocate ca"]);
    rebooted.release("p").await.unwrap();
    rebooted.prepare(&q).await.unwrap();
}

#[tokio::test]
async fn without_readable_checkpoints_a_pod_waits_for_the_devices_in_its_status() {
    let (dir, fake) = (tempfile::tempdir().unwrap(), Fake::default());
    let (root, socket) = (dir.path(), dir.path().join("gpu"));
    let _plugin = fake.listen(&socket);
    let asking = |count: &str| json!({ "containers": [{ "name": "main", "resources": { "limits": { GPU: count } } }] });
    let (mut p, q) = (Arc::unwrap_or_clone(pod(root, "p", asking("1"))), pod(root, "q", asking("3")));
    let held = json!([{ "name": GPU, "resources": [{ "resourceID": "b" }] }]);
    let status = json!({ "containerStatuses": [{ "name": "main", "allocatedResourcesStatus": held }] });
    p.status = serde_json::from_value(status).unwrap();
    for damaged in ["", "\0\0\0", r#"{"version":1,"boot"#, r#"{"version":2}"#] {
        for file in ["skiff-device-plugins.json", "pods/p/skiff-devices.json"] {
            std::fs::write(root.join(file), damaged).unwrap();
        }
        let devices = Devices::load(config(root, "1"));
        devices.recover(&p);
        assert!(matches!(devices.prepare(&p).await, Err(Error::NoPlugin(_))));
        let mut changes = devices.subscribe();
        let _registered =
            crate::plugins::register(&devices.0, GPU.into(), socket.clone(), &["v1beta1".into()]).unwrap();
        changes.changed().await.unwrap();
        assert!(matches!(devices.prepare(&q).await, Err(Error::Unavailable { available: 2, .. })));
        devices.prepare(&p).await.unwrap();
        assert_eq!(fake.calls(), ["allocate b"]);
        assert!(Devices::load(config(root, "1")).are_held_by("p"));
    }
}

#[tokio::test(start_paused = true)]
async fn only_the_slices_of_an_absent_driver_are_deleted() {
    let (dir, fake) = (tempfile::tempdir().unwrap(), Fake::default());
    let devices = Devices::load(Config { client: Arc::new(fake.clone()), ..config(dir.path(), "1") });
    let (socket, context) = (dir.path().join("dra"), devices.0.clone());
    let _driver = fake.listen(&socket);
    let registered =
        crate::dra::register(&context, "present".into(), socket, &["v1.DRAPlugin".into()]).unwrap();
    let _wiper = Task::spawn(async move { crate::dra::wipe_slices(&context).await });
    tokio::time::sleep(Duration::from_secs(29)).await;
    assert_eq!(fake.calls(), [""; 0]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(fake.calls(), ["DELETE absent"]);
    drop(registered);
    tokio::time::sleep(Duration::from_secs(29)).await;
    assert_eq!(fake.calls(), [""; 0]);
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(fake.calls(), ["DELETE present"]);
}

#[tokio::test]
async fn a_claim_is_prepared_for_its_first_pod_and_unprepared_after_its_last() {
    let (dir, fake) = (tempfile::tempdir().unwrap(), Fake::default());
    let (root, socket) = (dir.path(), dir.path().join("dra"));
    let spec = json!({
        "resourceClaims": [{ "name": "gpu", "resourceClaimName": "shared" }],
        "containers": [{ "name": "main", "resources": { "claims": [{ "name": "gpu", "request": "two" }] } }, { "name": "other" }],
    });
    let [p, q, stranger] = ["p", "q", "stranger"].map(|name| pod(root, name, spec.clone()));
    let register = |devices: &Devices| {
        crate::dra::register(&devices.0, "example.com".into(), socket.clone(), &["v1.DRAPlugin".into()])
            .unwrap()
    };
    let devices = Devices::load(config(root, "1"));
    assert!(matches!(devices.prepare(&p).await, Err(Error::NoDriver(_))));
    assert!(!devices.are_held_by("p"));
    let _driver = (fake.listen(&socket), register(&devices));
    assert!(matches!(devices.prepare(&stranger).await, Err(Error::NotReserved(_))));
    let namespace = p.metadata.namespace.clone().unwrap_or_default();
    let claim = dra::Claim { namespace, uid: "0".into(), name: "shared".into() };
    let old = crate::state::ClaimRecord { claim, drivers: Default::default() };
    devices.0.state.lock().pods.entry("stranger".into()).or_default().claims.insert("shared".into(), old);
    assert!(matches!(devices.prepare(&p).await, Err(Error::OldClaim(..))));
    devices.release("stranger").await.unwrap();
    tokio::try_join!(devices.prepare(&p), devices.prepare(&q)).unwrap();
    assert_eq!(fake.calls(), ["prepare"]);
    let reported = || json!(devices.health(&p, "main"))[0]["resources"][0].clone();
    until("the device is unhealthy", || expect_that(reported(), |device| device["health"] == "Unhealthy"))
        .await;
    assert_eq!(reported()["message"], "é".repeat(510) + "...");

    let restarted = Devices::load(config(root, "1"));
    let options = restarted.run_options(&q, "main");
    assert_eq!(json!(options[0].cdi_devices), json!([{ "name": "example.com/gpu=two/small" }]));
    assert!(restarted.run_options(&q, "other")[0].cdi_devices.is_empty());
    assert_eq!(restarted.health(&q, "main")[0].name, "claim:gpu/two");
    restarted.release("p").await.unwrap();
    assert!(matches!(restarted.release("q").await, Err(Error::NoDriver(_))));
    let _registered = register(&restarted);
    restarted.release("q").await.unwrap();
    assert_eq!(fake.calls(), ["unprepare"]);
}
