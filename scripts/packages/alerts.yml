# What is worth waking somebody for. Name this file in Prometheus' `rule_files`, and let it scrape /metrics of every node.
groups:
  - name: grapevine
    rules:
      - alert: GrapevineMemberGone
        expr: sum by (instance) (grapevine_members{state!="left"}) > on (instance) grapevine_members_live
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} does not hear of all members: `grapevine ring` names who is missing"
      - alert: GrapevineMembersDisagree
        expr: count(count by (hash) (grapevine_ring_hash)) > 1
        for: 10m
        annotations:
          summary: "Members see different rings: let UDP port 3101 through between all of them"
      - alert: GrapevineCopiesMissing
        expr: grapevine_replica_deficit > 0
        for: 15m
        annotations:
          summary: "Lines on {{ $labels.instance }} have fewer copies than they should: `grapevine doctor`"
      - alert: GrapevineDiskFillsUp
        expr: grapevine_disk_used_ratio > 0.85
        for: 15m
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full; at 92 % pushes are refused"
      - alert: GrapevineDiskFull
        expr: grapevine_disk_watermark >= 2
        annotations:
          summary: "{{ $labels.instance }} refuses pushes for want of disk"
      - alert: GrapevinePacksMissing
        expr: grapevine_chunk_store_missing_packs > 0
        for: 5m
        annotations:
          summary: "{{ $value }} packs are gone from the chunk store: restore them, the node notices by itself"
      - alert: GrapevineDataDamaged
        expr: grapevine_problems{kind=~"damaged_pack|damaged_wal"} > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has damaged data that it cannot repair ({{ $labels.kind }}): `grapevine damage` lists it"
      - alert: GrapevineProblem
        expr: grapevine_problems{kind!~"damaged_pack|damaged_wal"} > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} needs an operator ({{ $labels.kind }}): `grapevine doctor` shows the problem and its fix"
      - alert: GrapevineChunkStoreSilent
        expr: grapevine_spool_packs > 0 and increase(grapevine_chunk_store_errors_total[15m]) > 0
        for: 30m
        annotations:
          summary: "{{ $labels.instance }} cannot bring its packs to the chunk store; its log says why"
      - alert: GrapevineLinesRefused
        expr: sum by (instance, reason) (rate(loki_discarded_samples_total[5m])) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} refuses lines: {{ $labels.reason }}"
      - alert: GrapevineAnswersIncomplete
        expr: increase(grapevine_incomplete_answers_total[15m]) > 0
        for: 15m
        annotations:
          summary: "Answers of {{ $labels.instance }} lack something; their warnings say what"
      - alert: GrapevineWorkerFails
        expr: increase(grapevine_housekeeping_errors_total[1h]) > 3
        annotations:
          summary: "{{ $labels.worker }} fails on {{ $labels.instance }}: `grapevine workers` says why"
      - alert: GrapevineRulesFail
        expr: increase(loki_prometheus_rule_evaluation_failures_total[15m]) > 0
        for: 15m
        annotations:
          summary: "Rules of {{ $labels.rule_group }} cannot be evaluated, so their alerts stay silent"
      - alert: GrapevineAlertsUndelivered
        expr: increase(loki_prometheus_notifications_errors_total[15m]) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} cannot tell anybody of its alerts: `grapevine alert test`"
