# In each case, the member "bad" must raise the alert, and "good" must not.

rule_files: [alerts.yaml]

tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="kontiki",instance="bad"}', values: 0x30 }
      - { series: 'up{job="kontiki",instance="good"}', values: 1x28 0 0 }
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
