# Checks with `promtool test rules alerts_test.yml` that each alert fires on the condition it is for, and not before.
rule_files: [alerts.yml]
evaluation_interval: 1m
tests:
  - name: nothing has been committed for four minutes
    interval: 1m
    input_series:
      - { series: 'millpond_cursor_timestamp_seconds{application="a",cursor="committed"}', values: "0 60 120 120x10" }
      - { series: 'millpond_build_info{application="a",version="1"}', values: "1x20" }
    alert_rule_test:
      - { eval_time: 4m, alertname: MillpondNoResults }
      - eval_time: 8m
        alertname: MillpondNoResults
        exp_alerts:
          - exp_labels: { application: a, cursor: committed, severity: page }
            exp_annotations:
              summary: a has committed nothing for more than a minute, or is not running
              description: The first sentence of its console says what it waits for.
  - name: the application is not running
    interval: 1m
    input_series: []
    alert_rule_test:
      - eval_time: 3m
        alertname: MillpondNoResults
        exp_alerts:
          - exp_labels: { severity: page }
            exp_annotations:
              summary: "The service has committed nothing for more than a minute, or is not running"
              description: The first sentence of its console says what it waits for.
  - name: records wait for more than five minutes
    interval: 1m
    input_series:
      - { series: 'millpond_lag_seconds{application="a",source="s"}', values: "200 260 320 380+60x15" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondLag",alertstate="firing"}', eval_time: 11m }
      - expr: 'count(ALERTS{alertname="MillpondLag",alertstate="firing"})'
        eval_time: 13m
        exp_samples: [{ value: 1 }]
  - name: one lost record is enough
    interval: 1m
    input_series:
      - { series: 'millpond_lost_records_total{application="a",source="s"}', values: "0 0 0 1x10" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondLostRecords"}', eval_time: 2m }
      - expr: 'count(ALERTS{alertname="MillpondLostRecords",alertstate="firing"})'
        eval_time: 4m
        exp_samples: [{ value: 1 }]
  - name: the disk will be full in three hours
    interval: 1m
    input_series:
      - { series: 'millpond_disk_free_bytes{application="a"}', values: "18000-100x90" }
      - { series: 'millpond_disk_free_bytes{application="b"}', values: "90000-100x90" }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="MillpondDiskFillsUp",alertstate="firing"})'
        eval_time: 50m
        exp_samples: [{ value: 1 }]
  - name: batches take 95 % of their interval
    interval: 1m
    input_series:
      - { series: 'millpond_batch_interval_seconds{application="a"}', values: "1x60" }
      - { series: 'millpond_batch_duration_seconds_sum{application="a",phase="compute"}', values: "0+57x60" }
      - { series: 'millpond_batch_duration_seconds_count{application="a",phase="compute"}', values: "0+60x60" }
      - { series: 'millpond_batch_interval_seconds{application="b"}', values: "1x60" }
      - { series: 'millpond_batch_duration_seconds_sum{application="b",phase="compute"}', values: "0+50x60" }
      - { series: 'millpond_batch_duration_seconds_count{application="b",phase="compute"}', values: "0+60x60" }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="MillpondNoRoom",alertstate="firing"})'
        eval_time: 30m
        exp_samples: [{ value: 1 }]
  - name: the newest checkpoint is old
    interval: 1m
    input_series:
      - { series: 'millpond_checkpoint_interval_seconds{application="a"}', values: "10x60" }
      - { series: 'millpond_cursor_timestamp_seconds{application="a",cursor="committed"}', values: "0+60x60" }
      - { series: 'millpond_cursor_timestamp_seconds{application="a",cursor="checkpoint"}', values: "0x60" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondOldCheckpoint",alertstate="firing"}', eval_time: 5m }
      - expr: 'count(ALERTS{alertname="MillpondOldCheckpoint",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{ value: 1 }]
  - name: three recoveries, or four starts
    interval: 1m
    input_series:
      - { series: 'millpond_recoveries_total{application="a"}', values: "0 1 2 3 4x20" }
      - { series: 'millpond_start_time_seconds{application="b"}', values: "0 60 120 180 240x20" }
      - { series: 'millpond_recoveries_total{application="c"}', values: "0 1x20" }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="MillpondKeepsFailing",alertstate="firing"})'
        eval_time: 6m
        exp_samples: [{ value: 2 }]
  - name: two percent of the records are malformed, or a partition is held back
    interval: 1m
    input_series:
      - { series: 'millpond_records_total{application="a",source="s"}', values: "0+1000x40" }
      - { series: 'millpond_malformed_records_total{application="a",source="s"}', values: "0+20x40" }
      - { series: 'millpond_held_back_partitions{application="b",source="s"}', values: "1x40" }
      - { series: 'millpond_unreadable_partitions{application="b",source="s"}', values: "0x40" }
    promql_expr_test:
      - expr: 'count(ALERTS{alertname="MillpondBadInput",alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{ value: 2 }]
  - name: an incident counts while running, at a restart, and after a slow first start
    interval: 1m
    input_series:
      - { series: 'millpond_incidents_total{application="running",kind="file_incident",place="s"}', values: "0x19 1x20" }
      - { series: 'millpond_incidents_total{application="restarted",kind="file_incident",place="s"}', values: "1x40" }
      - { series: 'millpond_lost_records_total{application="restarted",source="s"}', values: "1x40" }
      - { series: 'millpond_start_time_seconds{application="restarted"}', values: "0x19 1200x20" }
      - { series: 'millpond_incidents_total{application="slow",kind="file_incident",place="s"}', values: "_x20 1x20" }
      - { series: 'millpond_incidents_total{application="slow",kind="unmatched_records",place="t"}', values: "0+1x40" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondIncident"}', eval_time: 19m }
      - expr: 'count(ALERTS{alertname=~"MillpondIncident|MillpondLostRecords",alertstate="firing"})'
        eval_time: 21m
        exp_samples: [{ value: 4 }]
      - { expr: 'ALERTS{alertname="MillpondIncident"}', eval_time: 35m }
  - name: errors of a source last, or pass
    interval: 1m
    input_series:
      - { series: 'millpond_source_errors_total{application="a",source="lasting"}', values: "0+1x20" }
      - { series: 'millpond_source_errors_total{application="a",source="passing"}', values: "0 30 60x18" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondSourceErrors",alertstate="firing"}', eval_time: 10m }
      - expr: 'count(ALERTS{alertname="MillpondSourceErrors",alertstate="firing"})'
        eval_time: 17m
        exp_samples: [{ value: 1 }]
  - name: an outage and a failing call last, while batch time is two hours ahead
    interval: 1m
    input_series:
      - { series: 'millpond_outage_seconds{application="a"}', values: "0+60x20" }
      - { series: 'millpond_oldest_call_seconds{application="a"}', values: "0+60x20" }
      - { series: 'millpond_clock_lead_seconds{application="a"}', values: "7200-6x20" }
      - { series: 'millpond_batch_interval_seconds{application="a"}', values: "1x20" }
      - { series: 'millpond_cursor_timestamp_seconds{application="a",cursor="committed"}', values: "7200x20" }
    promql_expr_test:
      - { expr: 'ALERTS{application="a",alertstate="firing"}', eval_time: 3m }
      - expr: 'count(ALERTS{application="a",alertname=~"Millpond(Outage|CallFails|AheadOfClock|NoResults)",alertstate="firing"})'
        eval_time: 12m
        exp_samples: [{ value: 4 }]
  - name: one task is parked while the others run
    interval: 1m
    input_series:
      - { series: 'millpond_cluster_tasks{application="a",instance="1",state="running"}', values: "4 4 3x10" }
      - { series: 'millpond_cluster_tasks{application="a",instance="1",state="parked"}', values: "0 0 1x10" }
      - { series: 'millpond_cluster_tasks{application="a",instance="2",state="parked"}', values: "0 0 1x10" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondTaskStandsStill",alertstate="firing"}', eval_time: 6m }
      - expr: 'count(ALERTS{alertname="MillpondTaskStandsStill",alertstate="firing"})'
        eval_time: 8m
        exp_samples: [{ value: 1 }]
  - name: a task uploads nothing, and neither does a process outside of a cluster
    interval: 1m
    input_series:
      - { series: 'millpond_cluster_members{application="a",instance="1"}', values: "2x30" }
      - { series: 'millpond_uploaded_checkpoint_timestamp_seconds{application="a-3",instance="1"}', values: "0 60x30" }
      - { series: 'millpond_checkpoint_interval_seconds{application="a-3",instance="1"}', values: "10x30" }
      - { series: 'millpond_uploaded_checkpoint_timestamp_seconds{application="b",instance="2"}', values: "0x30" }
      - { series: 'millpond_checkpoint_interval_seconds{application="b",instance="2"}', values: "10x30" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname="MillpondOldUpload",alertstate="firing"}', eval_time: 20m }
      - expr: 'count(ALERTS{alertname="MillpondOldUpload",alertstate="firing"})'
        eval_time: 24m
        exp_samples: [{ value: 1 }]
