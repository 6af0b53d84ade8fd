apiVersion: batch/v1
kind: Job
metadata: {name: web}
spec:
  parallelism: 2
  completions: 4
  backoffLimit: 3
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 60
  managedBy: example.com/queue
  podReplacementPolicy: TerminatingOrFailed
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {restartPolicy: OnFailure, containers: [{name: app, image: "nginx:1.27"}]}
status:
  startTime: "2026-01-01T00:00:00Z"
  active: 2
  ready: 1
  terminating: 1
  succeeded: 1
  failed: 1
  uncountedTerminatedPods: {succeeded: [a], failed: [b]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: web}
spec:
  completionMode: Indexed
  completions: 5
  parallelism: 2
  backoffLimitPerIndex: 1
  maxFailedIndexes: 3
  successPolicy:
    rules: [{succeededIndexes: "0,2-3", succeededCount: 2}, {succeededCount: 4}]
  podFailurePolicy:
    rules:
    - {action: FailIndex, onExitCodes: {containerName: app, operator: In, values: [1, 42]}}
    - {action: Ignore, onPodConditions: [{type: DisruptionTarget, status: "True"}]}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {restartPolicy: Never, containers: [{name: app, image: "nginx:1.27"}]}
status:
  startTime: "2026-01-01T00:00:00Z"
  completionTime: "2026-01-02T00:00:00Z"
  succeeded: 3
  completedIndexes: "0,2-3"
  failedIndexes: "1"
  conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: web}
spec:
  manualSelector: true
  suspend: true
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {restartPolicy: Never, containers: [{name: app, image: "nginx:1.27"}]}
status:
  startTime: "2026-01-01T00:00:00Z"
  conditions: [{type: FailureTarget, status: "True"}, {type: Failed, status: "True"}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: web}
spec:
  schedule: "*/5 1-3 ? jan,jul MON"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  startingDeadlineSeconds: 30
  suspend: true
  successfulJobsHistoryLimit: 2
  failedJobsHistoryLimit: 2
  jobTemplate:
    metadata: {labels: {app: web}}
    spec:
      backoffLimit: 1
      template:
        metadata: {labels: {app: web, tier: a}}
        spec: {restartPolicy: Never, containers: [{name: app, image: "nginx:1.27"}]}
status:
  lastScheduleTime: "2026-01-01T00:00:00Z"
  active: [{kind: Job, name: web-1}]
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: web}
spec:
  schedule: "@every 90m"
  jobTemplate:
    spec:
      completionMode: Indexed
      completions: 2
      template:
        metadata: {labels: {app: web, tier: a}}
        spec: {restartPolicy: Never, containers: [{name: app, image: "nginx:1.27"}]}
