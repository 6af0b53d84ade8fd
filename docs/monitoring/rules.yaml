# Alerts for a cluster of `skiff etcd`. They expect that the members are scraped
# with one `job` label that contains "etcd". Checked and tried out by
# rules_test.yaml (`promtool test rules`); every metric is one that a member
# exports (tests/etcd/monitoring.rs).
groups:
  - name: skiff-etcd
    rules:
      - alert: etcdMembersDown
        expr: count by (job) (up{job=~".*etcd.*"} == 0) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Members of an etcd cluster do not answer.
          description: "{{ $labels.job }}: {{ $value }} members have not answered for 5 minutes. While a quorum lives the cluster serves; look at their logs and machines before another one fails."

      - alert: etcdInsufficientMembers
        expr: >
          count by (job) (up{job=~".*etcd.*"} == 1) * 2 <= count by (job) (up{job=~".*etcd.*"})
          or (count by (job) (up{job=~".*etcd.*"}) unless count by (job) (up{job=~".*etcd.*"} == 1)) * 0
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: An etcd cluster has lost its quorum.
          description: "{{ $labels.job }}: half of the members or more do not answer. Nothing is written until enough of them are back; if they never will be, restore a snapshot."

      - alert: etcdNoLeader
        expr: etcd_server_has_leader{job=~".*etcd.*"} == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A member of an etcd cluster knows no leader.
          description: "{{ $labels.job }}: {{ $labels.instance }} has known no leader for a minute: it is cut off from the others, or there is no quorum."

      - alert: etcdHighNumberOfLeaderChanges
        expr: max by (job) (increase(etcd_server_leader_changes_seen_total{job=~".*etcd.*"}[15m])) >= 4
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: An etcd cluster changes its leader often.
          description: "{{ $labels.job }}: {{ $value }} changes in 15 minutes. Usual causes are a slow disk, a busy CPU or a bad network between members."

      - alert: etcdHighNumberOfFailedGRPCRequests
        expr: >
          sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*etcd.*", grpc_code=~"Unknown|ResourceExhausted|Internal|Unavailable|DataLoss|DeadlineExceeded"}[5m]))
          / sum by (job, instance, grpc_service, grpc_method) (rate(grpc_server_handled_total{job=~".*etcd.*"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Many requests to an etcd member fail.
          description: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the {{ $labels.grpc_method }} requests to {{ $labels.instance }} fail."

      - alert: etcdGRPCRequestsSlow
        expr: >
          histogram_quantile(0.99, sum by (job, instance, grpc_service, grpc_method, le) (rate(grpc_server_handling_seconds_bucket{job=~".*etcd.*", grpc_type="unary", grpc_method!="Defragment"}[5m]))) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Requests to an etcd member are slow.
          description: "{{ $labels.job }}: one in a hundred {{ $labels.grpc_method }} requests to {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more. Needs --metrics extensive."

      - alert: etcdMemberCommunicationSlow
        expr: >
          histogram_quantile(0.99, sum by (job, instance, To, le) (rate(etcd_network_peer_round_trip_time_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.15
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Members of an etcd cluster are slow to talk to each other.
          description: "{{ $labels.job }}: {{ $value | humanizeDuration }} from {{ $labels.instance }} to {{ $labels.To }} and back."

      - alert: etcdHighNumberOfFailedProposals
        expr: rate(etcd_server_proposals_failed_total{job=~".*etcd.*"}[15m]) > 5
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Many proposals of an etcd member fail.
          description: "{{ $labels.job }}: {{ $value }} a second on {{ $labels.instance }}: the leader changes while they are under way, or there is no quorum."

      - alert: etcdHighFsyncDurations
        expr: >
          histogram_quantile(0.99, sum by (job, instance, le) (rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*etcd.*"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk of an etcd member is slow.
          description: "{{ $labels.job }}: one in a hundred fsyncs of the log on {{ $labels.instance }} takes {{ $value | humanizeDuration }} or more, and every write waits for one."

      - alert: etcdDatabaseQuotaLowSpace
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} / etcd_server_quota_backend_bytes{job=~".*etcd.*"} > 0.95
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The database of an etcd cluster is almost full.
          description: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the quota of {{ $labels.instance }} are used; at 100 % writes are refused. Compact, defragment, or raise --quota-backend-bytes."

      - alert: etcdExcessiveDatabaseGrowth
        expr: predict_linear(etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"}[4h], 4 * 3600) > etcd_server_quota_backend_bytes{job=~".*etcd.*"}
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The database of an etcd cluster will soon be full.
          description: "{{ $labels.job }}: at the rate of the last four hours {{ $labels.instance }} reaches its quota in the next four."

      - alert: etcdDatabaseHighFragmentationRatio
        expr: >
          etcd_mvcc_db_total_size_in_use_in_bytes{job=~".*etcd.*"} / etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} < 0.5
          and etcd_mvcc_db_total_size_in_bytes{job=~".*etcd.*"} > 200 * 1024 * 1024
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Much of an etcd member's database is unused space.
          description: "{{ $labels.job }}: {{ $value | humanizePercentage }} of the database of {{ $labels.instance }} are in use. `etcdctl defrag` gives the rest back, or `skiff etcd util defrag` while the member is stopped."

      - alert: etcdFewFilesLeft
        expr: process_open_fds{job=~".*etcd.*"} / process_max_fds{job=~".*etcd.*"} > 0.8
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: An etcd member is running out of file descriptors.
          description: "{{ $labels.job }}: {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its open files; beyond the limit clients cannot connect."
