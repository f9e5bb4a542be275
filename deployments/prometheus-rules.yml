# Alerts for Penstock. Add this file to rule_files in prometheus.yml, and scrape
# /metrics on every engine. Prometheus needs a token if it runs on another host.
groups:
  - name: penstock
    rules:
      - alert: PenstockNotReady
        expr: penstock_ready == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Engine {{ $labels.instance }} is not ready to accept work"
          description: "To see the cause, run `penstock status` or request /readyz?verbose on the engine's host."
      - alert: PenstockGone
        expr: absent(penstock_ready)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No Penstock engine is responding"
          description: "Check that an engine is running, and that Prometheus can reach it and has a token."
      - alert: PenstockPartitionStopped
        expr: sum(penstock_partitions_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of 256 partitions are stopped, and their runs are stalled"
          description: "Their records are damaged or were written by a newer version. Run `penstock status` for details, and `penstock admin new-epoch` to see what would be lost if the partitions resumed."
      - alert: PenstockPartitions
        expr: penstock_degraded{what="timers"} == 1 or penstock_degraded{what="partitions"} == 1 unless on() sum(penstock_partitions_stopped) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some runs are stalled because {{ $labels.what }} are degraded"
          description: "Run `penstock status` to see what is affected and why."
      - alert: PenstockStoreFull
        expr: penstock_store_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Storage on {{ $labels.instance }} is full, and new data is rejected"
          description: "No acknowledged data is lost. Run `penstock status` to see whether the disk is full or the storage limit was reached. Then free up disk space, or restart the server with a larger --max-store."
      - alert: PenstockStoreFillsUp
        expr: penstock_store_bytes / penstock_store_max_bytes > 0.85 or penstock_stream_bytes / penstock_stream_max_bytes > 0.85
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Storage on {{ $labels.instance }} is {{ $value | humanizePercentage }} full{{ if $labels.stream }} (stream {{ $labels.stream }}){{ end }}"
          description: "New data is rejected when storage is full. Increase --max-store, or max_file_store if you use an external NATS server."
      - alert: PenstockDiskFillsUp
        expr: penstock_disk_free_bytes < 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk on {{ $labels.instance }} has {{ $value | humanize1024 }}B free"
          description: "Penstock keeps 32 to 256 MiB in reserve and stops storing data when only the reserve is left. Free up disk space."
      - alert: PenstockEnvironmentStuck
        expr: max(penstock_environments_stuck) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} environments are still locked by finished runs"
          description: "Run `penstock status` to find the first of these runs, then `penstock why RUN` for the next step."
      - alert: PenstockRunsFail
        expr: sum(increase(penstock_runs_ended_total{outcome="failed"}[1h])) > 3 and sum(increase(penstock_runs_ended_total{outcome="failed"}[1h])) > 0.5 * sum(increase(penstock_runs_ended_total[1h]))
        labels: {severity: warning}
        annotations:
          summary: "More than half of the runs that finished in the last hour failed"
          description: "List them with `penstock runs --status failed`."
      - alert: PenstockNotificationsFail
        expr: sum(increase(penstock_notifications_failed_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Notifications are not being delivered"
          description: "Check the server log for the run, the channel, and the error."
      - alert: PenstockConnections
        expr: max(penstock_degraded{what="connections"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A Git provider or chat connection is failing to send run updates or receive changes"
          description: "Run `penstock status` and `penstock connect list` to see which connection is failing and why."
      - alert: PenstockNoWorker
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="none"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No worker handles {{ $labels.kind }} tasks, and the oldest has been queued for {{ $value | humanizeDuration }}"
          description: "Start a worker with `penstock worker --kinds {{ $labels.kind }}`. Run `penstock status` to list the connected workers."
      - alert: PenstockNothingMoves
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="free"}) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Workers are available, but the oldest {{ $labels.kind }} task has been queued for {{ $value | humanizeDuration }}"
          description: "Run `penstock why RUN` to see what the task requires, and check the worker logs to see why no worker accepts it. Restart any unresponsive worker."
      - alert: PenstockWorkersBusy
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="busy"}) > 1800
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "All {{ $labels.kind }} workers are busy, and the oldest task has been queued for {{ $value | humanizeDuration }}"
          description: "Start more workers, or increase --slots on the existing ones."
      - alert: PenstockRunsHeld
        expr: sum(penstock_runs_held) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} runs are blocked by a condition that cannot be evaluated"
          description: "List them with `penstock runs --status waiting`, then run `penstock why RUN` to see what to change."
      - alert: PenstockDefinitions
        expr: penstock_definition_source_reachable == 0 or penstock_definition_source_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Definitions from {{ $labels.source }} cannot be applied"
          description: "To see the cause, run `penstock status` or check the definition.refused event."
      - alert: PenstockWaitsLong
        expr: max(penstock_approvals_oldest_seconds) > 3 * 86400
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "An approval has been pending for {{ $value | humanizeDuration }}"
          description: "List the runs with `penstock runs --status waiting`, then run `penstock why RUN` to see who can approve. To handle overdue approvals automatically, set expires, remind, and escalate on the approval."
      - alert: PenstockCredentialEnds
        expr: max by (kind) (penstock_credentials_ending) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} {{ $labels.kind }} credentials expire soon"
          description: "Run `penstock status` to list them. Run `penstock auth {{ $labels.kind }} renew NAME` to issue a new secret with a later expiration date."
      - alert: PenstockReviewsLate
        expr: max(penstock_reviews_late) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} runs have an emergency override that is overdue for review"
          description: "List them with `penstock reviews`."
