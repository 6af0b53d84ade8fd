//! `/stats/summary`. Upstream: `pkg/kubelet/server/stats/handler.go`.

use std::sync::Arc;

use serde_json::{Value, json};
use skiff_kube::core::Pod;
use skiff_stats::{Provider, Summary, SwapUsage};

use crate::response::{HttpError, JSON, Result, whole};

pub(crate) async fn get(stats: &Provider, pods: &[Arc<Pod>], only_cpu_and_memory: bool) -> Result {
    let summary = stats.summary(pods, only_cpu_and_memory).await;
    let summary = Arc::new(summary.map_err(|error| HttpError::internal(format!("Internal Error: {error}")))?);
    let volumes = if only_cpu_and_memory { Vec::new() } else { stats.persistent_volumes().stats().await };
    let swap = stats.swap_usage(summary.clone()).await;
    let mut body =
        serde_json::to_value(Summary::clone(&summary).with_volumes(volumes)).map_err(HttpError::internal)?;
    add_swap(&mut body, &summary, &swap);
    Ok(whole(JSON, serde_json::to_vec_pretty(&body).map_err(HttpError::internal)?))
}

/// `body` is the JSON of `summary`, whose public types cannot gain a field.
fn add_swap(body: &mut Value, summary: &Summary, swap: &SwapUsage) {
    let add = |subject: &mut Value, used: Option<&u64>| {
        if let Some(used) = used {
            subject["swap"] = json!({"time": summary.node.memory.time, "swapUsageBytes": used});
        }
    };
    add(&mut body["node"], swap.node.as_ref());
    if let Some(available) = swap.node_available {
        body["node"]["swap"]["swapAvailableBytes"] = available.into();
    }
    for (pod, json) in summary.pods.iter().zip(body["pods"].as_array_mut().into_iter().flatten()) {
        add(json, swap.by_id.get(&pod.pod_ref.uid));
        for (container, json) in
            pod.containers.iter().zip(json["containers"].as_array_mut().into_iter().flatten())
        {
            add(json, swap.by_id.get(&container.id));
        }
    }
}
