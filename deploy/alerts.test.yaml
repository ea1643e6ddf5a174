# In each case, the member "bad" must raise the alert, and "good" must not.

rule_files: [alerts.yaml]

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki",instance="bad"}', values: 0x30 }
      - { series: 'up{job="kontiki",instance="good"}', values: 1x28 0 0 }
      - { series: 'up{job="kontiki",instance="third"}', values: 1x30 }
      - { series: 'up{job="other",instance="good"}', values: 0x30 }
      - { series: 'etcd_server_has_leader{job="kontiki",instance="bad"}', values: 0x30 }
      - { series: 'etcd_server_has_leader{job="kontiki",instance="good"}', values: 1x29 0 }
      - { series: 'etcd_server_leader_changes_seen_total{job="kontiki",instance="bad"}', values: 1+1x5 6x24 }
      - { series: 'etcd_server_leader_changes_seen_total{job="kontiki",instance="good"}', values: 1+1x3 4x26 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kontiki",instance="bad",le="0.064"}', values: 0+90x30 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kontiki",instance="bad",le="0.256"}', values: 0+100x30 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kontiki",instance="bad",le="+Inf"}', values: 0+100x30 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kontiki",instance="good",le="0.064"}', values: 0+100x30 }
      - { series: 'etcd_disk_wal_fsync_duration_seconds_bucket{job="kontiki",instance="good",le="+Inf"}', values: 0+100x30 }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="kontiki",instance="bad"}', values: 90x30 }
      - { series: 'etcd_server_quota_backend_bytes{job="kontiki",instance="bad"}', values: 100x30 }
      - { series: 'etcd_mvcc_db_total_size_in_bytes{job="kontiki",instance="good"}', values: 90x30 }
      - { series: 'etcd_server_quota_backend_bytes{job="kontiki",instance="good"}', values: 0x30 }
      - { series: 'etcd_debugging_server_alarms{job="kontiki",instance="bad",server_id="1f",alarm_type="NOSPACE"}', values: 1x30 }
      - { series: 'etcd_debugging_server_alarms{job="kontiki",instance="good",server_id="1f",alarm_type="NOSPACE"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname, instance, server_id) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KontikiMemberDown",instance="bad"}', value: 1 }
          - { labels: '{alertname="KontikiNoLeader",instance="bad"}', value: 1 }
          - { labels: '{alertname="KontikiFrequentLeaderChanges",instance="bad"}', value: 1 }
          - { labels: '{alertname="KontikiSlowSync",instance="bad"}', value: 1 }
          - { labels: '{alertname="KontikiQuotaNearlyFull",instance="bad"}', value: 1 }
          - { labels: '{alertname="KontikiAlarm",server_id="1f"}', value: 1 }

  # The members of "dead" do not answer, and those of "deleted" are no longer targets.
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki",namespace="dead",instance="a"}', values: 1x9 0x20 }
      - { series: 'up{job="kontiki",namespace="dead",instance="b"}', values: 1x9 0x20 }
      - { series: 'up{job="kontiki",namespace="deleted",instance="a"}', values: 1x9 stale }
      - { series: 'up{job="kontiki",namespace="good",instance="a"}', values: 0x30 }
      - { series: 'up{job="kontiki",namespace="good",instance="b"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KontikiClusterDown",namespace="dead"}', value: 1 }
          - { labels: '{alertname="KontikiClusterDown",namespace="deleted"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing",severity="critical"})
        eval_time: 3h
        exp_samples:
          - { labels: '{alertname="KontikiClusterDown"}', value: 1 }

  # "bad" is no target any more. "good" restarts, "cut" has lost one link, and "removed" is no member.
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki",instance="a"}', values: 1x30 }
      - { series: 'up{job="kontiki",instance="bad"}', values: 1x9 stale }
      - { series: 'etcd_network_active_peers{job="kontiki",instance="a",Local="a",Remote="bad"}', values: 1x9 0x20 }
      - { series: 'etcd_network_active_peers{job="kontiki",instance="a",Local="a",Remote="good"}', values: 1x28 0 0 }
      - { series: 'etcd_network_active_peers{job="kontiki",instance="a",Local="a",Remote="cut"}', values: 0x30 }
      - { series: 'etcd_network_active_peers{job="kontiki",instance="b",Local="b",Remote="cut"}', values: 1x30 }
      - { series: 'etcd_network_active_peers{job="kontiki",instance="a",Local="a",Remote="removed"}', values: 0x9 stale }
      - { series: 'kontiki_peer_connected{job="kontiki",instance="a",peer="bad"}', values: 1x9 0x20 }
      - { series: 'kontiki_peer_connected{job="kontiki",instance="a",peer="good"}', values: 1x28 0 0 }
    promql_expr_test:
      - expr: count by (alertname, Remote, peer) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KontikiMemberUnreachable",Remote="bad"}', value: 1 }
          - { labels: '{alertname="KontikiNodeUnreachable",peer="bad"}', value: 1 }

  # A year is 31536000 seconds. "brief" is valid for a day.
  - interval: 1m
    input_series:
      - { series: 'kontiki_certificate_expiry_seconds{job="kontiki",instance="good",kind="own"}', values: 2700000x5 }
      - { series: 'kontiki_certificate_lifetime_seconds{job="kontiki",instance="good",kind="own"}', values: 31536000x5 }
      - { series: 'kontiki_certificate_expiry_seconds{job="kontiki",instance="brief",kind="own"}', values: 28800x5 }
      - { series: 'kontiki_certificate_lifetime_seconds{job="kontiki",instance="brief",kind="own"}', values: 86400x5 }
      - { series: 'kontiki_certificate_expiry_seconds{job="kontiki",instance="bad",kind="own"}', values: 80000x5 }
      - { series: 'kontiki_certificate_lifetime_seconds{job="kontiki",instance="bad",kind="own"}', values: 31536000x5 }
      - { series: 'kontiki_certificate_expiry_seconds{job="kontiki",instance="bad",kind="trusted"}', values: -5x5 }
      - { series: 'kontiki_certificate_lifetime_seconds{job="kontiki",instance="bad",kind="trusted"}', values: 31536000x5 }
    promql_expr_test:
      - expr: count by (alertname, instance, kind) (ALERTS{alertstate="firing",alertname=~".*Certificate.*"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="KontikiCertificateExpiresSoon",instance="bad",kind="own"}', value: 1 }
          - { labels: '{alertname="KontikiCertificateExpiresSoon",instance="bad",kind="trusted"}', value: 1 }
          - { labels: '{alertname="KontikiCertificateExpiresNow",instance="bad",kind="own"}', value: 1 }

  # The cluster "good" is being repaired.
  - interval: 1m
    input_series:
      - { series: 'kontiki_placement_groups_lost{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_groups_unavailable{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_groups_at_risk{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_hosts_gone{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_hosts_blocked{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_paused{job="kontiki",namespace="bad"}', values: 1x70 }
      - { series: 'kontiki_placement_groups_at_risk{job="kontiki",namespace="good"}', values: 0x60 9x9 }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing",namespace!=""})
        eval_time: 70m
        exp_samples:
          - { labels: '{alertname="KontikiGroupsLost",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiGroupsUnavailable",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiGroupsAtRisk",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiHostGone",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiPlacementBlocked",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiPlacementPaused",namespace="bad"}', value: 1 }

  - interval: 1m
    input_series:
      - { series: 'kontiki_has_leader{job="kontiki",namespace="bad",instance="bad"}', values: 0x30 }
      - { series: 'kontiki_has_leader{job="kontiki",namespace="good",instance="good"}', values: 1x29 0 }
      - { series: 'kontiki_has_leader{job="kontiki",namespace="good",instance="good",group="7"}', values: 0x30 }
      - { series: 'kontiki_app_diverged{job="kontiki",namespace="bad",instance="bad"}', values: 0x29 1 }
      - { series: 'kontiki_app_diverged{job="kontiki",namespace="good",instance="good"}', values: 0x30 }
      - { series: 'kontiki_app_repairs_total{job="kontiki",namespace="bad",instance="bad"}', values: 0x30 }
      - { series: 'kontiki_app_repairs_total{job="kontiki",namespace="good",instance="good"}', values: 1x30 }
      - { series: 'kontiki_app_failed_timers{job="kontiki",namespace="bad",instance="bad"}', values: 1x30 }
      - { series: 'kontiki_app_failed_timers{job="kontiki",namespace="good",instance="good"}', values: 1x10 0x19 }
      - { series: 'kontiki_outbox_age_seconds{job="kontiki",namespace="bad",instance="bad"}', values: 0+60x30 }
      - { series: 'kontiki_outbox_age_seconds{job="kontiki",namespace="good",instance="good"}', values: 2x30 }
      - { series: 'kontiki_outbox_events{job="kontiki",namespace="bad",instance="bad"}', values: 90x30 }
      - { series: 'kontiki_outbox_events{job="kontiki",namespace="good",instance="good"}', values: 10x30 }
      - { series: 'kontiki_outbox_remaining_events{job="kontiki",namespace="bad",instance="bad"}', values: 10x30 }
      - { series: 'kontiki_outbox_remaining_events{job="kontiki",namespace="good",instance="good"}', values: 90x30 }
      - { series: 'kontiki_relay_failures_total{job="kontiki",namespace="bad",instance="bad"}', values: 0+12x30 }
      - { series: 'kontiki_relay_failures_total{job="kontiki",namespace="good",instance="good"}', values: 0x28 3 3 }
      - { series: 'kontiki_relay_rebuilds_total{job="kontiki",namespace="bad",instance="bad"}', values: 0x25 1x4 }
      - { series: 'kontiki_relay_rebuilds_total{job="kontiki",namespace="good",instance="good"}', values: 1x30 }
    promql_expr_test:
      - expr: count by (alertname, namespace) (ALERTS{alertstate="firing",namespace!=""})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="KontikiNodeHasNoLeader",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiNodeDiverged",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiTimerFailed",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiOutboxStuck",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiOutboxNearlyFull",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiRelayFailing",namespace="bad"}', value: 1 }
          - { labels: '{alertname="KontikiConsumerRebuilt",namespace="bad"}', value: 1 }
