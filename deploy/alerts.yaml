# Alert rules for Prometheus. They select the jobs whose name contains "kontiki".
# `promtool test rules alerts.test.yaml` tests them.

groups:
  - name: kontiki
    rules:
      - alert: KontikiMemberDown
        expr: up{job=~".*kontiki.*"} == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} does not answer. Start it, or replace the member."

      # A deleted pod is no target, so it has no `up`. The other members still know it.
      - alert: KontikiMemberUnreachable
        expr: max by (job, namespace, Remote) (etcd_network_active_peers{job=~".*kontiki.*"}) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "No member is connected to member {{ $labels.Remote }}. Start it, or replace or remove the member."

      # Dead members cannot report that they have no leader. Deleted pods are not even targets, so
      # the rule remembers for an hour which clusters there were.
      - alert: KontikiClusterDown
        expr: |
          group by (job, namespace) (last_over_time(up{job=~".*kontiki.*"}[1h]))
            unless max by (job, namespace) (up{job=~".*kontiki.*"}) == 1
          or absent_over_time(up{job=~".*kontiki.*"}[1h])
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "No member of the cluster answers. Start the members, and read their logs."

      - alert: KontikiNoLeader
        expr: etcd_server_has_leader{job=~".*kontiki.*"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader. Check that it reaches a majority of the voters."

      # A rolling restart of three members takes up to three changes.
      - alert: KontikiFrequentLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total{job=~".*kontiki.*"}[1h]) > 4
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} saw more than 4 leader changes in an hour. Check disks, network and --election-timeout."

      - alert: KontikiSlowSync
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket{job=~".*kontiki.*"}[5m])) > 0.1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "1 % of the log syncs on {{ $labels.instance }} take over 100 ms. Give it a faster disk, or one of its own."

      # The quota is 0 if there is none.
      - alert: KontikiQuotaNearlyFull
        expr: etcd_mvcc_db_total_size_in_bytes{job=~".*kontiki.*"} / (etcd_server_quota_backend_bytes > 0) > 0.8
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its quota. Compact and defragment, or raise the quota."

      # Every member reports the alarms of all.
      - alert: KontikiAlarm
        expr: max without (instance, pod) (etcd_debugging_server_alarms{job=~".*kontiki.*"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "Member {{ $labels.server_id }} raised {{ $labels.alarm_type }}, so writes are refused. Run kontiki status."

      - alert: KontikiOtherCluster
        expr: kontiki_conflicts{job=~".*kontiki.*"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has met a node of another cluster, so two clusters may serve. Run kontiki status."

      # Certificates that are renewed automatically may be valid for less than 30 days.
      - alert: KontikiCertificateExpiresSoon
        expr: kontiki_certificate_expiry_seconds{job=~".*kontiki.*"} < 30 * 86400 < kontiki_certificate_lifetime_seconds / 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.subject }} ({{ $labels.kind }}) on {{ $labels.instance }} has {{ $value | humanizeDuration }} left. Renew it."

      - alert: KontikiCertificateExpiresNow
        expr: kontiki_certificate_expiry_seconds{job=~".*kontiki.*",kind="own"} < 86400 < kontiki_certificate_lifetime_seconds / 20
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot make {{ $labels.port }} connections once {{ $labels.subject }} has expired. Renew it."

  # For embedded hosts with placement. Only the leader of their root has these metrics.
  - name: kontiki-placement
    rules:
      - alert: KontikiGroupsLost
        expr: max without (instance, pod) (kontiki_placement_groups_lost{job=~".*kontiki.*"}) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} groups have no replica left. Run kontiki status, and start their hosts or restore a backup."

      - alert: KontikiGroupsUnavailable
        expr: max without (instance, pod) (kontiki_placement_groups_unavailable{job=~".*kontiki.*"}) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} groups have no majority. Run kontiki status, and start their hosts."

      - alert: KontikiGroupsAtRisk
        expr: max without (instance, pod) (kontiki_placement_groups_at_risk{job=~".*kontiki.*"}) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} groups would stop if one host or one zone failed. Run kontiki status."

      - alert: KontikiHostGone
        expr: max without (instance, pod) (kontiki_placement_hosts_gone{job=~".*kontiki.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} hosts are gone. Start them, or remove them from the root."

      - alert: KontikiPlacementBlocked
        expr: max without (instance, pod) (kontiki_placement_hosts_blocked{job=~".*kontiki.*"}) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Replicas cannot leave a host that is gone or drained. kontiki status says why."

      - alert: KontikiPlacementPaused
        expr: max without (instance, pod) (kontiki_placement_paused{job=~".*kontiki.*"}) > 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "Placement is paused, and repairs nothing. Run kontiki placement resume."

  - name: kontiki-embedded
    rules:
      - alert: KontikiNodeUnreachable
        expr: max by (job, namespace, peer) (kontiki_peer_connected{job=~".*kontiki.*"}) == 0
        for: 3m
        labels: { severity: warning }
        annotations:
          summary: "No node is connected to node {{ $labels.peer }}. Start it, or replace or remove the member."

      # The groups of a host may sleep, so the placement counts those without a leader.
      - alert: KontikiNodeHasNoLeader
        expr: kontiki_has_leader{job=~".*kontiki.*",group=""} == 0 unless on (job, instance) etcd_server_has_leader
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has no leader. Check that it reaches a majority of the voters."

      - alert: KontikiNodeDiverged
        expr: kontiki_app_diverged{job=~".*kontiki.*"} == 1 or increase(kontiki_app_repairs_total{job=~".*kontiki.*"}[15m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "The state of {{ $labels.instance }} differs from that of its group, or was just repaired. Its log names the field."

      - alert: KontikiTimerFailed
        expr: max without (instance, pod) (kontiki_app_failed_timers{job=~".*kontiki.*"}) > 0
        labels: { severity: warning }
        annotations:
          summary: "The command of a timer has panicked. Correct apply, and let a command call Timers::retry_failed."

      - alert: KontikiOutboxStuck
        expr: max without (instance, pod) (kontiki_outbox_age_seconds{job=~".*kontiki.*"}) > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Events have waited for {{ $labels.consumer }} for over a minute. The log of the leader says why."

      - alert: KontikiOutboxNearlyFull
        expr: max without (instance, pod) (kontiki_outbox_events{job=~".*kontiki.*"} / (kontiki_outbox_events + kontiki_outbox_remaining_events)) > 0.8
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The outbox of {{ $labels.consumer }} will soon refuse commands. Repair the consumer, or speed it up."

      - alert: KontikiRelayFailing
        expr: sum without (instance, pod) (increase(kontiki_relay_failures_total{job=~".*kontiki.*"}[2m])) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The relay of {{ $labels.consumer }} keeps failing. The log of the leader says why."

      - alert: KontikiConsumerRebuilt
        expr: sum without (instance, pod) (increase(kontiki_relay_rebuilds_total{job=~".*kontiki.*"}[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.consumer }} was rebuilt from the state, so it may have skipped events. The log of the leader says why."
