//! From one template to the next.

use serde_json::{Value, json};

use crate::cluster::{Cluster, condition, names, template};
use crate::node::BROKEN;

const PLACE: (&str, &str, &str) = ("apps", "deployments", "web");

fn deployment(replicas: u32, strategy: &str) -> Value {
    json!({
        "metadata": { "name": "web" },
        "spec": {
            "replicas": replicas,
            "strategy": { "type": strategy },
            "selector": { "matchLabels": { "app": "web" } },
            "template": template("web", "one"),
        },
    })
}

fn image(template: &Value) -> &Value {
    &template["spec"]["template"]["spec"]["containers"][0]["image"]
}

fn is_done(replicas: u32) -> impl Fn(&Value) -> bool {
    move |deployment| {
        let status = &deployment["status"];
        let counts = ["replicas", "updatedReplicas", "availableReplicas"];
        counts.iter().all(|count| status[count] == replicas)
            && status["observedGeneration"] == deployment["metadata"]["generation"]
    }
}

async fn set_image(cluster: &Cluster, image: &'static str) {
    let change =
        move |web: &mut Value| web["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
    cluster.edit(PLACE, change).await;
}

#[tokio::test]
async fn a_new_template_replaces_the_old_one_and_can_be_undone() {
    let cluster = Cluster::start().await;
    cluster.create("apps", "deployments", deployment(4, "RollingUpdate")).await;
    let first = cluster.until(PLACE, is_done(4)).await;
    assert_eq!(first["metadata"]["annotations"]["deployment.kubernetes.io/revision"], "1");
    assert_eq!(
        (&first["metadata"]["generation"], &first["status"]["terminatingReplicas"]),
        (&json!(1), &json!(0))
    );
    let done =
        |web: &Value| is_done(4)(web) && condition(web, "Progressing")["reason"] == "NewReplicaSetAvailable";
    cluster.until(PLACE, done).await;

    set_image(&cluster, "two").await;
    cluster.until(PLACE, is_done(4)).await;
    let sets = cluster
        .until_all("apps", "replicasets", |sets| sets.iter().any(|set| set["status"]["replicas"] == 0))
        .await;
    assert_eq!(sets.len(), 2);
    let empty = sets.iter().find(|set| set["spec"]["replicas"] == 0).unwrap();
    assert_eq!(image(empty), "one");

    // Back to the old template: its replica set is used again, under a new number.
    set_image(&cluster, "one").await;
    let back = cluster.until(PLACE, is_done(4)).await;
    assert_eq!(back["metadata"]["annotations"]["deployment.kubernetes.io/revision"], "3");
    let sets = cluster.list("apps", "replicasets").await;
    let again = sets.iter().find(|set| image(set) == "one").unwrap();
    assert_eq!(sets.len(), 2);
    assert_eq!(again["metadata"]["annotations"]["deployment.kubernetes.io/revision-history"], "1");
}

#[tokio::test]
async fn a_broken_template_stops_the_rollout_and_users_are_told() {
    let cluster = Cluster::start().await;
    let mut web = deployment(4, "RollingUpdate");
    web["spec"]["progressDeadlineSeconds"] = 1.into();
    cluster.create("apps", "deployments", web).await;
    cluster.until(PLACE, is_done(4)).await;
    set_image(&cluster, BROKEN).await;
    // On a busy machine the deadline may also pass before the rollout has taken its first pod.
    let late = |web: &Value| {
        condition(web, "Progressing")["reason"] == "ProgressDeadlineExceeded"
            && web["status"]["availableReplicas"] != 4
    };
    let stuck = cluster.until(PLACE, late).await;
    assert_eq!(stuck["status"]["availableReplicas"], 3, "a quarter may be missing, and no more");
    assert_eq!(condition(&stuck, "Available")["status"], "True");
    set_image(&cluster, "one").await;
    cluster.until(PLACE, is_done(4)).await;
}

#[tokio::test]
async fn old_pods_are_gone_before_new_ones_begin_where_that_is_wanted() {
    let cluster = Cluster::start().await;
    cluster.create("apps", "deployments", deployment(3, "Recreate")).await;
    cluster.until(PLACE, is_done(3)).await;
    let pods = cluster.client.cache(&cluster.client.resource("", "pods").unwrap()).unwrap();
    let mut changes = pods.follow(pods.revision());
    set_image(&cluster, "two").await;
    cluster.until(PLACE, is_done(3)).await;
    let (mut old, mut new) = (3, 0);
    while new < 3 {
        for change in changes.next().await.unwrap().changes {
            match (&change.before, &change.after) {
                (Some(_), None) => old -= 1,
                (None, Some(_)) => {
                    assert_eq!(old, 0, "a new pod came before the old ones were gone");
                    new += 1;
                }
                _ => {}
            }
        }
    }
}

#[tokio::test]
async fn a_paused_deployment_changes_its_size_and_nothing_else() {
    let cluster = Cluster::start().await;
    cluster.create("apps", "deployments", deployment(2, "RollingUpdate")).await;
    cluster.until(PLACE, is_done(2)).await;
    cluster.edit(PLACE, |web| web["spec"]["paused"] = true.into()).await;
    set_image(&cluster, "two").await;
    cluster.edit(PLACE, |web| web["spec"]["replicas"] = 5.into()).await;
    let paused = cluster.until(PLACE, |web| web["status"]["availableReplicas"] == 5).await;
    assert_eq!(condition(&paused, "Progressing")["reason"], "DeploymentPaused");
    assert_eq!(cluster.list("apps", "replicasets").await.len(), 1);
    cluster.edit(PLACE, |web| web["spec"]["paused"] = false.into()).await;
    cluster.until(PLACE, is_done(5)).await;
    assert_eq!(cluster.list("apps", "replicasets").await.len(), 2);
}

#[tokio::test]
async fn few_old_templates_are_kept() {
    let cluster = Cluster::start().await;
    let mut web = deployment(1, "RollingUpdate");
    web["spec"]["revisionHistoryLimit"] = 1.into();
    cluster.create("apps", "deployments", web).await;
    for image in ["one", "two", "three", "four"] {
        set_image(&cluster, image).await;
        cluster.until(PLACE, is_done(1)).await;
    }
    let sets = cluster.until_all("apps", "replicasets", |sets| sets.len() == 2).await;
    let mut images: Vec<&Value> = sets.iter().map(image).collect();
    images.sort_by_key(|image| image.to_string());
    assert_eq!(images, ["four", "three"], "{:?}", names(&sets));
}

#[tokio::test]
async fn min_ready_seconds_reaches_the_replica_set_even_when_reset_or_paused() {
    let cluster = Cluster::start().await;
    let mut web = deployment(1, "RollingUpdate");
    web["spec"]["minReadySeconds"] = 3600.into();
    web["spec"]["progressDeadlineSeconds"] = i32::MAX.into();
    cluster.create("apps", "deployments", web).await;
    cluster.until(PLACE, |web| web["status"]["readyReplicas"] == 1).await;
    cluster.edit(PLACE, |web| web["spec"]["paused"] = true.into()).await;
    cluster.edit(PLACE, |web| web["spec"]["minReadySeconds"] = 0.into()).await;
    let done = cluster.until(PLACE, is_done(1)).await;
    assert!(condition(&done, "Progressing").is_null(), "it has no progress deadline: {done:#}");
}

#[tokio::test]
async fn the_longest_name_leaves_room_for_the_hash() {
    let (cluster, mut web, name) = (Cluster::start().await, deployment(1, "RollingUpdate"), "w".repeat(253));
    web["metadata"]["name"] = name.clone().into();
    cluster.create("apps", "deployments", web).await;
    cluster.until(("apps", "deployments", &name), is_done(1)).await;
}
