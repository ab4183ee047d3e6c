# promtool test rules alerts_test.yaml
rule_files:
  - alerts.yaml
evaluation_interval: 15s
tests:
  # Three replicas, b is killed after two minutes and its target vanishes: the alerts fire only after that.
  - interval: 15s
    input_series:
      - series: 'up{job="quorate", instance="a"}'
        values: 1x40
      - series: 'up{job="quorate", instance="b"}'
        values: 1x8
      - series: 'up{job="quorate", instance="c"}'
        values: 1x40
      - series: 'quorate_is_leader{job="quorate", instance="a"}'
        values: 1x40
      - series: 'quorate_is_leader{job="quorate", instance="c"}'
        values: 0x40
      - series: 'quorate_is_ready{job="quorate", instance="a"}'
        values: 1x40
      - series: 'quorate_is_ready{job="quorate", instance="b"}'
        values: 1x8 stale
      - series: 'quorate_is_ready{job="quorate", instance="c"}'
        values: 1x40
      - series: 'quorate_peer_linked{job="quorate", instance="a", node="2"}'
        values: 1x8 0x32
      - series: 'quorate_peer_linked{job="quorate", instance="a", node="3"}'
        values: 1x40
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateNoSpare
        exp_alerts: []
      - eval_time: 9m
        alertname: QuorateNoSpare
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
            exp_annotations:
              summary: One more failure would stop the cluster
              description: "Only 2 replicas of quorate  are ready, which is no more than a majority."
      - eval_time: 9m
        alertname: QuorateNoLeader
        exp_alerts: []
      - eval_time: 9m
        alertname: QuorateLinkDown
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: a
              node: "2"
            exp_annotations:
              summary: A liveness link is down
              description: >-
                a (quorate ) has no liveness link to node 2. If that node is running, port 2382 is blocked between them,
                and its crash would be detected only by timeout.

  # Node 2 is degraded half of the time, and node 3 for one scrape.
  - interval: 15s
    input_series:
      - series: 'quorate_member_degraded{job="quorate", instance="a", node="2"}'
        values: 0x20 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0 1 0
      - series: 'quorate_member_degraded{job="quorate", instance="a", node="3"}'
        values: 0x20 1 0x20
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateReplicaDegraded
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              node: "2"
            exp_annotations:
              summary: A replica is far slower than the others
              description: "Node 2 of quorate  has a slow network, CPU or disk. `quorate status` shows the evidence."

  # All are down: only `up` is left, which is enough to alert.
  - interval: 15s
    input_series:
      - series: 'up{job="quorate-kubernetes", namespace="prod", instance="a"}'
        values: 0x20
    alert_rule_test:
      - eval_time: 15s
        alertname: QuorateNoLeader
        exp_alerts: []
      - eval_time: 2m
        alertname: QuorateNoLeader
        exp_alerts:
          - exp_labels:
              severity: critical
              job: quorate-kubernetes
              namespace: prod
            exp_annotations:
              summary: The cluster has no leader; writes and linearizable reads wait or fail
              description: >-
                No replica of quorate-kubernetes prod reports that it is the leader. Start the replicas that are down: a
                majority must be running and able to reach one another. /readyz on each replica shows what it is waiting
                for.

  # One replica is close to the memory quota.
  - interval: 15s
    input_series:
      - series: 'quorate_kv_bytes{job="quorate", instance="a"}'
        values: 900000000x20
      - series: 'quorate_kv_bytes{job="quorate", instance="b"}'
        values: 900000000x20
      - series: 'quorate_kv_quota_bytes{job="quorate", instance="a"}'
        values: 1073741824x20
      - series: 'quorate_kv_quota_bytes{job="quorate", instance="b"}'
        values: 2147483648x20
    alert_rule_test:
      - eval_time: 1m
        alertname: QuorateKeysNearQuota
        exp_alerts: []
      - eval_time: 4m
        alertname: QuorateKeysNearQuota
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: a
            exp_annotations:
              summary: etcd keys are close to the memory quota
              description: >-
                etcd keys use 858.3MiB on a (quorate ). Puts are rejected once the quota is reached. Compact old
                revisions, or set auto_compaction_retention.

  # One replica's memory alarm lasts, and another's clears at once.
  - interval: 15s
    input_series:
      - series: 'quorate_memory_alarm{job="quorate", instance="a"}'
        values: 1x8
      - series: 'quorate_memory_alarm{job="quorate", instance="b"}'
        values: 0x7 1 0
    alert_rule_test:
      - eval_time: 2m
        alertname: QuorateMemoryAlarm
        exp_alerts:
          - exp_labels:
              severity: critical
              job: quorate
              instance: a
            exp_annotations:
              summary: A replica is short of memory and rejects new data
              description: >-
                a (quorate ) rejects writes that add data. Delete data and compact, revoke leases, or raise the memory
                limit.

  # Replica a stays low on disk space, and b only while it writes a snapshot. Later the alarm is raised.
  - interval: 15s
    input_series:
      - series: 'quorate_disk_free_bytes{job="quorate", instance="a"}'
        values: 1048576x20
      - series: 'quorate_disk_free_bytes{job="quorate", instance="b"}'
        values: 9000000x10 1048576x2 9000000x6
      - series: 'quorate_disk_needed_bytes{job="quorate", instance="a"}'
        values: 2000000x20
      - series: 'quorate_disk_needed_bytes{job="quorate", instance="b"}'
        values: 2000000x20
      - series: 'quorate_disk_alarm{job="quorate", instance="a"}'
        values: 0x12 1x7
    alert_rule_test:
      - eval_time: 3m
        alertname: QuorateDiskSpaceLow
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: a
            exp_annotations:
              summary: A replica's volume is running out of space
              description: a (quorate ) has 1MiB free. Free space there, or grow the volume. quorate status says whether deleting data helps.
      - eval_time: 3m
        alertname: QuorateDiskAlarm
      - eval_time: 5m
        alertname: QuorateDiskAlarm
        exp_alerts:
          - exp_labels:
              severity: critical
              job: quorate
            exp_annotations:
              summary: No majority of the replicas has disk space, so new data is rejected
              description: >-
                quorate  rejects writes that add data. Free space on the replicas' volumes, or grow them.
                quorate status says whether deleting data helps.

  # The pools approach their limit, and the users do not.
  - interval: 1m
    input_series:
      - series: 'quorate_shared_limit_used_ratio{job="quorate", instance="a", limit="pools"}'
        values: 0.9x10
      - series: 'quorate_shared_limit_used_ratio{job="quorate", instance="a", limit="etcd_users"}'
        values: 0.7x10
    promql_expr_test:
      - expr: count by (limit) (ALERTS{alertname="QuorateSharedLimitNear", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - labels: '{limit="pools"}'
            value: 1

  # One replica's certificate is overdue, and is renewed after ten minutes.
  - interval: 1m
    input_series:
      - series: 'quorate_certificates_expiring{job="quorate", instance="a"}'
        values: 1x10 0x5
      - series: 'quorate_certificates_expiring{job="quorate", instance="b"}'
        values: 0x16
    promql_expr_test:
      - expr: count by (instance) (ALERTS{alertname="QuorateCertificateExpiring", alertstate="firing"})
        eval_time: 8m
        exp_samples:
          - labels: '{instance="a"}'
            value: 1
      - expr: ALERTS{alertname="QuorateCertificateExpiring"}
        eval_time: 13m
        exp_samples: []

  # Damage lasts for five minutes, and is then repaired from memory.
  - interval: 1m
    input_series:
      - series: 'quorate_storage_damaged{job="quorate", instance="a"}'
        values: 1x4 0x70
      - series: 'quorate_storage_repairs{job="quorate", instance="a"}'
        values: 0x4 1x70
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertname=~"QuorateStorage.*", alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - labels: '{alertname="QuorateStorageDamaged"}'
            value: 1
      - expr: count by (alertname) (ALERTS{alertname=~"QuorateStorage.*", alertstate="firing"})
        eval_time: 10m
        exp_samples:
          - labels: '{alertname="QuorateStorageRepaired"}'
            value: 1
      - expr: ALERTS{alertname=~"QuorateStorage.*"}
        eval_time: 70m
        exp_samples: []

  # One replica lags, and one cluster's lag is not another's.
  - interval: 15s
    input_series:
      - series: 'quorate_log_committed_index{job="quorate", instance="a"}'
        values: 10000x20
      - series: 'quorate_log_applied_index{job="quorate", instance="a"}'
        values: 10000x20
      - series: 'quorate_log_applied_index{job="quorate", instance="b"}'
        values: 4000x20
      - series: 'quorate_log_committed_index{job="other", instance="c"}'
        values: 5x20
      - series: 'quorate_log_applied_index{job="other", instance="c"}'
        values: 5x20
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorateReplicaLags
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: b
            exp_annotations:
              summary: A replica is behind
              description: b of quorate  has 6000 entries to apply.

  # A quarter of the puts fail. A client's own mistakes, redirects and the calls of other jobs do not count.
  - interval: 1m
    input_series:
      - series: 'grpc_server_handled_total{job="quorate", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_code="OK"}'
        values: 0+30x20
      - series: 'grpc_server_handled_total{job="quorate", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_code="Unavailable"}'
        values: 0+10x20
      - series: 'grpc_server_handled_total{job="quorate", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_method="Txn", grpc_code="InvalidArgument"}'
        values: 0+10x20
      - series: 'grpc_server_handled_total{job="quorate", grpc_type="unary", grpc_service="quorate.v1.Root", grpc_method="CreateDatabase", grpc_code="Unavailable"}'
        values: 0+10x20
      - series: 'grpc_server_handled_total{job="etcd", grpc_type="unary", grpc_service="etcdserverpb.KV", grpc_method="Put", grpc_code="Unavailable"}'
        values: 0+10x20
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateCallsFail
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              grpc_method: Put
            exp_annotations:
              summary: etcd calls fail
              description: 25% of the Put calls to quorate  fail for a reason other than the request itself.

  # Replica a has slow reads and few files left; b has neither.
  - interval: 1m
    input_series:
      - series: 'grpc_server_handling_seconds_bucket{job="quorate", instance="a", grpc_method="Range", le="0.256"}'
        values: 0+90x20
      - series: 'grpc_server_handling_seconds_bucket{job="quorate", instance="a", grpc_method="Range", le="1.024"}'
        values: 0+100x20
      - series: 'grpc_server_handling_seconds_bucket{job="quorate", instance="a", grpc_method="Range", le="+Inf"}'
        values: 0+100x20
      - series: 'grpc_server_handling_seconds_bucket{job="quorate", instance="b", grpc_method="Range", le="0.256"}'
        values: 0+100x20
      - series: 'grpc_server_handling_seconds_bucket{job="quorate", instance="b", grpc_method="Range", le="+Inf"}'
        values: 0+100x20
      - series: 'process_open_fds{job="quorate", instance="a"}'
        values: 400x20
      - series: 'process_max_fds{job="quorate", instance="a"}'
        values: 1024x20
      - series: 'process_open_fds{job="quorate", instance="b"}'
        values: 400x20
      - series: 'process_max_fds{job="quorate", instance="b"}'
        values: 4096x20
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateReadsSlow
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: a
            exp_annotations:
              summary: etcd reads are slow
              description: The 99th percentile of Range latency on a (quorate ) is above 500 ms.
      - eval_time: 15m
        alertname: QuorateFilesNearLimit
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
              instance: a
            exp_annotations:
              summary: A replica will soon reject new connections
              description: >-
                a (quorate ) has 400 open files. Raise the limit on open files, or look for a client that leaks
                connections.

  # Hourly CronJobs: one works, one has failed since its first hour, one has never worked, and one is not ours.
  - interval: 1m
    input_series:
      - series: 'kube_cronjob_created{namespace="works", cronjob="quorate-backup"}'
        values: 0x300
      - series: 'kube_cronjob_status_last_successful_time{namespace="works", cronjob="quorate-backup"}'
        values: 0+60x300
      - series: 'kube_cronjob_status_last_schedule_time{namespace="works", cronjob="quorate-backup"}'
        values: 0+60x300
      - series: 'kube_cronjob_next_schedule_time{namespace="works", cronjob="quorate-backup"}'
        values: 3600+60x300
      - series: 'kube_cronjob_created{namespace="fails", cronjob="quorate-backup"}'
        values: 0x300
      - series: 'kube_cronjob_status_last_successful_time{namespace="fails", cronjob="quorate-backup"}'
        values: 3600x300
      - series: 'kube_cronjob_status_last_schedule_time{namespace="fails", cronjob="quorate-backup"}'
        values: 0+60x300
      - series: 'kube_cronjob_next_schedule_time{namespace="fails", cronjob="quorate-backup"}'
        values: 3600+60x300
      - series: 'kube_cronjob_created{namespace="never", cronjob="a-quorate-backup"}'
        values: 0x300
      - series: 'kube_cronjob_next_schedule_time{namespace="never", cronjob="a-quorate-backup"}'
        values: 3600x300
      - series: 'kube_cronjob_created{namespace="fails", cronjob="other-backup"}'
        values: 0x300
      - series: 'kube_cronjob_status_last_successful_time{namespace="fails", cronjob="other-backup"}'
        values: 0x300
      - series: 'kube_cronjob_next_schedule_time{namespace="fails", cronjob="other-backup"}'
        values: 3600x300
    alert_rule_test:
      - eval_time: 2h30m
        alertname: QuorateBackupOld
        exp_alerts: []
      - eval_time: 5h
        alertname: QuorateBackupOld
        exp_alerts:
          - exp_labels: {severity: warning, namespace: fails, cronjob: quorate-backup}
            exp_annotations:
              summary: The last backup is older than two intervals of its schedule
              description: >-
                The CronJob quorate-backup in fails has saved no backup for 4h 0m 0s. Check the log of its last Job, and
                that it is not suspended.
          - exp_labels: {severity: warning, namespace: never, cronjob: a-quorate-backup}
            exp_annotations:
              summary: The last backup is older than two intervals of its schedule
              description: >-
                The CronJob a-quorate-backup in never has saved no backup for 5h 0m 0s. Check the log of its last Job,
                and that it is not suspended.

  # A learner is added after five minutes and never promoted.
  - interval: 1m
    input_series:
      - series: 'quorate_learners{job="quorate", instance="a"}'
        values: 0x4 1x30
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateLearnerNotPromoted
        exp_alerts: []
      - eval_time: 25m
        alertname: QuorateLearnerNotPromoted
        exp_alerts:
          - exp_labels:
              severity: warning
              job: quorate
            exp_annotations:
              summary: A member has been a learner for 15 minutes
              description: "A learner of quorate  does not vote, so it adds no fault tolerance. Promote it or remove it."

  # Worker q1 stays sick, and q2 is sick only briefly. The clock of replica a is an hour behind.
  - interval: 1m
    input_series:
      - series: 'quorate_sick_worker_info{instance="a", worker="q1", fault="hangs", kind="query_segment"}'
        values: 1x10
      - series: 'quorate_sick_worker_info{instance="b", worker="q1", fault="hangs", kind="query_segment"}'
        values: 1x10
      - series: 'quorate_sick_worker_info{instance="a", worker="q2", fault="fails", kind="query_segment"}'
        values: _x8 1x2
      - series: 'quorate_work_set_aside{instance="a"}'
        values: 2x10
      - series: 'quorate_clock_skew_seconds{instance="a"}'
        values: -3600x10
      - series: 'quorate_clock_skew_seconds{instance="b"}'
        values: 1x10
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateWorkerSick
        exp_alerts:
          - exp_labels: {severity: warning, worker: q1, fault: hangs, kind: query_segment}
            exp_annotations:
              summary: A worker fails work that others can do
              description: Worker q1 hangs at query_segment assignments. `quorate workers list` shows its error.
      - eval_time: 10m
        alertname: QuorateWorkSetAside
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Work is set aside because it keeps failing
              description: "`quorate workers retry --dry-run` shows the errors. Fix the cause, and run `quorate workers retry`."
      - eval_time: 10m
        alertname: QuorateClockSkew
        exp_alerts:
          - exp_labels: {severity: warning, instance: a}
            exp_annotations:
              summary: A replica's wall clock differs from the cluster's log time
              description: The difference on a is 1h 0m 0s. Check NTP on every replica.

  # Two crashes, whose standbys are soon replaced. From minute 15 on, the crashes go on.
  - interval: 1m
    input_series:
      - series: 'quorate_work_crashes_max{instance="a"}'
        values: 2x4 0x9 7x15
      - series: 'quorate_pool_standbys_missing{instance="a"}'
        values: 9x4 0x9 7x15
    alert_rule_test:
      - eval_time: 4m
        alertname: QuorateWorkCrashing
      - eval_time: 30m
        alertname: QuorateWorkCrashing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The workers of one item keep crashing
              description: >-
                One item was in 7 crashes. `quorate pool list` shows its pool, and `quorate pool items POOL` lists it
                first. For other work, the log line `health changed` names it.
      - eval_time: 4m
        alertname: QuorateStandbysMissing
      - eval_time: 30m
        alertname: QuorateStandbysMissing
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A pool has fewer standbys than its policy asks for
              description: >-
                7 standbys are not ready, so a failover would wait for a load. `quorate pool list` shows the pool.

  # Roles, without names. A handover and a restart of a standby come first, and raise nothing.
  - interval: 15s
    input_series:
      - series: 'quorate_roles_vacant{instance="a"}'
        values: 0 1 1 0x76 1x20
      - series: 'quorate_roles_without_standby{instance="a"}'
        values: 1x20 0x19 1x60
      - series: 'quorate_roles{instance="a"}'
        values: 3 2 2 3x76 2x20
    alert_rule_test:
      - {eval_time: 1m, alertname: QuorateRoleVacant}
      - {eval_time: 1m, alertname: QuorateRoleGone}
      - {eval_time: 11m, alertname: QuorateRoleWithoutStandby}
      - eval_time: 24m
        alertname: QuorateRoleVacant
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: A role has no holder, so its program runs nowhere
              description: >-
                1 roles are vacant. `quorate role list` shows them, and `quorate role show` their candidates. A
                candidate is not eligible while its check fails.
      - eval_time: 24m
        alertname: QuorateRoleGone
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A role has lost all its candidates
              description: >-
                `quorate role list` has 1 roles fewer than within the last hour. Unless you have retired them, start
                `quorate run` on their hosts.
      - eval_time: 24m
        alertname: QuorateRoleWithoutStandby
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: A role has no standby, so nothing can replace its holder
              description: >-
                1 roles have no other eligible candidate. `quorate role list` shows them, and so does
                quorate_role_standbys if Prometheus has the viewer's login.

  # One of two pools has problems.
  - interval: 1m
    input_series:
      - series: 'quorate_work_crashes_max{instance="a", pool="feeds"}'
        values: 7x15
      - series: 'quorate_pool_standbys_missing{instance="a", pool="feeds"}'
        values: 2x15
      - series: 'quorate_work_set_aside{instance="a", pool="feeds"}'
        values: 1x15
      - series: 'quorate_work_set_aside{instance="a", pool="shards"}'
        values: 0x15
      - series: 'quorate_work_set_aside{instance="a"}'
        values: 0x15
    alert_rule_test:
      - eval_time: 15m
        alertname: QuorateWorkCrashing
        exp_alerts:
          - exp_labels: {severity: warning, pool: feeds}
            exp_annotations:
              summary: The workers of one item keep crashing
              description: One item was in 7 crashes. `quorate pool items` lists it first in the pool feeds.
      - eval_time: 15m
        alertname: QuorateStandbysMissing
        exp_alerts:
          - exp_labels: {severity: warning, pool: feeds}
            exp_annotations:
              summary: A pool has fewer standbys than its policy asks for
              description: 2 standbys are not ready, so a failover would wait for a load. The pool is feeds.
      - eval_time: 15m
        alertname: QuorateWorkSetAside
        exp_alerts:
          - exp_labels: {severity: warning, pool: feeds}
            exp_annotations:
              summary: Work is set aside because it keeps failing
              description: >-
                `quorate pool items --state set_aside` shows the errors in the pool feeds. Fix the cause, and run
                `quorate pool retry`.

  # A view fails on two replicas. A row is undecodable only briefly.
  - interval: 1m
    input_series:
      - series: 'quorate_program_problem_info{instance="a", kind="view_panic", source="Queues", key="/tables/jobs/7"}'
        values: 1x10
      - series: 'quorate_program_problem_info{instance="b", kind="view_panic", source="Queues", key="/tables/jobs/7"}'
        values: 1x10
      - series: 'quorate_program_problem_info{instance="a", kind="undecodable_row", source="/tables/jobs/", key="/tables/jobs/8"}'
        values: _x9 1x1
    alert_rule_test:
      - eval_time: 10m
        alertname: QuorateProgramProblem
        exp_alerts:
          - exp_labels: {severity: warning, kind: view_panic, source: Queues, key: /tables/jobs/7}
            exp_annotations:
              summary: The program that embeds Quorate has a problem
              description: view_panic in Queues, at the row /tables/jobs/7. `quorate status` shows the cause.

  # A proxy is healthy, apart from brief errors, for ten minutes. Then everything fails.
  - interval: 1m
    input_series:
      - series: 'up{job="proxy-quorate", instance="p"}'
        values: 1x9 0x20
      - series: 'quorate_proxy_ready{job="proxy-quorate", instance="p"}'
        values: 1x9 0x20
      - series: 'quorate_proxy_program_suspended{job="proxy-quorate", instance="p"}'
        values: 0x9 1x20
      - series: 'quorate_proxy_cluster_changes_total{job="proxy-quorate", instance="p"}'
        values: 0x9 1x20
      - series: 'quorate_proxy_failed_dials_total{job="proxy-quorate", instance="p"}'
        values: 0 3x8 3+5x20
      - series: 'quorate_proxy_switches_total{job="proxy-quorate", instance="p"}'
        values: 0+1x9 10+5x20
      - series: 'quorate_proxy_unknown_outcomes_total{job="proxy-quorate", instance="p"}'
        values: 0x9 1x20
      - series: 'quorate_proxy_rejected_total{job="proxy-quorate", instance="p"}'
        values: 0 3x8 3+5x20
    alert_rule_test:
      - {eval_time: 20m, alertname: QuorateNoLeader, exp_alerts: []}
      - {eval_time: 8m, alertname: QuorateProxyDown, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyDown
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy cannot be scraped
              description: >-
                The proxy at p is down or unreachable. Its clients have no other endpoint.
      - {eval_time: 8m, alertname: QuorateProxyNotReady, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyNotReady
        exp_alerts:
          - exp_labels: {severity: critical, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: No replica serves a proxy
              description: >-
                The calls of the clients of p wait or fail. Its log gives the error of each replica.
      - {eval_time: 8m, alertname: QuorateProxyProgramSuspended, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyProgramSuspended
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy has suspended its program
              description: >-
                The proxy at p cannot renew the leases of its program. Check the quorum and the network.
      - {eval_time: 8m, alertname: QuorateProxyClusterChanged, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyClusterChanged
        exp_alerts:
          - exp_labels: {severity: critical, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy has moved to another cluster
              description: >-
                The seeds of p lead to another cluster id. After a restore, restart its clients. Otherwise check the
                seeds and DNS.
      - {eval_time: 8m, alertname: QuorateProxyDialsFail, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyDialsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy cannot open connections
              description: >-
                The proxy at p depends on the connections that it already has. Check certificates, firewalls and
                connection limits.
      - {eval_time: 8m, alertname: QuorateProxySwitchesOften, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxySwitchesOften
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy keeps switching replicas
              description: >-
                The proxy at p switched more than 30 times in 10 minutes. Check for packet loss and overloaded hosts.
      - {eval_time: 8m, alertname: QuorateProxyUnknownOutcomes, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyUnknownOutcomes
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: Writes through a proxy have failed
              description: >-
                Writes through p timed out, and may have been applied.
      - {eval_time: 8m, alertname: QuorateProxyRejectsCalls, exp_alerts: []}
      - eval_time: 20m
        alertname: QuorateProxyRejectsCalls
        exp_alerts:
          - exp_labels: {severity: warning, job: proxy-quorate, instance: p}
            exp_annotations:
              summary: A proxy rejects calls
              description: >-
                The clients of p have too many open calls and streams.
