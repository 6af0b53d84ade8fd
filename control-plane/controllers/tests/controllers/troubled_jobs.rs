//! Jobs and CronJobs whose pods are slow to stop, or whose writes are refused.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, Place, controlled_by, names, pod};
use crate::jobs::{PLACE, holds, job};
use crate::node::DONE;
use crate::troubled_workloads::refuse;

const INDEX: &str = "batch.kubernetes.io/job-completion-index";

/// Starts a Job with two pods, which never finish terminating.
async fn start_lingering(more: Value) -> (Cluster, Vec<Value>) {
    let (cluster, mut work) = (Cluster::start().await, job("i", more));
    work["spec"]["parallelism"] = 2.into();
    work["spec"]["template"]["metadata"]["finalizers"] = json!(["example.com/stay"]);
    cluster.create("batch", "jobs", work).await;
    cluster.until(PLACE, |job| job["status"]["ready"] == 2).await;
    let pods = cluster.list("", "pods").await;
    (cluster, pods)
}

fn place(pod: &Value) -> Place<'_> {
    ("", "pods", pod["metadata"]["name"].as_str().unwrap())
}

async fn create_cron_job(cluster: &Cluster, mut spec: Value) -> Value {
    spec["jobTemplate"] = json!({ "spec": job(DONE, json!({}))["spec"] });
    cluster.create("batch", "cronjobs", json!({ "metadata": { "name": "cron" }, "spec": spec })).await
}

#[tokio::test]
async fn a_terminating_pod_keeps_its_index() {
    let more = json!({ "completionMode": "Indexed", "completions": 4, "podReplacementPolicy": "Failed" });
    let (cluster, pods) = start_lingering(more).await;
    cluster.delete(place(&pods[0]), Propagation::Background).await;
    cluster.edit_status(place(&pods[1]), |status| status["phase"] = "Succeeded".into()).await;
    let pods = cluster.until_all("", "pods", |pods| pods.len() > 2).await;
    let indexes: Vec<&Value> = pods.iter().map(|pod| &pod["metadata"]["labels"][INDEX]).collect();
    assert_eq!(indexes, ["0", "1", "2"]);
}

#[tokio::test]
async fn pods_that_a_suspension_stops_fail_no_index() {
    let more = json!({ "completionMode": "Indexed", "completions": 2, "backoffLimitPerIndex": 0 });
    let (cluster, _) = start_lingering(more).await;
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = true.into()).await;
    let suspended = cluster.until(PLACE, |job| job["status"]["terminating"] == 2).await;
    assert_eq!(suspended["status"]["failedIndexes"], "");
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = false.into()).await;
    for pod in cluster.until_all("", "pods", |pods| pods.len() == 4).await {
        assert_eq!(pod["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"], "0");
    }
}

#[tokio::test]
async fn a_resumed_job_does_not_back_off_for_the_pods_that_it_stopped() {
    let (cluster, _) = start_lingering(json!({})).await;
    // As failures, these would delay it for ten minutes.
    cluster.edit(PLACE, |job| job["spec"]["parallelism"] = 7.into()).await;
    cluster.until(PLACE, |job| job["status"]["ready"] == 7).await;
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = true.into()).await;
    cluster.until(PLACE, |job| job["status"]["terminating"] == 7).await;
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = false.into()).await;
    cluster.until(PLACE, |job| job["status"]["active"] == 7).await;
}

#[tokio::test]
async fn a_replacement_does_not_wait_for_the_grace_period() {
    let cluster = Cluster::idle().await;
    let work = cluster.create("batch", "jobs", job("i", json!({}))).await;
    // The node must not shorten it.
    refuse(&cluster, "DELETE", "pods", "true").await;
    let (template, now) = (&work["spec"]["template"], skiff_kube::now_seconds());
    let metadata = json!({
        "name": "slow", "namespace": "default", "uid": "slow", "labels": template["metadata"]["labels"],
        "ownerReferences": controlled_by(&work), "finalizers": ["batch.kubernetes.io/job-tracking"],
        "deletionTimestamp": skiff_kube::time(now + 3000), "deletionGracePeriodSeconds": 3600,
    });
    let mut slow =
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"] });
    slow["spec"]["nodeName"] = "n1".into();
    cluster.store(place(&slow), &slow).await;
    cluster.manage("a");
    let work = cluster.until(PLACE, |job| job["status"]["active"] == 1).await;
    assert_eq!((&work["status"]["terminating"], &work["status"]["failed"]), (&json!(1), &json!(1)));
}

#[tokio::test]
async fn a_finalizer_that_cannot_be_removed_stalls_no_other_index() {
    let cluster = Cluster::start().await;
    refuse(&cluster, "UPDATE", "pods", "request.name.startsWith('work-0-')").await;
    cluster
        .create("batch", "jobs", job(DONE, json!({ "completionMode": "Indexed", "completions": 3 })))
        .await;
    cluster.until(PLACE, |job| holds(job, "Complete")).await;
    cluster.edit(PLACE, |job| job["spec"]["ttlSecondsAfterFinished"] = 0.into()).await;
    let left = cluster.until_all("", "pods", |pods| pods.len() < 2).await;
    assert_eq!(left[0]["metadata"]["labels"][INDEX], "0");
}

#[tokio::test]
async fn a_finished_job_takes_no_orphan_with_it() {
    let cluster = Cluster::start().await;
    let work = cluster.create("batch", "jobs", job(DONE, json!({}))).await;
    cluster.until(PLACE, |job| holds(job, "Complete")).await;
    let mut copy = work["spec"]["template"].clone();
    copy["metadata"]["name"] = "copy".into();
    cluster.create("", "pods", copy).await;
    cluster.edit(PLACE, |job| job["spec"]["ttlSecondsAfterFinished"] = 0.into()).await;
    cluster.until_gone(PLACE).await;
    assert!(names(&cluster.list("", "pods").await).contains(&"copy"));
}

#[tokio::test]
async fn a_schedule_without_a_date_is_reported() {
    let cluster = Cluster::start().await;
    create_cron_job(&cluster, json!({ "schedule": "0 0 30 2 *" })).await;
    assert_eq!(cluster.until_event("cron", "InvalidSchedule").await["type"], "Warning");
}

#[tokio::test]
async fn a_job_that_cannot_be_deleted_keeps_no_other_in_the_history() {
    let cluster = Cluster::start().await;
    refuse(&cluster, "DELETE", "jobs", "request.name == 'a'").await;
    let spec = json!({ "schedule": "@yearly", "suspend": true, "successfulJobsHistoryLimit": 0 });
    let cron = create_cron_job(&cluster, spec).await;
    for name in ["a", "b"] {
        let mut work = job(DONE, json!({}));
        work["metadata"] = json!({ "name": name, "ownerReferences": controlled_by(&cron) });
        cluster.create("batch", "jobs", work).await;
        cluster.until_event("cron", "FailedDelete").await;
    }
    cluster.until_all("batch", "jobs", |jobs| names(jobs) == ["a"]).await;
}

/// Stores a pod of a Job that has succeeded and is not counted yet.
async fn store_succeeded(cluster: &Cluster, work: &Value, name: &str) {
    let template = &work["spec"]["template"];
    let metadata = json!({
        "name": name, "namespace": "default", "uid": name, "labels": template["metadata"]["labels"],
        "ownerReferences": controlled_by(work), "finalizers": ["batch.kubernetes.io/job-tracking"],
    });
    let mut pod =
        json!({ "apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": template["spec"] });
    pod["status"]["phase"] = "Succeeded".into();
    pod["spec"]["nodeName"] = "n1".into();
    cluster.store(place(&pod), &pod).await;
}

#[tokio::test]
async fn a_status_lists_500_pods_at_a_time_and_counts_them_all() {
    let cluster = Cluster::idle().await;
    let work = cluster.create("batch", "jobs", job("i", json!({ "completions": 501 }))).await;
    let too_many = "size(object.status.?uncountedTerminatedPods.?succeeded.orValue([])) > 500";
    refuse(&cluster, "UPDATE", "jobs/status", too_many).await;
    for number in 0..502 {
        store_succeeded(&cluster, &work, &format!("p{number}")).await;
    }
    cluster.manage("a");
    assert_eq!(cluster.until(PLACE, |job| holds(job, "Complete")).await["status"]["succeeded"], 502);
    cluster.until_event("work", "TooManySucceededPods").await;
}

#[tokio::test]
async fn a_job_that_is_being_deleted_counts_its_pods_and_creates_none() {
    let (cluster, mut work) = (Cluster::idle().await, job("i", json!({ "completions": 3 })));
    work["metadata"]["finalizers"] = json!(["example.com/stay"]);
    let work = cluster.create("batch", "jobs", work).await;
    store_succeeded(&cluster, &work, "ended").await;
    cluster.delete(PLACE, Propagation::Background).await;
    cluster.manage("a");
    cluster.until(PLACE, |job| job["status"]["succeeded"] == 1).await;
    assert_eq!(names(&cluster.list("", "pods").await), ["ended"]);
}

#[tokio::test]
async fn the_active_jobs_are_those_of_the_status_and_of_a_lost_status_write() {
    let (cluster, place) = (Cluster::idle().await, ("batch", "cronjobs", "cron"));
    let cron = create_cron_job(&cluster, json!({ "schedule": "@yearly", "suspend": true })).await;
    let lost = format!("cron-{}", skiff_kube::now_seconds() / 60);
    for name in ["copy", &lost, "listed"] {
        let mut work = job("i", json!({}));
        work["metadata"] = json!({ "name": name, "ownerReferences": controlled_by(&cron) });
        if name == "copy" {
            work["metadata"]["annotations"]["batch.kubernetes.io/cronjob-scheduled-timestamp"] =
                "2020-01-01T00:00:00Z".into();
        }
        cluster.create("batch", "jobs", work).await;
    }
    cluster.edit_status(place, |status| status["active"] = json!([{ "name": "listed" }])).await;
    cluster.manage("a");
    let cron = cluster.until(place, |cron| cron["status"]["active"][0]["uid"].is_string()).await;
    let active = cron["status"]["active"].as_array().unwrap();
    let mut active: Vec<&str> = active.iter().map(|job| job["name"].as_str().unwrap()).collect();
    active.sort_unstable();
    assert_eq!(active, [lost.as_str(), "listed"]);
}

#[tokio::test]
async fn a_pod_of_a_custom_job_keeps_the_tracking_finalizer() {
    let cluster = Cluster::start().await;
    let custom =
        json!({ "apiVersion": "example.com/v1", "kind": "Job", "name": "a", "uid": "a", "controller": true });
    for (name, owners) in [("custom", json!([custom])), ("orphan", json!([]))] {
        let mut tracked = pod(name, "work", "i");
        tracked["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
        tracked["metadata"]["ownerReferences"] = owners;
        cluster.create("", "pods", tracked).await;
        cluster.until(("", "pods", name), |pod| pod["status"]["phase"] == "Running").await;
    }
    let is_tracked = |pod: &Value| pod["metadata"]["finalizers"][0].is_string();
    let pods = cluster.until_all("", "pods", |pods| !is_tracked(&pods[1])).await;
    assert!(is_tracked(&pods[0]), "{pods:#?}");
}
