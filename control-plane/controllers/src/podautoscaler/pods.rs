//! Which pods count where a number of them is looked for, and what they have asked for.

use std::collections::BTreeMap;

use serde_json::Value;
use skiff_apiserver::object;

use super::metrics_api::{Samples, thousandths};
use crate::conditions;

/// Seconds in which the processor's use of a new pod may be that of its beginning.
const BEGINNING: i64 = 300;
/// Seconds after which a pod that is not ready has been so before.
const FIRST_READY: i64 = 30;

/// Pods by what their figures say.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Groups {
    /// How many do their work.
    pub(super) ready: usize,
    /// They do not work yet, and what they use says nothing.
    pub(super) unready: Vec<String>,
    /// They may work, and nobody knows what they use.
    pub(super) missing: Vec<String>,
    /// What was measured, in thousandths, but for those that are not ready.
    pub(super) used: BTreeMap<String, i64>,
}

impl Groups {
    /// Sorts pods by samples of a resource; the resource's name is empty for any other metric.
    ///
    /// # Errors
    /// A sentence: there is nothing to go by.
    pub(super) fn of(pods: &[Value], samples: Samples, resource: &str, now: i64) -> Result<Groups, String> {
        if pods.is_empty() {
            return Err(NONE.to_owned());
        }
        let mut groups = Groups {
            used: samples.iter().map(|(name, sample)| (name.clone(), sample.value)).collect(),
            ..Groups::default()
        };
        for pod in pods {
            let name = object::text(pod, "metadata.name");
            let phase = object::text(pod, "status.phase");
            let sample = samples.get(name);
            if object::at(pod, "metadata.deletionTimestamp").is_some() || phase == "Failed" {
                groups.used.remove(name);
            } else if phase == "Pending"
                || sample
                    .is_some_and(|sample| resource == "cpu" && begins(pod, sample.time, sample.window, now))
            {
                groups.used.remove(name);
                groups.unready.push(name.to_owned());
            } else if sample.is_none() {
                groups.missing.push(name.to_owned());
            } else {
                groups.ready += 1;
            }
        }
        match groups.used.is_empty() {
            true => Err("did not receive metrics for targeted pods (pods might be unready)".to_owned()),
            false => Ok(groups),
        }
    }
}

const NONE: &str = "no pods returned by selector while calculating replica count";

/// Whether the processor's use of a pod was that of its beginning.
fn begins(pod: &Value, measured: i64, window: i64, now: i64) -> bool {
    let ready = conditions::get(&pod["status"], "Ready");
    let (Some(ready), Some(started)) = (ready, object::time(pod, "status.startTime")) else { return true };
    let since = object::time(ready, "lastTransitionTime").unwrap_or(0);
    let is_unready = ready["status"] == "False";
    match started + BEGINNING > now {
        // A part of the time may be of before it was ready.
        true => is_unready || measured < since.saturating_add(window),
        false => is_unready && started + FIRST_READY > since,
    }
}

/// How many pods serve.
///
/// # Errors
/// A sentence: there are no pods at all.
pub(super) fn serving(pods: &[Value]) -> Result<usize, String> {
    if pods.is_empty() {
        return Err(format!("unable to calculate ready pods: {NONE}"));
    }
    let serves =
        |pod: &&Value| pod["status"]["phase"] == "Running" && conditions::holds(&pod["status"], "Ready");
    Ok(pods.iter().filter(serves).count())
}

/// What each pod has asked for of a resource, in thousandths: all its containers, or one that is
/// named.
///
/// # Errors
/// A sentence: one has asked for nothing.
pub(super) fn requests(
    pods: &[Value],
    resource: &str,
    container: &str,
) -> Result<BTreeMap<String, i64>, String> {
    let request = |pod: &Value| -> Result<(String, i64), String> {
        let name = object::text(pod, "metadata.name");
        let together = &pod["spec"]["resources"]["requests"];
        let amount = match together.as_object().is_some_and(|all| !all.is_empty()) && container.is_empty() {
            true => of_pod(pod, resource)
                .ok_or_else(|| format!("missing pod-level request for {resource} in Pod {name}"))?,
            false => of_containers(pod, resource, container)?,
        };
        Ok((name.to_owned(), amount))
    };
    pods.iter().map(request).collect()
}

fn asked(of: &Value, resource: &str) -> Option<i64> {
    thousandths(&of["requests"][resource])
}

/// Containers that run for as long as the pod does.
fn containers(pod: &Value) -> impl Iterator<Item = &Value> {
    let list = |name: &str| pod["spec"][name].as_array().into_iter().flatten();
    list("containers").chain(list("initContainers").filter(|one| one["restartPolicy"] == "Always"))
}

/// What a pod that asks for something as a whole has asked for.
fn of_pod(pod: &Value, resource: &str) -> Option<i64> {
    let own =
        || containers(pod).filter_map(|one| asked(&one["resources"], resource)).reduce(i64::saturating_add);
    let amount = asked(&pod["spec"]["resources"], resource).or_else(own)?;
    Some(amount.saturating_add(thousandths(&pod["spec"]["overhead"][resource]).unwrap_or(0)))
}

fn of_containers(pod: &Value, resource: &str, container: &str) -> Result<i64, String> {
    let name = object::text(pod, "metadata.name");
    let mut counted =
        containers(pod).filter(|one| container.is_empty() || one["name"] == container).peekable();
    if counted.peek().is_none() && !container.is_empty() {
        return Err(format!("container {container} not found in Pod {name}"));
    }
    counted.try_fold(0i64, |sum, one| {
        let amount = asked(&one["resources"], resource).ok_or_else(|| {
            let container = object::text(one, "name");
            format!("missing request for {resource} in container {container} of Pod {name}")
        })?;
        Ok(sum.saturating_add(amount))
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::metrics_api::Sample;
    use super::*;

    /// A pod that has begun at one time, and was ready or not since another.
    fn pod(name: &str, started: i64, ready: &str, since: i64) -> Value {
        json!({
            "metadata": { "name": name },
            "status": {
                "phase": "Running",
                "startTime": object::timestamp(started),
                "conditions": [{ "type": "Ready", "status": ready, "lastTransitionTime": object::timestamp(since) }],
            },
        })
    }

    fn samples(names: &[&str], time: i64) -> Samples {
        names.iter().map(|name| ((*name).to_owned(), Sample { value: 7, time, window: 60 })).collect()
    }

    #[test]
    fn pods_that_go_or_wait_do_not_count() {
        let (mut going, mut failed, mut waiting) =
            (pod("g", 0, "True", 0), pod("f", 0, "True", 0), pod("w", 0, "", 0));
        going["metadata"]["deletionTimestamp"] = "2026-01-01T00:00:00Z".into();
        failed["status"]["phase"] = "Failed".into();
        waiting["status"]["phase"] = "Pending".into();
        let pods = [going, failed, waiting, pod("silent", 0, "True", 0), pod("good", 0, "False", 0)];
        let groups = Groups::of(&pods, samples(&["g", "f", "w", "good"], 0), "", 0).unwrap();
        let expected = Groups {
            ready: 1,
            unready: vec!["w".to_owned()],
            missing: vec!["silent".to_owned()],
            used: [("good".to_owned(), 7)].into(),
        };
        assert_eq!(groups, expected);
        let nothing = Groups::of(&pods, samples(&["g", "w"], 0), "", 0).unwrap_err();
        assert!(nothing.starts_with("did not receive metrics"), "{nothing}");
        assert!(Groups::of(&[], samples(&["g"], 0), "", 0).unwrap_err().starts_with("no pods returned"));
    }

    #[test]
    fn the_processor_of_a_beginning_does_not_count() {
        // Started, ready or not, since when, measured at, now: whether it counts.
        let cases = [
            (1000, "True", 1010, 1070, 1080, true),
            (1000, "True", 1011, 1070, 1080, false),
            (1000, "False", 1000, 1250, 1299, false),
            (1000, "True", 1290, 1300, 1300, true),
            (1000, "False", 1029, 1300, 1300, false),
            (1000, "False", 1030, 1300, 1300, true),
        ];
        for case in cases {
            let (started, ready, since, measured, now, counts) = case;
            let pods = [pod("a", started, ready, since), pod("b", 0, "True", 0)];
            let groups = |resource| Groups::of(&pods, samples(&["a", "b"], measured), resource, now).unwrap();
            assert_eq!(groups("cpu").ready, if counts { 2 } else { 1 }, "{case:?}");
            assert_eq!(groups("memory").ready, 2, "{case:?}");
        }
    }

    #[test]
    fn every_container_that_counts_has_asked_for_something() {
        let one =
            |name: &str, cpu: Value| json!({ "name": name, "resources": { "requests": { "cpu": cpu } } });
        let mut stays = one("s", json!("30m"));
        stays["restartPolicy"] = "Always".into();
        let first = one("first", Value::Null);
        let mut pod = json!({ "metadata": { "name": "p" }, "spec": {
            "containers": [one("a", json!("100m")), one("b", json!("1"))], "initContainers": [first, stays] } });
        let of = |pod: &Value, container: &str| {
            requests(std::slice::from_ref(pod), "cpu", container).map(|requests| requests["p"])
        };
        assert_eq!((of(&pod, ""), of(&pod, "b")), (Ok(1130), Ok(1000)));
        assert_eq!(of(&pod, "x").unwrap_err(), "container x not found in Pod p");
        pod["spec"]["containers"][1] = one("b", Value::Null);
        assert_eq!(of(&pod, "").unwrap_err(), "missing request for cpu in container b of Pod p");
        pod["spec"]["resources"] = json!({ "requests": { "cpu": "2" } });
        pod["spec"]["overhead"] = json!({ "cpu": "5m" });
        assert_eq!((of(&pod, ""), of(&pod, "a")), (Ok(2005), Ok(100)));
        pod["spec"]["resources"] = json!({ "requests": { "memory": "2" } });
        assert_eq!(of(&pod, ""), Ok(135));
    }
}
