use crate::Subresource::Status;
use crate::testing::{assert_errors, create, create_with, update, update_subresource};

const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: a, uid: u}, spec: {template: {spec: \
                   {restartPolicy: Never, containers: [{name: c, image: i}]}}}}";
const CRON_JOB: &str = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: '@daily', \
                        jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: i}]}}}}}}";
const INDEXED: &str = "completionMode: Indexed, completions: 5";

fn stored(change: &str) -> String {
    let created = create_with(JOB, change);
    assert_eq!(created.errors, [""; 0]);
    created.object.to_string()
}

#[test]
fn the_selector_is_generated() {
    let job = create(JOB).object;
    assert_eq!(job["spec"]["selector"]["matchLabels"]["batch.kubernetes.io/controller-uid"], "u");
    assert_eq!(job["metadata"]["labels"]["job-name"], "a");
    assert_errors(
        JOB,
        &[
            (
                "{spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}}}}",
                "spec.selector: FieldValueInvalid",
            ),
            (
                "{spec: {template: {metadata: {labels: {job-name: b}}}}}",
                "spec.template.metadata.labels[job-name]: FieldValueInvalid",
            ),
            (
                "{spec: {manualSelector: true}}",
                "spec.selector: FieldValueRequired; spec.template.metadata.labels: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn policies_fit_the_job() {
    let rule = |rule: &str| format!("{{spec: {{podFailurePolicy: {{rules: [{rule}]}}}}}}");
    let success = |rule: &str| format!("{{spec: {{{INDEXED}, successPolicy: {{rules: [{rule}]}}}}}}");
    assert_errors(
        JOB,
        &[
            (
                "{spec: {template: {spec: {restartPolicy: null}}}}",
                "spec.template.spec.restartPolicy: FieldValueRequired",
            ),
            ("{spec: {completionMode: Indexed, parallelism: 2}}", "spec.completions: FieldValueRequired"),
            ("{spec: {backoffLimitPerIndex: 1}}", "spec.backoffLimitPerIndex: FieldValueInvalid"),
            (&rule("{action: Ignore, onPodConditions: [{type: DisruptionTarget}]}"), ""),
            (&rule("{action: Ignore}"), "spec.podFailurePolicy.rules[0]: FieldValueInvalid"),
            (
                &rule("{action: FailJob, onExitCodes: {operator: In, values: [2, 1]}}"),
                "spec.podFailurePolicy.rules[0].onExitCodes.values: FieldValueInvalid",
            ),
            (&success("{succeededIndexes: '0,2-4', succeededCount: 4}"), ""),
            (
                &success("{succeededIndexes: '0,2-4', succeededCount: 5}"),
                "spec.successPolicy.rules[0].succeededCount: FieldValueInvalid",
            ),
            (
                &success("{succeededIndexes: '2-5'}"),
                "spec.successPolicy.rules[0].succeededIndexes: FieldValueInvalid",
            ),
        ],
    );
}

#[test]
fn only_a_job_at_rest_changes_its_template() {
    let placed = "{spec: {template: {spec: {nodeSelector: {a: b}, containers: [{name: c, resources: {limits: {cpu: 1}}}]}}}}";
    let suspended = stored("{spec: {suspend: true}}");
    assert_eq!(update(&suspended, placed).errors, [""; 0]);
    assert_eq!(
        update(&suspended, "{spec: {template: {spec: {hostname: h}}}}").errors,
        ["spec.template.spec: FieldValueInvalid"]
    );
    for running in ["{}", "{spec: {suspend: true}, status: {active: 1}}"] {
        assert_eq!(update(&stored(running), placed).errors, ["spec.template: FieldValueInvalid"]);
    }
    let indexed = stored(&format!("{{spec: {{{INDEXED}}}}}"));
    assert_eq!(update(&indexed, "{spec: {completions: 2, parallelism: 2}}").errors, [""; 0]);
    assert_eq!(update(&indexed, "{spec: {completions: 2}}").errors, ["spec.completions: FieldValueInvalid"]);
}

#[test]
fn a_status_is_consistent() {
    let job = stored(&format!(
        "{{spec: {{{INDEXED}, backoffLimitPerIndex: 1}}, status: {{startTime: '2020-01-01T00:00:00Z', failed: 1}}}}"
    ));
    let complete =
        "conditions: [{type: SuccessCriteriaMet, status: 'True'}, {type: Complete, status: 'True'}]";
    for (status, expected) in [
        (&*format!("{complete}, completionTime: '2020-01-01T00:00:00Z'"), ""),
        (complete, "status.completionTime: FieldValueRequired"),
        ("conditions: [{type: Failed, status: 'True'}]", "status.conditions: FieldValueInvalid"),
        ("ready: 1", "status.ready: FieldValueInvalid"),
        ("failed: 0", "status.failed: FieldValueInvalid"),
        ("startTime: null", "status.startTime: FieldValueInvalid"),
        ("completedIndexes: '0,3', failedIndexes: '1-2,4'", ""),
        ("completedIndexes: '0,3', failedIndexes: '1-4'", "status.failedIndexes: FieldValueInvalid"),
        (
            "uncountedTerminatedPods: {succeeded: [a], failed: [a]}",
            "status.uncountedTerminatedPods.failed[0]: FieldValueDuplicate",
        ),
    ] {
        let errors = update_subresource(&job, &format!("{{status: {{{status}}}}}"), Status).errors;
        assert_eq!(errors.join("; "), expected, "{status}");
    }
}

#[test]
fn a_cron_job_has_a_schedule_and_a_known_time_zone() {
    assert_errors(
        CRON_JOB,
        &[
            ("{spec: {schedule: '0 0 * * 7'}}", "spec.schedule: FieldValueInvalid"),
            ("{spec: {schedule: 'TZ=UTC @daily'}}", "spec.schedule: FieldValueInvalid"),
            ("{spec: {timeZone: Europe/Berlin}}", ""),
            ("{spec: {timeZone: Local}}", "spec.timeZone: FieldValueInvalid"),
            ("{spec: {timeZone: Mars/Base}}", "spec.timeZone: FieldValueInvalid"),
            (
                "{spec: {jobTemplate: {spec: {selector: {}}}}}",
                "spec.jobTemplate.spec.selector: FieldValueInvalid",
            ),
            (&format!("{{metadata: {{name: {}}}}}", "a".repeat(53)), "metadata.name: FieldValueInvalid"),
        ],
    );
    let lenient = CRON_JOB.replace("@daily", "0 0 L * *");
    assert_eq!(update(&lenient, "{spec: {suspend: true}}").errors, [""; 0]);
}
