# Alerts for the Prometheus operator. "action" is what to do first.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: sidestep
  namespace: knative-eventing
  labels: {app.kubernetes.io/name: sidestep}
spec:
  groups:
  - name: sidestep-flows
    rules:
    - alert: SidestepStepFails
      expr: |
        sum by (namespace, channel) (rate(sidestep_hops_total{leg="step",code!~"2.."}[5m]))
          / sum by (namespace, channel) (rate(sidestep_hops_total{leg="step"}[5m])) > 0.1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: '{{ $value | humanizePercentage }} of the calls for {{ $labels.namespace }}/{{ $labels.channel }} fail'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" says which step, and what it answers. Mend it: events wait, and are tried again'
    - alert: SidestepDeadLetters
      expr: max by (namespace, channel, subscription) (sidestep_subscription_dead_letters) > 0
      labels: {severity: warning}
      annotations:
        summary: '{{ $value }} events of {{ $labels.namespace }}/{{ $labels.channel }} failed for good, and are kept for a week'
        action: '"kubectl sidestep dead list -n {{ $labels.namespace }}" says why. Mend the step, then "kubectl sidestep dead redrive --all -n {{ $labels.namespace }}" sends them again'
    - alert: SidestepDeadLettersFillRoom
      expr: max by (namespace, channel, subscription) (sidestep_subscription_letter_room_used) > 0.8
      labels: {severity: critical}
      annotations:
        summary: 'dead letters of {{ $labels.namespace }}/{{ $labels.channel }} fill {{ $value | humanizePercentage }} of their room; at 100% their step is paused'
        action: '"kubectl sidestep dead list -n {{ $labels.namespace }}" says why. Mend the step and send them again ("dead redrive"), or drop them ("dead drop")'
    - alert: SidestepEventsDropped
      # The second half is for the first ones: an increase is of what was there before.
      expr: |
        sum by (namespace, channel, subscription) (increase(sidestep_dead_letters_total{ending="dropped"}[15m])) > 0
          or (sum by (namespace, channel, subscription) (sidestep_dead_letters_total{ending="dropped"})
            unless sum by (namespace, channel, subscription) (sidestep_dead_letters_total{ending="dropped"} offset 15m))
      labels: {severity: critical}
      annotations:
        summary: 'events of {{ $labels.namespace }}/{{ $labels.channel }} failed for good, and are lost'
        action: 'give the step a deadLetterSink, or have dead letters kept: dead-letters.keep in config-sidestep'
    - alert: SidestepEventsWait
      expr: |
        max by (namespace, channel, subscription) (sidestep_subscription_oldest_seconds) > 900
          unless max by (namespace, channel, subscription) (sidestep_subscription_paused) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: 'an event of {{ $labels.namespace }}/{{ $labels.channel }} has waited for {{ $value | humanizeDuration }}'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" says whether the step fails, or is too slow: mend it, or give it more pods'
    - alert: SidestepStalled
      expr: max by (namespace, channel, subscription) (sidestep_subscription_stalled) > 0
      for: 1m
      labels: {severity: critical}
      annotations:
        summary: 'events of {{ $labels.namespace }}/{{ $labels.channel }} are due, but the backend hands out none'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" names the step. Check the servers and limits of the backend, and the log of the dispatcher'
    - alert: SidestepPausedForLong
      expr: max by (namespace, channel, subscription) (sidestep_subscription_paused{channel!~"removed-[0-9a-f]{16}"}) > 0
      for: 24h
      labels: {severity: info}
      annotations:
        summary: 'a step of {{ $labels.namespace }}/{{ $labels.channel }} has been paused for a day, and holds what comes'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" has the command that resumes it'
    - alert: SidestepEventsUnowned
      expr: max by (namespace, channel) (sidestep_unowned_records) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: '{{ $value }} stored records of {{ $labels.namespace }}/{{ $labels.channel }} belong to no flow, and are not delivered'
        action: 'apply their flow, or drop them: see docs/administration/backup.md#events-that-no-flow-owns'
    - alert: SidestepRemovedEventsWait
      expr: |
        max by (namespace, channel, subscription) (sidestep_subscription_lag_records{channel=~"removed-[0-9a-f]{16}"}) > 0
          or sum(sidestep_removed_records_kept) > 0
      labels: {severity: warning}
      annotations:
        summary: '{{ $value }} events could not be delivered before their flow was removed, and are dropped after a week'
        action: '"kubectl sidestep removed -n {{ $labels.namespace }}" lists them, and has the commands that deliver or drop them'
    - alert: SidestepRefusesEvents
      expr: sum by (namespace, channel) (rate(sidestep_ingress_events_total{code=~"5..|429"}[5m])) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.channel }} takes no events: senders have to send again'
        action: '"kubectl -n {{ $labels.namespace }} get sidestepchannels" gives the reason: mostly a full or unreachable backend'
    - alert: SidestepChannelNotReady
      # A backend that is away or full has one alert for all its channels.
      expr: max by (namespace, channel, reason) (sidestep_channel_not_ready{reason!~"BackendUnavailable|BackendFull"}) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.channel }} is not ready ({{ $labels.reason }}): its events may be refused or lost'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" says why, and what to do'
    - alert: SidestepEditRefused
      expr: max by (namespace, channel) (sidestep_edit_refused) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: 'an edit of {{ if $labels.channel }}{{ $labels.namespace }}/{{ $labels.channel }}{{ else }}the files or of config-sidestep{{ end }} is not in effect'
        action: '"kubectl sidestep flows -A" says why: correct or undo the edit'
    - alert: SidestepStreamNotReady
      expr: max by (namespace, channel, reason) (sidestep_stream_problem{reason!="FlowFull"}) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.channel }} cannot use its topic or stream ({{ $labels.reason }})'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" says why, and what to do'
    - alert: SidestepSourceBehind
      expr: |
        max by (namespace, channel) (sidestep_stream_lag_records) > 10000
          or max by (namespace, channel) (sidestep_stream_lag_records) > 0
          and max by (namespace, channel) (max_over_time(sidestep_stream_problem{reason="FlowFull"}[5m]))
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: '{{ $labels.namespace }}/{{ $labels.channel }} is {{ $value }} records behind'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" shows the step that is full: mend or scale it before the records expire'
    # A dispatcher often finds the loss as it starts, so the counter's first sample counts too.
    - alert: SidestepSourceRecordsExpired
      expr: |
        max by (namespace, channel) (
          increase(sidestep_stream_records_total{result="expired"}[1h]) > 0
          or sidestep_stream_records_total{result="expired"} > 0 unless sidestep_stream_records_total{result="expired"} offset 1h)
      labels: {severity: critical}
      annotations:
        summary: 'records were deleted before {{ $labels.namespace }}/{{ $labels.channel }} read them'
        action: 'produce them again, and raise the retention of the topic or stream'
  - name: sidestep-system
    rules:
    - alert: SidestepQuotaExceeded
      expr: max by (namespace, quota) (sidestep_quota_exceeded) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: 'the quota for {{ $labels.quota }} of namespace {{ $labels.namespace }} is used up, and it takes no new events'
        action: '"kubectl sidestep flows -n {{ $labels.namespace }}" shows the step with the greatest lag: mend or scale it, or raise the quota in config-sidestep'
    - alert: SidestepBackendFull
      expr: max(sidestep_backend_full) > 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: 'the disk of the backend is full, or a quota is used up, and senders get 503'
        action: '"kubectl sidestep flows -A" shows the step with the greatest lag. Mend it, or enlarge the claims data-sidestep-store-N (docs/administration/storage.md#a-larger-volume)'
    - alert: SidestepBackendUnreachable
      expr: max(sidestep_backend_unreachable) > 0
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: 'a backend does not answer: its events wait, and new ones are refused'
        action: 'the conditions BackendReady and Configured of the channels say why, and what to do'
    - alert: SidestepEventsCouldExpire
      expr: max(sidestep_logs_expiring) > 0
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: 'Kafka could remove accepted events before they are delivered'
        action: 'the condition EventsKept of the channels says what to set: mostly a longer retention, of the channel (spec.kafka) or else of its topic (retention.ms)'
    - alert: SidestepLogsGrow
      expr: sum(sidestep_logs_growing) > 0
      for: 30m
      labels: {severity: warning}
      annotations:
        summary: 'The broker keeps the delivered events of {{ $value }} logs, which fill its disk'
        action: 'the log of the dispatchers says why ("settled records are not removed"): mostly a right of docs/administration/backends.md#permissions-on-nats-kafka-and-s3 is missing'
    - alert: SidestepEventsExpired
      expr: sum(increase(sidestep_records_expired_total[15m])) > 0
      labels: {severity: critical}
      annotations:
        summary: 'Kafka removed {{ $value | humanize }} accepted events before they were delivered'
        action: 'set a longer retention for the channels whose condition EventsKept is False (spec.kafka), or else for their topics (retention.ms); have the senders send again what was lost'
    - alert: SidestepInternalError
      expr: sum by (pod) (increase(sidestep_internal_errors_total[15m])) > 0
      labels: {severity: warning}
      annotations:
        summary: '{{ $labels.pod }} has met a bug in Sidestep, which has cost an event or a request'
        action: 'report the stack that its log has with "internal error". "kubectl sidestep dead list -A --reason internal-error" lists the events'
    - alert: SidestepMemoryFull
      expr: max by (pod) (sidestep_budget_used_bytes / sidestep_budget_bytes) > 0.9
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: '{{ $labels.pod }} has no memory for more events, and slows senders down'
        action: 'let there be more dispatchers (docs/administration/capacity.md#scaling), or raise dispatch.byteBudget and their memory limit'
    - alert: SidestepPayloadsFail
      expr: sum by (op, reason) (rate(sidestep_claim_failures_total{reason!="cancelled"}[5m])) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: 'payloads cannot be used ({{ $labels.op }}: {{ $labels.reason }})'
        action: 'look at the payload store that claim-check.store names: its room, its address, the rights of its keys'
    - alert: SidestepHistoryFails
      expr: max(sidestep_history_database_failing) > 0 or sum(rate(sidestep_history_write_errors_total[2m])) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: 'the database of history cannot be used; flows go on'
        action: 'the log of the dispatchers says why: look at the pod sidestep-history-0 and its volume, or at your PostgreSQL'
    - alert: SidestepHistoryBehind
      expr: max(sidestep_history_backlog_bytes / (sidestep_history_backlog_limit_bytes > 0)) > 0.5
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: 'the backlog of history is more than half full; when it is full, runs are left out'
        action: 'give the database more processor time or a faster disk, or turn history off for the busiest flows'
    - alert: SidestepHistoryHasGap
      expr: sum(increase(sidestep_history_entries_lost_total[15m])) > 0 or time() - max(sidestep_history_last_gap_timestamp_seconds > 0) < 900
      labels: {severity: warning}
      annotations:
        summary: 'runs are missing from history'
        action: 'the page shows the gap and its reason: see docs/administration/storage.md#when-it-fails'
