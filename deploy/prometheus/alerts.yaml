# Alerts for Quorate's metrics (ARCHITECTURE.md lists them). A group's size is taken from the replicas themselves, as the
# peers of one and itself: a replica whose scrape target has vanished is still missed.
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
          summary: Nobody leads; writes and fresh reads wait or fail
          description: >-
            No replica of {{ $labels.job }} {{ $labels.namespace }} says that it leads. Start what is down: a majority must
            run and reach one another. /readyz of each replica says what it waits for.

      - alert: QuorateTwoLeaders
        expr: sum by (job, namespace) (quorate_is_leader) > 1
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: More than one replica says that it leads
          description: >-
            For two minutes, in {{ $labels.job }} {{ $labels.namespace }}. One of them has lost touch and should have
            noticed; nothing it is asked can be committed. Either two clusters share this job's name, or it is a defect.

      - alert: QuorateNoSpare
        expr: |
          sum by (job, namespace) (quorate_is_ready)
            < floor((max by (job, namespace) (count by (job, namespace, instance) (quorate_peer_linked)) + 1) / 2) + 2
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: The next failure stops the cluster
          description: >-
            Only {{ $value }} replicas of {{ $labels.job }} {{ $labels.namespace }} are ready: no more than a majority.

      - alert: QuorateReplicaDown
        expr: up{job=~"quorate.*"} == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: A replica cannot be scraped
          description: "{{ $labels.instance }} of {{ $labels.job }} {{ $labels.namespace }} does not answer."

      - alert: QuorateReplicaNotReady
        expr: quorate_is_ready == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: A replica runs and is not ready
          description: "/readyz of {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) says why."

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
            {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}) has no link to node {{ $labels.node }}. If
            that node runs, port 2382 is blocked between them, and its crash would be noticed by timeouts only.

      - alert: QuorateLeaderChangesOften
        expr: |
          max by (job, namespace) (
            sum by (job, namespace, instance) (increase(quorate_leader_changes_total{reason=~"crash|timeout"}[30m]))
          ) > 3
        labels:
          severity: warning
        annotations:
          summary: Leaders change too often
          description: >-
            {{ $value | humanize }} leaders of {{ $labels.job }} {{ $labels.namespace }} crashed or fell silent in half an
            hour. Look for restarts, a slow disk, a starved processor, a lossy network.

      - alert: QuorateLeaderFellSilent
        expr: |
          max by (job, namespace) (increase(quorate_leader_changes_total{reason="timeout"}[15m])) > 0
        labels:
          severity: info
        annotations:
          summary: A leader was replaced because it fell silent
          description: >-
            In {{ $labels.job }} {{ $labels.namespace }}, and not because its process ended: power, network, or a process
            that hung. If timeouts are short for this network, take another profile.

      - alert: QuorateRestarts
        expr: changes(quorate_boots[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: A replica starts again and again
          description: >-
            {{ $labels.instance }} of {{ $labels.job }} {{ $labels.namespace }}: {{ $value }} starts in an hour. The last
            line of its log before each end says why.

      - alert: QuorateDiskSlow
        expr: quorate_log_flush_p99_seconds > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The disk under the log is slow
          description: >-
            One flush in a hundred takes {{ $value | humanizeDuration }} or more at {{ $labels.instance }}
            ({{ $labels.job }} {{ $labels.namespace }}). Every write waits for a majority's flushes.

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
            The 99th percentile in {{ $labels.job }} {{ $labels.namespace }} is {{ $value | humanizeDuration }}.

      - alert: QuorateOverloaded
        expr: sum by (job, namespace) (rate(quorate_proposals_total{result="limited"}[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Writes are refused because too many wait
          description: >-
            {{ $value | humanize }} a second in {{ $labels.job }} {{ $labels.namespace }}; nothing of them was executed.

      - alert: QuorateOutcomesUnknown
        expr: sum by (job, namespace) (rate(quorate_proposals_total{result="outcome_unknown"}[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: Writes end without a known outcome
          description: >-
            For ten minutes in {{ $labels.job }} {{ $labels.namespace }}. Around a change of leader a few are normal, and
            clients that number their writes resolve them; a steady flow means that the majority does not answer in time.

      - alert: QuorateKeysNearQuota
        expr: quorate_kv_bytes > 0.8 * quorate_kv_quota_bytes
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: Memory for etcd's keys runs out
          description: >-
            They take {{ $value | humanize1024 }}B at {{ $labels.instance }} ({{ $labels.job }} {{ $labels.namespace }}). At the quota puts are
            refused. Compact old versions, or have it done (auto_compaction_retention).

      - alert: QuorateCollectionsNearLimit
        expr: max by (job, namespace) (quorate_collections) > 58000
        labels:
          severity: warning
        annotations:
          summary: The limit of 65,536 collections is near
          description: "{{ $labels.job }} {{ $labels.namespace }} has {{ $value }}."
