# A test of config/monitoring/rules.yaml, as promtool reads it: each alert fires, and not too early.
rule_files:
- rules.yaml
evaluation_interval: 1m
tests:
- name: a fifth of the calls fail
  interval: 1m
  input_series:
  - series: sidestep_hops_total{namespace="shop",channel="orders",leg="step",code="500"}
    values: 0+12x60
  - series: sidestep_hops_total{namespace="shop",channel="orders",leg="step",code="200"}
    values: 0+48x60
  alert_rule_test:
  - eval_time: 10m
    alertname: SidestepStepFails
    exp_alerts: []
  - eval_time: 12m
    alertname: SidestepStepFails
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: warning
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" says which step, and what it answers. Mend it: events wait, and are tried again'
        summary: 20% of the calls for shop/orders fail
- name: one dispatcher gets no events
  interval: 1m
  input_series:
  - series: sidestep_subscription_stalled{namespace="shop",channel="orders",subscription="pay",pod="a"}
    values: 0x9 1x20
  - series: sidestep_subscription_stalled{namespace="shop",channel="orders",subscription="pay",pod="b"}
    values: 0x30
  alert_rule_test:
  - eval_time: 10m
    alertname: SidestepStalled
    exp_alerts: []
  - eval_time: 11m
    alertname: SidestepStalled
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: critical
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" names the step. Check the servers and limits of the backend, and the log of the dispatcher'
        summary: events of shop/orders are due, but the backend hands out none
- name: an event failed for good
  interval: 1m
  input_series:
  - series: sidestep_subscription_dead_letters{namespace="shop",channel="orders",subscription="pay",pod="a"}
    values: 0x9 3x20
  - series: sidestep_subscription_dead_letters{namespace="shop",channel="orders",subscription="pay",pod="b"}
    values: 0x9 3x20
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepDeadLetters
    exp_alerts: []
  - eval_time: 10m
    alertname: SidestepDeadLetters
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: warning
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep dead list -n shop" says why. Mend the step, then "kubectl sidestep dead redrive --all -n shop" sends them again'
        summary: 3 events of shop/orders failed for good, and are kept for a week
- name: dead letters leave no room for more
  interval: 1m
  input_series:
  - series: sidestep_subscription_letter_room_used{namespace="shop",channel="orders",subscription="pay"}
    values: 0.5x9 0.9x20
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepDeadLettersFillRoom
    exp_alerts: []
  - eval_time: 10m
    alertname: SidestepDeadLettersFillRoom
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: critical
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep dead list -n shop" says why. Mend the step and send them again ("dead redrive"), or drop them ("dead drop")'
        summary: dead letters of shop/orders fill 90% of their room; at 100% their step is paused
- name: the first one is dropped
  interval: 1m
  input_series:
  - series: sidestep_dead_letters_total{namespace="shop",channel="orders",subscription="pay",ending="dropped",reason="timeout"}
    values: _x10 1x5
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepEventsDropped
    exp_alerts: []
  - eval_time: 11m
    alertname: SidestepEventsDropped
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: critical
        subscription: pay
      exp_annotations:
        action: 'give the step a deadLetterSink, or have dead letters kept: dead-letters.keep in config-sidestep'
        summary: events of shop/orders failed for good, and are lost
- name: another one is dropped
  interval: 1m
  input_series:
  - series: sidestep_dead_letters_total{namespace="shop",channel="orders",subscription="pay",ending="dropped",reason="timeout"}
    values: 1x30 2x5
  alert_rule_test:
  - eval_time: 29m
    alertname: SidestepEventsDropped
    exp_alerts: []
  - eval_time: 32m
    alertname: SidestepEventsDropped
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: critical
        subscription: pay
      exp_annotations:
        action: 'give the step a deadLetterSink, or have dead letters kept: dead-letters.keep in config-sidestep'
        summary: events of shop/orders failed for good, and are lost
- name: nothing moves
  interval: 1m
  input_series:
  - series: sidestep_subscription_oldest_seconds{namespace="shop",channel="orders",subscription="pay"}
    values: 0+60x40
  - series: sidestep_subscription_paused{namespace="shop",channel="orders",subscription="pay"}
    values: '0x40'
  alert_rule_test:
  - eval_time: 20m
    alertname: SidestepEventsWait
    exp_alerts: []
  - eval_time: 22m
    alertname: SidestepEventsWait
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: warning
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" says whether the step fails, or is too slow: mend it, or give it more pods'
        summary: an event of shop/orders has waited for 22m 0s
- name: a paused step holds what comes
  interval: 1m
  input_series:
  - series: sidestep_subscription_oldest_seconds{namespace="shop",channel="orders",subscription="pay"}
    values: 0+60x40
  - series: sidestep_subscription_paused{namespace="shop",channel="orders",subscription="pay"}
    values: 1x40
  alert_rule_test:
  - eval_time: 40m
    alertname: SidestepEventsWait
    exp_alerts: []
- name: a step is forgotten
  interval: 1m
  input_series:
  - series: sidestep_subscription_paused{namespace="shop",channel="orders",subscription="pay"}
    values: 1x1600
  alert_rule_test:
  - eval_time: 23h
    alertname: SidestepPausedForLong
    exp_alerts: []
  - eval_time: 25h
    alertname: SidestepPausedForLong
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: info
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" has the command that resumes it'
        summary: a step of shop/orders has been paused for a day, and holds what comes
- name: a flow was removed while its step was away
  interval: 1m
  input_series:
  - series: sidestep_subscription_lag_records{namespace="shop",channel="removed-0123456789abcdef",subscription="pay"}
    values: 3x5
  - series: sidestep_subscription_lag_records{namespace="shop",channel="removed-orders",subscription="pay"}
    values: 3x5
  alert_rule_test:
  - eval_time: 1m
    alertname: SidestepRemovedEventsWait
    exp_alerts:
    - exp_labels:
        channel: removed-0123456789abcdef
        namespace: shop
        severity: warning
        subscription: pay
      exp_annotations:
        action: '"kubectl sidestep removed -n shop" lists them, and has the commands that deliver or drop them'
        summary: 3 events could not be delivered before their flow was removed, and are dropped after a week
- name: senders hear 503
  interval: 1m
  input_series:
  - series: sidestep_ingress_events_total{namespace="shop",channel="orders",code="503"}
    values: 0+5x20
  alert_rule_test:
  - eval_time: 5m
    alertname: SidestepRefusesEvents
    exp_alerts: []
  - eval_time: 8m
    alertname: SidestepRefusesEvents
    exp_alerts:
    - exp_labels:
        channel: orders
        namespace: shop
        severity: critical
      exp_annotations:
        action: '"kubectl -n shop get sidestepchannels" gives the reason: mostly a full or unreachable backend'
        summary: 'shop/orders takes no events: senders have to send again'
- name: a namespace is full
  interval: 1m
  input_series:
  - series: sidestep_quota_exceeded{namespace="shop",quota="log"}
    values: 1x20
  alert_rule_test:
  - eval_time: 4m
    alertname: SidestepQuotaExceeded
    exp_alerts: []
  - eval_time: 6m
    alertname: SidestepQuotaExceeded
    exp_alerts:
    - exp_labels:
        namespace: shop
        quota: log
        severity: critical
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" shows the step with the greatest lag: mend or scale it, or raise the quota in config-sidestep'
        summary: the quota for log of namespace shop is used up, and it takes no new events
- name: a flow is missing after a restore
  interval: 1m
  input_series:
  - series: sidestep_unowned_records{namespace="shop",channel="order"}
    values: 20x20
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepEventsUnowned
    exp_alerts: []
  - eval_time: 11m
    alertname: SidestepEventsUnowned
    exp_alerts:
    - exp_labels: {namespace: shop, channel: order, severity: warning}
      exp_annotations:
        action: 'apply their flow, or drop them: see docs/administration/backup.md#events-that-no-flow-owns'
        summary: 20 stored records of shop/order belong to no flow, and are not delivered
- name: the store is full
  interval: 1m
  input_series:
  - series: sidestep_backend_full{pod="a"}
    values: 1x20
  alert_rule_test:
  - eval_time: 4m
    alertname: SidestepBackendFull
    exp_alerts: []
  - eval_time: 6m
    alertname: SidestepBackendFull
    exp_alerts:
    - exp_labels:
        severity: critical
      exp_annotations:
        action: '"kubectl sidestep flows -A" shows the step with the greatest lag. Mend it, or enlarge the claims data-sidestep-store-N (docs/administration/storage.md#a-larger-volume)'
        summary: the disk of the backend is full, or a quota is used up, and senders get 503
- name: a broker is gone
  interval: 1m
  input_series:
  - series: sidestep_backend_unreachable{pod="a"}
    values: 1x20
  alert_rule_test:
  - eval_time: 1m
    alertname: SidestepBackendUnreachable
    exp_alerts: []
  - eval_time: 3m
    alertname: SidestepBackendUnreachable
    exp_alerts:
    - exp_labels:
        severity: critical
      exp_annotations:
        action: the conditions BackendReady and Configured of the channels say why, and what to do
        summary: 'a backend does not answer: its events wait, and new ones are refused'
- name: Kafka removes by age
  interval: 1m
  input_series:
  - series: sidestep_logs_expiring{pod="a"}
    values: 2x20
  alert_rule_test:
  - eval_time: 14m
    alertname: SidestepEventsCouldExpire
    exp_alerts: []
  - eval_time: 16m
    alertname: SidestepEventsCouldExpire
    exp_alerts:
    - exp_labels:
        severity: warning
      exp_annotations:
        action: 'the condition EventsKept of the channels says what to set: mostly a longer retention, of the channel (spec.kafka) or else of its topic (retention.ms)'
        summary: Kafka could remove accepted events before they are delivered
- name: Kafka cannot remove what is delivered
  interval: 1m
  input_series:
  - series: sidestep_logs_growing{pod="a"}
    values: 2x40
  - series: sidestep_logs_growing{pod="b"}
    values: 1x40
  alert_rule_test:
  - eval_time: 29m
    alertname: SidestepLogsGrow
    exp_alerts: []
  - eval_time: 31m
    alertname: SidestepLogsGrow
    exp_alerts:
    - exp_labels:
        severity: warning
      exp_annotations:
        action: 'the log of the dispatchers says why ("settled records are not removed"): mostly a right of docs/administration/backends.md#permissions-on-nats-kafka-and-s3 is missing'
        summary: 'The broker keeps the delivered events of 3 logs, which fill its disk'
- name: Kafka has removed some
  interval: 1m
  input_series:
  - series: sidestep_records_expired_total{pod="a"}
    values: 0x10 7x5
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepEventsExpired
    exp_alerts: []
  - eval_time: 12m
    alertname: SidestepEventsExpired
    exp_alerts:
    - exp_labels:
        severity: critical
      exp_annotations:
        action: 'set a longer retention for the channels whose condition EventsKept is False (spec.kafka), or else for their topics (retention.ms); have the senders send again what was lost'
        summary: Kafka removed 7 accepted events before they were delivered
- name: events fill the memory
  interval: 1m
  input_series:
  - series: sidestep_budget_used_bytes{pod="a"}
    values: 95x20
  - series: sidestep_budget_bytes{pod="a"}
    values: 100x20
  alert_rule_test:
  - eval_time: 14m
    alertname: SidestepMemoryFull
    exp_alerts: []
  - eval_time: 16m
    alertname: SidestepMemoryFull
    exp_alerts:
    - exp_labels:
        pod: a
        severity: warning
      exp_annotations:
        action: let there be more dispatchers (docs/administration/capacity.md#scaling), or raise dispatch.byteBudget and their memory limit
        summary: a has no memory for more events, and slows senders down
- name: the payload store is down
  interval: 1m
  input_series:
  - series: sidestep_claim_failures_total{op="put",reason="unavailable"}
    values: 0+5x20
  alert_rule_test:
  - eval_time: 10m
    alertname: SidestepPayloadsFail
    exp_alerts: []
  - eval_time: 13m
    alertname: SidestepPayloadsFail
    exp_alerts:
    - exp_labels:
        op: put
        reason: unavailable
        severity: warning
      exp_annotations:
        action: 'look at the payload store that claim-check.store names: its room, its address, the rights of its keys'
        summary: 'payloads cannot be used (put: unavailable)'
- name: a panic was contained
  interval: 1m
  input_series:
  - series: sidestep_internal_errors_total{pod="a"}
    values: 0x9 1x20
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepInternalError
    exp_alerts: []
  - eval_time: 10m
    alertname: SidestepInternalError
    exp_alerts:
    - exp_labels:
        pod: a
        severity: warning
      exp_annotations:
        action: report the stack that its log has with "internal error". "kubectl sidestep dead list -A --reason internal-error" lists the events
        summary: a has met a bug in Sidestep, which has cost an event or a request
- name: the database of history cannot be used
  interval: 1m
  input_series:
  - series: sidestep_history_database_failing{pod="a"}
    values: 0x4 1x20
  alert_rule_test:
  - eval_time: 14m
    alertname: SidestepHistoryFails
    exp_alerts: []
  - eval_time: 15m
    alertname: SidestepHistoryFails
    exp_alerts:
    - exp_labels:
        severity: warning
      exp_annotations:
        action: 'the log of the dispatchers says why: look at the pod sidestep-history-0 and its volume, or at your PostgreSQL'
        summary: 'the database of history cannot be used; flows go on'
- name: the backlog of history is more than half full
  interval: 1m
  input_series:
  - series: sidestep_history_backlog_bytes{pod="a"}
    values: 40x4 60x20
  - series: sidestep_history_backlog_limit_bytes{pod="a"}
    values: 100x25
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepHistoryBehind
    exp_alerts: []
  - eval_time: 10m
    alertname: SidestepHistoryBehind
    exp_alerts:
    - exp_labels:
        severity: warning
      exp_annotations:
        action: 'give the database more processor time or a faster disk, or turn history off for the busiest flows'
        summary: 'the backlog of history is more than half full; when it is full, runs are left out'
- name: runs are missing from history
  interval: 1m
  input_series:
  - series: sidestep_history_entries_lost_total{pod="a"}
    values: 0x9 5x20
  - series: sidestep_history_last_gap_timestamp_seconds{pod="a"}
    values: 0x30
  alert_rule_test:
  - eval_time: 9m
    alertname: SidestepHistoryHasGap
    exp_alerts: []
  - eval_time: 10m
    alertname: SidestepHistoryHasGap
    exp_alerts:
    - exp_labels:
        severity: warning
      exp_annotations:
        action: 'the page shows the gap and its reason: see docs/administration/storage.md#when-it-fails'
        summary: 'runs are missing from history'
- name: sources wait, and records expire
  interval: 1m
  input_series:
  - series: sidestep_stream_problem{pod="a",namespace="shop",channel="c",reason="LoginFailed"}
    values: 1x20
  - series: sidestep_stream_problem{pod="a",namespace="shop",channel="d",reason="FlowFull"}
    values: 1x20
  - series: sidestep_stream_lag_records{pod="a",namespace="shop",channel="d"}
    values: 7x20
  - series: sidestep_stream_lag_records{pod="a",namespace="shop",channel="e"}
    values: 7x20
  - series: sidestep_stream_records_total{pod="a",namespace="shop",channel="d",result="expired"}
    values: 3x70
  alert_rule_test:
  - eval_time: 5m
    alertname: SidestepStreamNotReady
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, channel: c, reason: LoginFailed}
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" says why, and what to do'
        summary: 'shop/c cannot use its topic or stream (LoginFailed)'
  - eval_time: 15m
    alertname: SidestepSourceBehind
    exp_alerts:
    - exp_labels: {severity: warning, namespace: shop, channel: d}
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" shows the step that is full: mend or scale it before the records expire'
        summary: 'shop/d is 7 records behind'
  - eval_time: 1m
    alertname: SidestepSourceRecordsExpired
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, channel: d}
      exp_annotations:
        action: 'produce them again, and raise the retention of the topic or stream'
        summary: 'records were deleted before shop/d read them'
  - eval_time: 65m
    alertname: SidestepSourceRecordsExpired
    exp_alerts: []
- name: a channel is not ready, and edits are refused
  interval: 1m
  input_series:
  - series: sidestep_channel_not_ready{pod="a",namespace="shop",channel="c",reason="AddressTaken"}
    values: 1x10
  - series: sidestep_channel_not_ready{pod="a",namespace="shop",channel="d",reason="BackendUnavailable"}
    values: 1x10
  - series: sidestep_edit_refused{pod="a"}
    values: 1x10
  - series: sidestep_edit_refused{pod="a",namespace="shop",channel="c"}
    values: 1x10
  alert_rule_test:
  - eval_time: 4m
    alertname: SidestepChannelNotReady
    exp_alerts: []
  - eval_time: 5m
    alertname: SidestepChannelNotReady
    exp_alerts:
    - exp_labels: {severity: critical, namespace: shop, channel: c, reason: AddressTaken}
      exp_annotations:
        action: '"kubectl sidestep flows -n shop" says why, and what to do'
        summary: 'shop/c is not ready (AddressTaken): its events may be refused or lost'
  - eval_time: 5m
    alertname: SidestepEditRefused
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        action: '"kubectl sidestep flows -A" says why: correct or undo the edit'
        summary: 'an edit of the files or of config-sidestep is not in effect'
    - exp_labels: {severity: warning, namespace: shop, channel: c}
      exp_annotations:
        action: '"kubectl sidestep flows -A" says why: correct or undo the edit'
        summary: 'an edit of shop/c is not in effect'
