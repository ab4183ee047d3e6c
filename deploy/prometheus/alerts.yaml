# Alerts for Quorate's metrics on /metrics. The cluster size is derived from the peers that each replica reports, so a
# replica still counts as missing after its scrape target has disappeared.
groups:
  - name: quorate
    rules:
      - alert: QuorateNoLeader
        expr: |
          (
            sum by (job, namespace) (quorate_is_leader)
            or
            0 * count by (job, namespace) (up{job=~"quorate.*"})
          ) == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: The cluster has no leader; writes and linearizable reads wait or fail
          description: >-
            No replica of {{ $labels.job }} {{ $labels.namespace }} reports that it is the leader. Start the replicas
            that are down: a majority must be running and able to reach one another. /readyz on each replica shows what
            it is waiting for.

      - alert: QuorateTwoLeaders
        expr: sum by (job, namespace) (quorate_is_leader) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: More than one replica reports that it is the leader
          description: >-
            This has lasted two minutes in {{ $labels.job }} {{ $labels.namespace }}. A deposed leader cannot commit
            anything and should have stepped down by now. Either two clusters share this job name, or this is a bug.

      - alert: QuorateNoSpare
        expr: |
          sum by (job, namespace) (quorate_is_ready)
            < floor((max by (job, namespace) (count by (job, namespace, instance) (quorate_peer_linked)) + 1) / 2) + 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: One more failure would stop the cluster
          description: >-
            Only {{ $value }} replicas of {{ $labels.job }} {{ $labels.namespace }} are ready, which is no more than a
            majority.

      - alert: QuorateReplicaDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A replica cannot be scraped
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} {{ $labels.namespace }} is not responding.

      - alert: QuorateReplicaNotReady
        expr: quorate_is_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica is running but not ready
          description: >-
            /readyz on {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) shows the reason.

      - alert: QuorateLearnerNotPromoted
        expr: max by (job, namespace) (quorate_learners) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: A member has been a learner for 15 minutes
          description: >-
            A learner of {{ $labels.job }} {{ $labels.namespace }} does not vote, so it adds no fault tolerance. Promote
            it or remove it.

      - alert: QuorateReplicaLags
        expr: |
          max by (job, namespace) (quorate_log_committed_index)
            - on (job, namespace) group_right () quorate_log_applied_index > 5000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica is behind
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} {{ $labels.namespace }} has {{ $value }} entries to apply.

      - alert: QuorateLinkDown
        expr: quorate_peer_linked == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A liveness link is down
          description: >-
            {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) has no liveness link to node
            {{ $labels.node }}. If that node is running, port 2382 is blocked between them, and its crash would be
            detected only by timeout.

      # A lossy link gives a verdict only now and then, so this uses the share of the time.
      - alert: QuorateReplicaDegraded
        expr: max by (job, namespace, node) (avg_over_time(quorate_member_degraded[5m])) > 0.2
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica is far slower than the others
          description: >-
            Node {{ $labels.node }} of {{ $labels.job }} {{ $labels.namespace }} has a slow network, CPU or disk.
            `quorate status` shows the evidence.

      - alert: QuorateLeaderChangesOften
        expr: |
          max by (job, namespace) (
            sum by (job, namespace, instance) (increase(quorate_leader_changes_total{reason=~"crash|timeout"}[30m]))
          ) > 3
        labels:
          severity: warning
        annotations:
          summary: The leader changes too often
          description: >-
            {{ $labels.job }} {{ $labels.namespace }} had {{ $value | humanize }} leader changes caused by crashes or
            timeouts in 30 minutes. Look for restarts, a slow disk, CPU starvation or packet loss.

      - alert: QuorateLeaderFellSilent
        expr: |
          max by (job, namespace) (increase(quorate_leader_changes_total{reason="timeout"}[15m])) > 0
        labels:
          severity: info
        annotations:
          summary: A leader was replaced after an election timeout
          description: >-
            The leader of {{ $labels.job }} {{ $labels.namespace }} was silent or degraded, and no crash was
            detected. Look for a power loss, a network failure or a hung process. If the timeouts are too short for this
            network, use another profile.

      - alert: QuorateRestarts
        expr: changes(quorate_boots[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: A replica restarts repeatedly
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} {{ $labels.namespace }} started {{ $value }} times in an hour.
            Check the last log line before each exit for the reason.

      - alert: QuorateStorageDamaged
        expr: quorate_storage_damaged > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: A replica cannot repair its data directory
          description: >-
            The log of {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) gives the reason. If the replica
            is ready, keep it running: its memory holds the intact data.

      - alert: QuorateStorageRepaired
        expr: quorate_storage_set_aside > 0 or quorate_storage_repairs > 0 unless quorate_storage_repairs == quorate_storage_repairs offset 1h
        labels:
          severity: warning
        annotations:
          summary: A replica has repaired its data directory
          description: >-
            Check the disk of {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}), and move any
            before-repair-* directory out of its data directory.

      - alert: QuorateDiskSlow
        expr: quorate_log_flush_p99_seconds > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk that holds the Raft log is slow
          description: >-
            The 99th percentile of log flush time on {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }})
            is {{ $value | humanizeDuration }}. Every write waits for a flush on a majority of the replicas.

      - alert: QuorateWritesSlow
        expr: |
          histogram_quantile(0.99,
            sum by (job, namespace, le) (rate(quorate_proposal_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes are slow
          description: >-
            The 99th percentile of write latency in {{ $labels.job }} {{ $labels.namespace }} is
            {{ $value | humanizeDuration }}.

      - alert: QuorateOverloaded
        expr: sum by (job, namespace) (rate(quorate_proposals_total{result="limited"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Writes are rejected because of overload or size
          description: >-
            {{ $labels.job }} {{ $labels.namespace }} rejects {{ $value | humanize }} writes per second because too many
            are pending or they are too large. None of them was executed.

      - alert: QuorateOutcomesUnknown
        expr: sum by (job, namespace) (rate(quorate_proposals_total{result="outcome_unknown"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes end with an unknown outcome
          description: >-
            This has lasted ten minutes in {{ $labels.job }} {{ $labels.namespace }}. A few are normal around a leader
            change, and clients that use request ids retry them safely. A steady rate means that a majority does not
            respond in time.

      # Only unary etcd calls: the coordinator API redirects clients with an error, and streams end with one on a restart.
      - alert: QuorateCallsFail
        expr: |
          sum by (job, namespace, grpc_method) (rate(grpc_server_handled_total{job=~"quorate.*", grpc_type="unary",
            grpc_code=~"Internal|DataLoss|DeadlineExceeded|ResourceExhausted|Unavailable",
            grpc_service=~"etcdserverpb.*"}[5m]))
            / sum by (job, namespace, grpc_method) (rate(grpc_server_handled_total{job=~"quorate.*", grpc_type="unary",
            grpc_service=~"etcdserverpb.*"}[5m])) > 0.05
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: etcd calls fail
          description: >-
            {{ $value | humanizePercentage }} of the {{ $labels.grpc_method }} calls to {{ $labels.job }}
            {{ $labels.namespace }} fail for a reason other than the request itself.

      - alert: QuorateReadsSlow
        expr: |
          histogram_quantile(0.99, sum by (job, namespace, instance, le) (
            rate(grpc_server_handling_seconds_bucket{job=~"quorate.*", grpc_method="Range"}[5m]))) > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: etcd reads are slow
          description: >-
            The 99th percentile of Range latency on {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }})
            is above 500 ms.

      # Client connections are limited to what leaves 1,024 files, or half of the limit, for the log and the peers.
      - alert: QuorateFilesNearLimit
        expr: |
          process_open_fds{job=~"quorate.*"}
            > 0.7 * (process_max_fds - clamp_max(process_max_fds / 2, 1024))
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A replica will soon reject new connections
          description: >-
            {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) has {{ $value }} open files. Raise the
            limit on open files, or look for a client that leaks connections.

      - alert: QuorateKeysNearQuota
        expr: quorate_kv_bytes > 0.8 * quorate_kv_quota_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: etcd keys are close to the memory quota
          description: >-
            etcd keys use {{ $value | humanize1024 }}B on {{ $labels.instance }} ({{ $labels.job }}
            {{ $labels.namespace }}). Puts are rejected once the quota is reached. Compact old revisions, or set
            auto_compaction_retention.

      - alert: QuorateMemoryAlarm
        expr: quorate_memory_alarm == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A replica is short of memory and rejects new data
          description: >-
            {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) rejects writes that add data. Delete data
            and compact, revoke leases, or raise the memory limit.

      - alert: QuorateDiskSpaceLow
        expr: quorate_disk_free_bytes < quorate_disk_needed_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica's volume is running out of space
          description: >-
            {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) has {{ $value | humanize1024 }}B free.
            Free space there, or grow the volume. quorate status says whether deleting data helps.

      - alert: QuorateDiskAlarm
        expr: max by (job, namespace) (quorate_disk_alarm) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: No majority of the replicas has disk space, so new data is rejected
          description: >-
            {{ $labels.job }} {{ $labels.namespace }} rejects writes that add data. Free space on the replicas' volumes,
            or grow them. quorate status says whether deleting data helps.

      - alert: QuorateSharedLimitNear
        expr: max by (job, namespace, limit) (quorate_shared_limit_used_ratio) >= 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A limit that all users share is almost reached
          description: >-
            {{ $labels.job }} {{ $labels.namespace }} uses {{ $value | humanizePercentage }} of its limit on {{ $labels.limit }}.
            At the limit, no user can add any. Remove those that are not needed.

      - alert: QuorateCertificateExpiring
        expr: quorate_certificates_expiring > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A TLS certificate of a replica, or its CA, is about to expire or has expired
          description: >-
            After the expiry, {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) takes no new connections and
            cannot restart. `quorate status` names the certificate. Replace its file.

      # For the chart's CronJob, with the metrics of kube-state-metrics. A suspended CronJob has no next run, and gets a day.
      - alert: QuorateBackupOld
        expr: |
          time() - max by (namespace, cronjob) (
            kube_cronjob_status_last_successful_time or kube_cronjob_created{cronjob=~".*quorate.*-backup"}
          ) > 2 * (
            max by (namespace, cronjob) (kube_cronjob_next_schedule_time{cronjob=~".*quorate.*-backup"})
              - max by (namespace, cronjob) (kube_cronjob_status_last_schedule_time or kube_cronjob_created)
            or
            0 * max by (namespace, cronjob) (kube_cronjob_created{cronjob=~".*quorate.*-backup"}) + 12 * 3600
          )
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The last backup is older than two intervals of its schedule
          description: >-
            The CronJob {{ $labels.cronjob }} in {{ $labels.namespace }} has saved no backup for
            {{ $value | humanizeDuration }}. Check the log of its last Job, and that it is not suspended.

      - alert: QuorateCollectionsNearLimit
        expr: max by (job, namespace) (quorate_collections) > 58000
        labels:
          severity: warning
        annotations:
          summary: The cluster is close to the limit of 65,536 collections
          description: >-
            {{ $labels.job }} {{ $labels.namespace }} has {{ $value }} collections.

      - alert: QuorateWorkerSick
        expr: max by (job, namespace, worker, fault, kind) (quorate_sick_worker_info)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A worker fails work that others can do
          description: >-
            Worker {{ $labels.worker }} {{ $labels.fault }} at {{ $labels.kind }} assignments. `quorate workers list`
            shows its error.

      - alert: QuorateWorkCrashing
        expr: max by (job, namespace, pool) (quorate_work_crashes_max) >= 3
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The workers of one item keep crashing
          description: >-
            One item was in {{ $value }} crashes. {{ if $labels.pool }}`quorate pool items` lists it first in the pool
            {{ $labels.pool }}.{{ else }}`quorate pool list` shows its pool, and `quorate pool items POOL` lists it
            first. For other work, the log line `health changed` names it.{{ end }}

      - alert: QuorateStandbysMissing
        expr: max by (job, namespace, pool) (quorate_pool_standbys_missing) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A pool has fewer standbys than its policy asks for
          description: >-
            {{ $value }} standbys are not ready, so a failover would wait for a load.
            {{ if $labels.pool }}The pool is {{ $labels.pool }}.{{ else }}`quorate pool list` shows the pool.{{ end }}

      - alert: QuorateWorkSetAside
        expr: max by (job, namespace, pool) (quorate_work_set_aside) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Work is set aside because it keeps failing
          description: >-
            {{ if $labels.pool }}`quorate pool items --state set_aside` shows the errors in the pool {{ $labels.pool }}. Fix the
            cause, and run `quorate pool retry`.{{ else }}`quorate workers retry --dry-run` shows the errors. Fix the cause, and run
            `quorate workers retry`.{{ end }}

      - alert: QuorateRoleVacant
        expr: max by (job, namespace) (quorate_roles_vacant) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: A role has no holder, so its program runs nowhere
          description: >-
            {{ $value }} roles are vacant. `quorate role list` shows them, and `quorate role show` their candidates. A
            candidate is not eligible while its check fails.

      # A role exists only while it has a candidate, so it is not vacant after its last host has failed.
      - alert: QuorateRoleGone
        expr: max by (job, namespace) (max_over_time(quorate_roles[1h])) - max by (job, namespace) (quorate_roles) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A role has lost all its candidates
          description: >-
            `quorate role list` has {{ $value }} roles fewer than within the last hour. Unless you have retired them, start
            `quorate run` on their hosts.

      - alert: QuorateRoleWithoutStandby
        expr: max by (job, namespace) (quorate_roles_without_standby) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: A role has no standby, so nothing can replace its holder
          description: >-
            {{ $value }} roles have no other eligible candidate. `quorate role list` shows them, and so does
            quorate_role_standbys if Prometheus has the viewer's login.

      - alert: QuorateProgramProblem
        expr: max by (job, namespace, kind, source, key) (quorate_program_problem_info) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The program that embeds Quorate has a problem
          description: >-
            {{ $labels.kind }} in {{ $labels.source }}{{ with $labels.key }}, at the row {{ . }}{{ end }}.
            `quorate status` shows the cause.

      - alert: QuorateClockSkew
        expr: abs(quorate_clock_skew_seconds) > 10
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A replica's wall clock differs from the cluster's log time
          description: >-
            The difference on {{ $labels.instance }} is {{ $value | humanizeDuration }}. Check NTP on every replica.

  - name: quorate-proxy
    rules:
      - alert: QuorateProxyDown
        expr: up{job=~"proxy-quorate.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A proxy cannot be scraped
          description: >-
            The proxy at {{ $labels.instance }} is down or unreachable. Its clients have no other endpoint.

      - alert: QuorateProxyNotReady
        expr: quorate_proxy_ready == 0
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: No replica serves a proxy
          description: >-
            The calls of the clients of {{ $labels.instance }} wait or fail. Its log gives the error of each replica.

      - alert: QuorateProxyProgramSuspended
        expr: quorate_proxy_program_suspended == 1
        labels:
          severity: warning
        annotations:
          summary: A proxy has suspended its program
          description: >-
            The proxy at {{ $labels.instance }} cannot renew the leases of its program. Check the quorum and the
            network.

      - alert: QuorateProxyClusterChanged
        expr: increase(quorate_proxy_cluster_changes_total[15m]) > 0
        labels:
          severity: critical
        annotations:
          summary: A proxy has moved to another cluster
          description: >-
            The seeds of {{ $labels.instance }} lead to another cluster id. After a restore, restart its clients.
            Otherwise check the seeds and DNS.

      - alert: QuorateProxyDialsFail
        expr: increase(quorate_proxy_failed_dials_total[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A proxy cannot open connections
          description: >-
            The proxy at {{ $labels.instance }} depends on the connections that it already has. Check certificates,
            firewalls and connection limits.

      - alert: QuorateProxySwitchesOften
        expr: sum without (reason) (increase(quorate_proxy_switches_total[10m])) > 30
        labels:
          severity: warning
        annotations:
          summary: A proxy keeps switching replicas
          description: >-
            The proxy at {{ $labels.instance }} switched more than 30 times in 10 minutes. Check for packet loss and
            overloaded hosts.

      - alert: QuorateProxyUnknownOutcomes
        expr: increase(quorate_proxy_unknown_outcomes_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Writes through a proxy have failed
          description: >-
            Writes through {{ $labels.instance }} timed out, and may have been applied.

      - alert: QuorateProxyRejectsCalls
        expr: increase(quorate_proxy_rejected_total[2m]) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: A proxy rejects calls
          description: >-
            The clients of {{ $labels.instance }} have too many open calls and streams.
