//! The events of a pod whose volume fails. Upstream: `pkg/volume/util/operationexecutor`.

use std::pin::pin;
use std::time::Duration;

use skiff_kube::core::ObjectReference;
use skiff_kube::events::Recorder;
use tokio::time::timeout;

use crate::client::TIMEOUT;
use crate::spec::Spec;

/// A call that takes longer gets an event, long before its deadline.
const SLOW: Duration = Duration::from_secs(10);

/// The warnings about one volume of a pod.
pub(crate) struct Events {
    recorder: Recorder,
    pod: ObjectReference,
    driver: String,
    reason: &'static str,
    prefix: String,
}

impl Events {
    pub(crate) fn new(recorder: &Recorder, spec: &Spec) -> Events {
        let (reason, operation) =
            if spec.block { ("FailedMapVolume", "MapVolume") } else { ("FailedMount", "MountVolume") };
        Events {
            recorder: recorder.clone(),
            pod: spec.pod.reference.clone(),
            driver: spec.driver.clone(),
            reason,
            prefix: format!("{operation}.SetUp failed for volume {:?}", spec.name),
        }
    }

    pub(crate) fn of_expansion(recorder: &Recorder, spec: &Spec) -> Events {
        let prefix = format!("MountVolume.NodeExpandVolume failed for volume {:?}", spec.name);
        Events { reason: "VolumeResizeFailed", prefix, ..Events::new(recorder, spec) }
    }

    pub(crate) fn failed(&self, cause: impl std::fmt::Display) {
        self.recorder.warning(&self.pod, self.reason, format!("{} : {cause}", self.prefix));
    }

    /// Awaits `work`, and records `cause` if that takes long.
    pub(crate) async fn slow<T>(&self, cause: String, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        if let Ok(done) = timeout(SLOW, &mut work).await {
            return done;
        }
        self.failed(cause);
        work.await
    }

    pub(crate) async fn call<T>(&self, call: &str, answer: impl Future<Output = T>) -> T {
        let driver = &self.driver;
        self.slow(
            format!("CSI driver {driver} has not answered {call} in {SLOW:?}; waiting up to {TIMEOUT:?}"),
            answer,
        )
        .await
    }
}
