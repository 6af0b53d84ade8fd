//! How long the calls to drivers take. Upstream: `pkg/volume/csi/csi_metrics.go`.

use std::sync::LazyLock;
use std::time::Duration;

use prometheus::HistogramVec;
use tonic::Code;

static DURATION: LazyLock<HistogramVec> = LazyLock::new(|| {
    let buckets = [0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0];
    let labels = ["driver_name", "method_name", "grpc_status_code", "migrated"];
    skiff_metrics::histograms(
        "csi_operations_seconds",
        "Seconds of a call to a CSI driver.",
        &buckets,
        &labels,
    )
});

/// Records a call to a driver's Node service.
pub(crate) fn observe(driver: &str, call: &str, code: Code, took: Duration) {
    // Spelt as gRPC's Go library does.
    let code = match code {
        Code::Ok => "OK".to_owned(),
        Code::Cancelled => "Canceled".to_owned(),
        code => format!("{code:?}"),
    };
    let method = format!("/csi.v1.Node/{call}");
    DURATION
        .with_label_values(&[driver, method.as_str(), code.as_str(), "false"])
        .observe(took.as_secs_f64());
}
