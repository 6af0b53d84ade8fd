//! Pods that end, and are counted once.

use serde_json::{Value, json};
use skiff_apiserver::engine::Propagation;

use crate::cluster::{Cluster, controlled_by, pod, template};
use crate::node::{DONE, FAILS};

pub(crate) const PLACE: (&str, &str, &str) = ("batch", "jobs", "work");

pub(crate) fn job(image: &str, more: Value) -> Value {
    let mut template = template("work", image);
    template["spec"]["restartPolicy"] = "Never".into();
    let mut job = json!({ "metadata": { "name": "work" }, "spec": { "template": template } });
    for (field, value) in more.as_object().into_iter().flatten() {
        job["spec"][field] = value.clone();
    }
    job
}

pub(crate) fn holds(job: &Value, kind: &str) -> bool {
    let conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    conditions.clone().any(|condition| condition["type"] == kind && condition["status"] == "True")
}

fn reason<'a>(job: &'a Value, kind: &str) -> &'a str {
    let mut conditions = job["status"]["conditions"].as_array().into_iter().flatten();
    let condition = conditions.find(|condition| condition["type"] == kind);
    condition.and_then(|condition| condition["reason"].as_str()).unwrap_or_default()
}

fn tracked(pods: &[Value]) -> usize {
    let has = |pod: &&Value| pod["metadata"]["finalizers"].as_array().is_some_and(|list| !list.is_empty());
    pods.iter().filter(has).count()
}

#[tokio::test]
async fn a_job_is_complete_when_enough_pods_have_succeeded() {
    let cluster = Cluster::start().await;
    cluster.create("batch", "jobs", job(DONE, json!({ "completions": 12, "parallelism": 5 }))).await;
    let done = cluster.until(PLACE, |job| holds(job, "Complete")).await;
    assert_eq!(done["status"]["succeeded"], 12);
    assert!(
        done["status"]["completionTime"].is_string() && done["status"].get("failed").is_none(),
        "{done:#}"
    );
    let pods = cluster.until_all("", "pods", |pods| tracked(pods) == 0).await;
    assert_eq!(pods.len(), 12, "none began in vain");
    cluster.delete(PLACE, Propagation::Background).await;
    cluster.until_all("", "pods", <[Value]>::is_empty).await;
}

#[tokio::test]
async fn every_place_is_done_once() {
    let cluster = Cluster::start().await;
    let more = json!({ "completions": 7, "parallelism": 3, "completionMode": "Indexed" });
    cluster.create("batch", "jobs", job(DONE, more)).await;
    let done = cluster.until(PLACE, |job| holds(job, "Complete")).await;
    assert_eq!(done["status"]["completedIndexes"], "0-6");
    let pods = cluster.list("", "pods").await;
    let mut places: Vec<&str> = pods
        .iter()
        .filter_map(|pod| pod["metadata"]["labels"]["batch.kubernetes.io/job-completion-index"].as_str())
        .collect();
    places.sort_unstable();
    assert_eq!(places, ["0", "1", "2", "3", "4", "5", "6"]);
    assert_eq!(pods[0]["spec"]["containers"][0]["env"][0]["name"], "JOB_COMPLETION_INDEX");
}

#[tokio::test]
async fn too_many_failures_end_a_job() {
    let cluster = Cluster::start().await;
    cluster.create("batch", "jobs", job(FAILS, json!({ "backoffLimit": 0 }))).await;
    let failed = cluster.until(PLACE, |job| holds(job, "Failed")).await;
    let conditions = failed["status"]["conditions"].as_array().unwrap();
    assert!(conditions.iter().any(|condition| condition["reason"] == "BackoffLimitExceeded"));
    assert_eq!((&failed["status"]["failed"], tracked(&cluster.list("", "pods").await)), (&json!(1), 0));
}

#[tokio::test]
async fn failures_count_for_their_place_alone() {
    let cluster = Cluster::start().await;
    let more =
        json!({ "completions": 2, "parallelism": 2, "completionMode": "Indexed", "backoffLimitPerIndex": 1 });
    cluster.create("batch", "jobs", job(FAILS, more)).await;
    let failed = cluster.until(PLACE, |job| holds(job, "Failed")).await;
    assert_eq!(failed["status"]["failedIndexes"], "0,1");
    assert_eq!((reason(&failed, "Failed"), &failed["status"]["failed"]), ("FailedIndexes", &json!(4)));
    let pods = cluster.list("", "pods").await;
    let mut failures: Vec<_> = pods
        .iter()
        .filter_map(|pod| {
            pod["metadata"]["annotations"]["batch.kubernetes.io/job-index-failure-count"].as_str()
        })
        .collect();
    failures.sort_unstable();
    assert_eq!(failures, ["0", "0", "1", "1"]);
    assert_eq!(tracked(&pods), 0);
}

#[tokio::test]
async fn a_job_may_have_enough_before_all_are_done() {
    let cluster = Cluster::start().await;
    let policy = json!({ "rules": [{ "succeededIndexes": "4" }, { "succeededCount": 2 }] });
    let more =
        json!({ "completions": 5, "parallelism": 1, "completionMode": "Indexed", "successPolicy": policy });
    cluster.create("batch", "jobs", job(DONE, more)).await;
    let done = cluster.until(PLACE, |job| holds(job, "Complete")).await;
    assert_eq!((reason(&done, "Complete"), &done["status"]["succeeded"]), ("SuccessPolicy", &json!(2)));
}

#[tokio::test]
async fn a_job_rests_and_goes_on() {
    let cluster = Cluster::start().await;
    cluster
        .create("batch", "jobs", job("i", json!({ "parallelism": 2, "completions": 2, "suspend": true })))
        .await;
    cluster.until(PLACE, |job| holds(job, "Suspended")).await;
    assert!(cluster.list("", "pods").await.is_empty());
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = false.into()).await;
    cluster.until(PLACE, |job| job["status"]["active"] == 2).await;
    cluster.edit(PLACE, |job| job["spec"]["suspend"] = true.into()).await;
    cluster.until_all("", "pods", <[Value]>::is_empty).await;
    let resting = cluster.until(PLACE, |job| job["status"].get("active").is_none()).await;
    assert!(resting["status"].get("failed").is_none(), "who was stopped has not failed");
}

#[tokio::test]
async fn a_job_that_was_missed_is_made_once() {
    let cluster = Cluster::idle().await;
    // The next time is half an hour away, so none comes during the test.
    let schedule = format!("{} * * * *", (chrono::Utc::now().timestamp() / 60 + 30) % 60);
    let template = json!({ "spec": job(DONE, json!({}))["spec"] });
    let spec = json!({ "schedule": schedule, "timeZone": "Etc/UTC", "jobTemplate": template });
    cluster.create("batch", "cronjobs", json!({ "metadata": { "name": "hourly" }, "spec": spec })).await;
    let place = ("batch", "cronjobs", "hourly");
    let target = cluster.target(place).below("status");
    let long_ago = |cron: &mut Value| {
        cron["status"]["lastScheduleTime"] = "2026-01-01T00:00:00Z".into();
        Ok(())
    };
    cluster.client.edit(&target, long_ago).await.unwrap();
    cluster.manage("a");
    let cron = cluster.until(place, |cron| cron["status"]["lastSuccessfulTime"].is_string()).await;
    assert_ne!(cron["status"]["lastScheduleTime"], "2026-01-01T00:00:00Z");
    assert_eq!(cluster.list("batch", "jobs").await.len(), 1, "of all missed times only the last counts");
}

#[tokio::test]
async fn pods_that_no_job_will_count_lose_the_tracking_finalizer() {
    let cluster = Cluster::start().await;
    cluster.create("batch", "jobs", job("i", json!({}))).await;
    let pods = cluster.until_all("", "pods", |pods| tracked(pods) == 1).await;
    let released = ("", "pods", pods[0]["metadata"]["name"].as_str().unwrap());
    cluster.edit(released, |pod| pod["metadata"]["labels"] = json!({ "app": "other" })).await;
    let pod = cluster.until(released, |pod| tracked(std::slice::from_ref(pod)) == 0).await;
    assert!(pod["metadata"].get("ownerReferences").is_none(), "{pod:#}");
    cluster.delete(released, Propagation::Background).await;
    cluster.until_gone(released).await;

    // A pod of an earlier Job of the same name, which the garbage collector deletes.
    let mut stale = template("work", "i");
    stale["metadata"] = json!({
        "name": "stale",
        "finalizers": ["batch.kubernetes.io/job-tracking"],
        "ownerReferences": [{ "apiVersion": "batch/v1", "kind": "Job", "name": "work", "uid": "earlier", "controller": true }],
    });
    cluster.create("", "pods", stale).await;
    cluster.until_gone(("", "pods", "stale")).await;

    // The replacement of the released pod is tracked until its Job is deleted.
    cluster.until_all("", "pods", |pods| tracked(pods) == 1).await;
    cluster.delete(PLACE, Propagation::Background).await;
    cluster.until_all("", "pods", <[Value]>::is_empty).await;
}

#[tokio::test]
async fn pods_that_a_deadline_stops_count_as_failed() {
    let cluster = Cluster::start().await;
    cluster
        .create("batch", "jobs", job("i", json!({ "parallelism": 2, "podReplacementPolicy": "Failed" })))
        .await;
    cluster.until(PLACE, |job| job["status"]["ready"] == 2).await;
    cluster.edit(PLACE, |job| job["spec"]["activeDeadlineSeconds"] = 1.into()).await;
    let failed = cluster.until(PLACE, |job| holds(job, "Failed")).await;
    assert_eq!((reason(&failed, "Failed"), &failed["status"]["failed"]), ("DeadlineExceeded", &json!(2)));
}

#[tokio::test]
async fn a_suspended_job_has_no_deadline_but_can_fail() {
    let cluster = Cluster::idle().await;
    let more = json!({ "suspend": true, "activeDeadlineSeconds": 1, "backoffLimit": 0 });
    cluster.create("batch", "jobs", job("i", more)).await;
    cluster.edit_status(PLACE, |status| status["startTime"] = "2020-01-01T00:00:00Z".into()).await;
    cluster.manage("a");
    let suspended = cluster.until(PLACE, |job| holds(job, "Suspended")).await;
    assert!(suspended["status"]["startTime"].is_null(), "{suspended:#}");
    cluster.edit_status(PLACE, |status| status["failed"] = 1.into()).await;
    let failed = cluster.until(PLACE, |job| holds(job, "Failed")).await;
    assert!(holds(&failed, "Suspended") && failed["status"]["startTime"].is_string(), "{failed:#}");
}

#[tokio::test]
async fn a_pod_that_succeeds_after_it_was_listed_as_failed_counts_once() {
    let cluster = Cluster::idle().await;
    let work = cluster.create("batch", "jobs", job(DONE, json!({}))).await;
    let mut late = pod("late", "work", DONE);
    late["metadata"]["labels"] = work["spec"]["template"]["metadata"]["labels"].clone();
    late["metadata"]["finalizers"] = json!(["batch.kubernetes.io/job-tracking"]);
    late["metadata"]["ownerReferences"] = controlled_by(&work);
    late["spec"]["nodeName"] = "n1".into();
    cluster.create("", "pods", late).await;
    let late = cluster.until(("", "pods", "late"), |pod| pod["status"]["phase"] == "Succeeded").await;
    let listed = json!({ "failed": [late["metadata"]["uid"]] });
    cluster.edit_status(PLACE, move |status| status["uncountedTerminatedPods"] = listed.clone()).await;
    cluster.manage("a");
    let done = cluster.until(PLACE, |job| holds(job, "Complete")).await;
    assert_eq!((&done["status"]["failed"], &done["status"]["succeeded"]), (&json!(1), &json!(1)));
    assert_eq!(cluster.list("", "pods").await.len(), 2);
}

#[tokio::test]
async fn an_adopted_pod_is_tracked_and_a_second_one_for_an_index_goes() {
    let cluster = Cluster::idle().await;
    let more = json!({ "completionMode": "Indexed", "completions": 2, "parallelism": 2 });
    let work = cluster.create("batch", "jobs", job("i", more)).await;
    for name in ["one", "two"] {
        let mut orphan = pod(name, "work", "i");
        orphan["metadata"]["labels"] = work["spec"]["template"]["metadata"]["labels"].clone();
        orphan["metadata"]["annotations"] = json!({ "batch.kubernetes.io/job-completion-index": "0" });
        cluster.create("", "pods", orphan).await;
    }
    cluster.manage("a");
    let is_second = |pod: &Value| pod["metadata"]["generateName"] == "work-1-";
    cluster
        .until_all("", "pods", |pods| pods.len() == 2 && tracked(pods) == 2 && pods.iter().any(is_second))
        .await;
}

#[tokio::test]
async fn a_deleted_pod_that_never_had_a_node_fails_and_is_replaced_after_the_back_off() {
    let (cluster, mut work) = (Cluster::start().await, job("i", json!({ "podReplacementPolicy": "Failed" })));
    work["spec"]["template"]["spec"]["nodeSelector"] = json!({ "no": "node" });
    cluster.create("batch", "jobs", work).await;
    let pods = cluster.until_all("", "pods", |pods| pods.len() == 1).await;
    cluster
        .delete(("", "pods", pods[0]["metadata"]["name"].as_str().unwrap()), Propagation::Background)
        .await;
    cluster.until(PLACE, |job| job["status"]["failed"] == 1 && job["status"]["active"] == 1).await;
    let created = |pods: &[Value]| {
        chrono::DateTime::parse_from_rfc3339(pods[0]["metadata"]["creationTimestamp"].as_str().unwrap())
            .unwrap()
    };
    let next = cluster.until_all("", "pods", |pods| pods.len() == 1).await;
    assert!((created(&next) - created(&pods)).num_seconds() >= 10, "{next:#?}");
}

#[tokio::test]
async fn a_job_of_another_controller_goes_after_its_ttl() {
    let cluster = Cluster::start().await;
    let more = json!({ "managedBy": "example.com/queue", "ttlSecondsAfterFinished": 0 });
    cluster.create("batch", "jobs", job("i", more)).await;
    let time = "2020-01-01T00:00:00Z";
    let conditions = ["FailureTarget", "Failed"]
        .map(|type_| json!({ "type": type_, "status": "True", "lastTransitionTime": time }));
    cluster
        .edit_status(PLACE, move |status| *status = json!({ "startTime": time, "conditions": conditions }))
        .await;
    cluster.until_gone(PLACE).await;
}
