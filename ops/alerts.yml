# Prometheus alerts for Millpond. Load them with `rule_files` in prometheus.yml. docs/reference/metrics.md explains the metrics; a test
# starts a Prometheus with these rules and lets each of them fire.
groups:
  - name: millpond
    rules:
      - alert: MillpondNoResults
        expr: |
          time() - millpond_cursor_timestamp_seconds{cursor="committed"} > 60
            or time() - millpond_cursor_timestamp_seconds{cursor="committed"} + ignoring (cursor) group_left millpond_clock_lead_seconds > 60
            or absent(millpond_build_info)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: '{{ or $labels.application "The service" }} has committed nothing for more than a minute, or is not running'
          description: "The first sentence of its console says what it waits for."
      - alert: MillpondLag
        expr: millpond_lag_seconds > 300
        for: 10m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.application }}: records of {{ $labels.source }} wait for {{ $value | humanizeDuration }}"
          description: "The pipeline is slower than its input. The console names the slowest operator or sink."
      - alert: MillpondLostRecords
        # What a source finds at its start is in the first sample already, and so is no increase.
        expr: |
          increase(millpond_lost_records_total[10m]) > 0
            or (millpond_lost_records_total > 0 and ignoring (source) time() - millpond_start_time_seconds < 600)
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.application }}: records of {{ $labels.source }} were gone before they were read"
          description: "Retention deleted them, or a topic was deleted. Raise the retention, and see the log for the offsets."
      - alert: MillpondIncident
        # A series begins with its first incident, which is no increase. The kinds that are left out lose nothing unexpected.
        expr: |
          (
            increase(millpond_incidents_total[10m]) > 0
              or (millpond_incidents_total > 0 and ignoring (kind, place) time() - millpond_start_time_seconds < 600)
              or (millpond_incidents_total > 0 unless millpond_incidents_total offset 10m)
          ) and millpond_incidents_total{kind=~"late_.*|file_incident|unknown_position|wrong_clock|unnoted_log_end"}
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }} has had the incident {{ $labels.kind }} at {{ $labels.place }}"
          description: "Records may be missing or doubled. The console and the log say what has happened."
      - alert: MillpondDiskFillsUp
        # The second half: a trend of a few minutes, such as right after a start, predicts nothing.
        expr: predict_linear(millpond_disk_free_bytes[1h], 4 * 3600) < 0 and millpond_disk_free_bytes offset 30m
        for: 15m
        labels: { severity: page }
        annotations:
          summary: "The disk of {{ $labels.application }} will be full within four hours"
          description: "On a full disk the pipeline waits. Nothing is lost."
      - alert: MillpondNoRoom
        expr: |
          max without (phase) (
            rate(millpond_batch_duration_seconds_sum{phase=~"compute|commit"}[10m])
              / rate(millpond_batch_duration_seconds_count{phase=~"compute|commit"}[10m])
          ) > 0.9 * millpond_batch_interval_seconds
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }} needs almost all of each batch interval"
          description: "With a little more input it will fall behind. The console names the slowest operator or sink."
      - alert: MillpondOldCheckpoint
        expr: |
          sum without (cursor) (millpond_cursor_timestamp_seconds{cursor="committed"})
            - sum without (cursor) (millpond_cursor_timestamp_seconds{cursor="checkpoint"})
            > 10 * millpond_checkpoint_interval_seconds
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "The newest checkpoint of {{ $labels.application }} is {{ $value | humanizeDuration }} behind its results"
          description: "A restart would have to apply all results since then from the log. Is the disk slow?"
      - alert: MillpondKeepsFailing
        expr: increase(millpond_recoveries_total[15m]) > 2 or changes(millpond_start_time_seconds[30m]) > 3
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }} recovers from errors again and again"
          description: "The console lists starts and recoveries with their reasons."
      - alert: MillpondBadInput
        expr: |
          rate(millpond_malformed_records_total[10m]) > 0.01 * rate(millpond_records_total[10m])
            or millpond_held_back_partitions > 0 or millpond_unreadable_partitions > 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }}: {{ $labels.source }} has malformed records or partitions that cannot be read"
          description: "A producer writes bad records or left a transaction open, or a broker is away."
      - alert: MillpondSourceErrors
        expr: increase(millpond_source_errors_total[5m]) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }}: {{ $labels.source }} has reported errors for a quarter of an hour"
          description: "The console lists them. The source tries again, but may receive nothing meanwhile."
      - alert: MillpondOutage
        expr: millpond_outage_seconds > 300
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.application }} has waited for a sink, a store or disk space for {{ $value | humanizeDuration }}"
          description: "The console names it. The pipeline goes on by itself when it is back."
      - alert: MillpondCallFails
        expr: millpond_oldest_call_seconds > 600
        labels: { severity: page }
        annotations:
          summary: "A call of {{ $labels.application }} has had no result for {{ $value | humanizeDuration }}"
          description: "The log has the operator and the error. If the call can never succeed, give it up with `millpond skip`."
      - alert: MillpondAheadOfClock
        expr: millpond_clock_lead_seconds > 60 + 2 * millpond_batch_interval_seconds
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "The batch time of {{ $labels.application }} is {{ $value | humanizeDuration }} ahead of the clock"
          description: "The clock was set back, or was wrong before. Batch time runs a tenth slower until they meet."
  - name: millpond-cluster
    rules:
      - alert: MillpondTaskStandsStill
        expr: max by (application, state) (millpond_cluster_tasks{state=~"waiting|parked"}) > 0
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.application }} has {{ $value }} {{ $labels.state }} tasks, whose keys get no results"
          description: "The console of any process names them, with the reason."
      - alert: MillpondOldUpload
        expr: |
          time() - millpond_uploaded_checkpoint_timestamp_seconds > 600 + 10 * millpond_checkpoint_interval_seconds
            and on (instance) millpond_cluster_members
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.application }} has uploaded no checkpoint for {{ $value | humanizeDuration }}"
          description: "Another machine would have to apply all results since then. The log has the error of the store."
