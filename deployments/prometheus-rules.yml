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
          summary: "{{ $labels.instance }} takes no work"
          description: "`penstock status`, or /readyz?verbose on its host, says why."
      - alert: PenstockGone
        expr: absent(penstock_ready)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "No engine of Penstock answers"
          description: "It does not run, or Prometheus cannot reach it or has no token."
      - alert: PenstockPartitionStopped
        expr: sum(penstock_partitions_stopped) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $value }} of 256 partitions are stopped: the runs in them stand still"
          description: "Their records are damaged or of a newer version. `penstock status` says which, and `penstock admin new-epoch` what would be lost if they went on."
      - alert: PenstockPartitions
        expr: penstock_degraded{what="timers"} == 1 or penstock_degraded{what="partitions"} == 1 unless on() sum(penstock_partitions_stopped) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A part of all runs stands still ({{ $labels.what }})"
          description: "`penstock status` says which, and why."
      - alert: PenstockStoreFull
        expr: penstock_store_full == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The store of {{ $labels.instance }} is full and refuses what is new"
          description: "Nothing that was acknowledged is lost. `penstock status` says whether the disk or the limit is reached: free the disk, or start the server with a larger --max-store."
      - alert: PenstockStoreFillsUp
        expr: penstock_store_bytes / penstock_store_max_bytes > 0.85 or penstock_stream_bytes / penstock_stream_max_bytes > 0.85
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "The store of {{ $labels.instance }} is filled to {{ $value | humanizePercentage }} {{ $labels.stream }}"
          description: "When it is full, what is new is refused. Give it more with --max-store, or max_file_store of a NATS server of your own."
      - alert: PenstockDiskFillsUp
        expr: penstock_disk_free_bytes < 1e9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} has {{ $value | humanize1024 }}B left"
          description: "The last 32 to 256 MiB are not used: then nothing is stored."
      - alert: PenstockEnvironmentStuck
        expr: max(penstock_environments_stuck) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} environments stay locked by runs that have ended"
          description: "`penstock status` names the first run, `penstock why RUN` says what to do."
      - alert: PenstockRunsFail
        expr: sum(increase(penstock_runs_ended_total{outcome="failed"}[1h])) > 3 and sum(increase(penstock_runs_ended_total{outcome="failed"}[1h])) > 0.5 * sum(increase(penstock_runs_ended_total[1h]))
        labels: {severity: warning}
        annotations:
          summary: "More than half of the runs of the last hour have failed"
          description: "`penstock runs --status failed` shows them."
      - alert: PenstockNotificationsFail
        expr: sum(increase(penstock_notifications_failed_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Notifications do not arrive"
          description: "The log names run, channel and error."
      - alert: PenstockConnections
        expr: max(penstock_degraded{what="connections"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A forge or a chat is not told of runs, or does not tell of changes"
          description: "`penstock status` and `penstock connect list` say which one, and why."
      - alert: PenstockNoWorker
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="none"}) > 300
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Nobody does tasks of the kind {{ $labels.kind }}, and one has waited for {{ $value | humanizeDuration }}"
          description: "Start a worker: `penstock worker --kinds {{ $labels.kind }}`. `penstock status` lists the workers that there are."
      - alert: PenstockNothingMoves
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="free"}) > 300
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "Tasks of the kind {{ $labels.kind }} wait though workers are free, the oldest for {{ $value | humanizeDuration }}"
          description: "`penstock why RUN` says what such a task needs, and the logs of the workers why they do not take it. Restart a worker that is silent."
      - alert: PenstockWorkersBusy
        expr: max by (kind) (penstock_tasks_queued_oldest_seconds{workers="busy"}) > 1800
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "A task of the kind {{ $labels.kind }} has waited for a free worker for {{ $value | humanizeDuration }}"
          description: "Start more workers, or give them more --slots."
      - alert: PenstockRunsHeld
        expr: sum(penstock_runs_held) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} runs cannot go on: a condition cannot be evaluated"
          description: "`penstock runs --status waiting` lists them, and `penstock why RUN` says what to change."
      - alert: PenstockDefinitions
        expr: penstock_definition_source_reachable == 0 or penstock_definition_source_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Definitions of {{ $labels.source }} do not come into force"
          description: "`penstock status` and the event definition.refused say why."
      - alert: PenstockWaitsLong
        expr: max(penstock_approvals_oldest_seconds) > 3 * 86400
        for: 5m
        labels: {severity: info}
        annotations:
          summary: "An approval has waited for {{ $value | humanizeDuration }}"
          description: "`penstock runs --status waiting` lists the runs, and `penstock why RUN` who can decide. With expires, remind and escalate an approval looks after itself."
      - alert: PenstockCredentialEnds
        expr: max by (kind) (penstock_credentials_ending) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} credentials of the kind {{ $labels.kind }} end soon"
          description: "`penstock status` names them; `penstock auth {{ $labels.kind }} renew NAME` gives one a new secret and a later end."
      - alert: PenstockReviewsLate
        expr: max(penstock_reviews_late) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "Nobody has reviewed the broken glass of {{ $value }} runs in time"
          description: "`penstock reviews` lists them."
