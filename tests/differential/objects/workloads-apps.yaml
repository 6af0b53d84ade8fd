apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  minReadySeconds: 5
  revisionHistoryLimit: 2
  progressDeadlineSeconds: 60
  paused: true
  strategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 1, maxSurge: 50%}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
status:
  observedGeneration: 1
  replicas: 3
  updatedReplicas: 2
  readyReplicas: 2
  availableReplicas: 1
  unavailableReplicas: 2
  terminatingReplicas: 1
  collisionCount: 1
  conditions:
  - {type: Available, status: "True", reason: Fine, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  strategy: {type: Recreate}
  selector:
    matchExpressions: [{key: app, operator: In, values: [web, db]}, {key: tier, operator: Exists}]
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: web}
spec:
  replicas: 3
  minReadySeconds: 5
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
status:
  observedGeneration: 1
  replicas: 3
  fullyLabeledReplicas: 3
  readyReplicas: 2
  availableReplicas: 1
  terminatingReplicas: 1
  conditions:
  - {type: ReplicaFailure, status: "True", reason: Fine, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: web}
spec:
  replicas: 3
  minReadySeconds: 5
  selector: {app: web}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
status:
  observedGeneration: 1
  replicas: 3
  fullyLabeledReplicas: 3
  readyReplicas: 2
  availableReplicas: 1
  conditions:
  - {type: ReplicaFailure, status: "True", reason: Fine, message: fine, lastTransitionTime: "2026-01-01T00:00:00Z"}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  minReadySeconds: 5
  revisionHistoryLimit: 2
  updateStrategy: {type: RollingUpdate, rollingUpdate: {maxUnavailable: 10%, maxSurge: 0}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
status:
  observedGeneration: 1
  currentNumberScheduled: 2
  numberMisscheduled: 1
  desiredNumberScheduled: 3
  numberReady: 2
  updatedNumberScheduled: 2
  numberAvailable: 2
  numberUnavailable: 1
  collisionCount: 1
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchExpressions: [{key: app, operator: In, values: [web, db]}, {key: tier, operator: Exists}]
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  replicas: 3
  serviceName: web
  podManagementPolicy: Parallel
  minReadySeconds: 5
  revisionHistoryLimit: 2
  ordinals: {start: 1}
  updateStrategy: {type: RollingUpdate, rollingUpdate: {partition: 1}}
  persistentVolumeClaimRetentionPolicy: {whenDeleted: Delete, whenScaled: Retain}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web, tier: a}}
    spec: {containers: [{name: app, image: "nginx:1.27"}]}
status:
  observedGeneration: 1
  replicas: 3
  readyReplicas: 2
  currentReplicas: 2
  updatedReplicas: 1
  availableReplicas: 1
  currentRevision: web-1
  updateRevision: web-2
  collisionCount: 1
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchExpressions: [{key: app, operator: In, values: [web, db]}, {key: tier, operator: Exists}]
  template:
    metadata: {labels: {app: web, tier: a}}
    spec:
      containers: [{name: app, image: "nginx:1.27", volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: web}
revision: 2
data: {spec: {replicas: 1}}
