# Prometheus alerting rules for Grapevine. Add this file to `rule_files`, and scrape /metrics on every node.
groups:
  - name: grapevine
    rules:
      - alert: GrapevineMemberGone
        expr: sum by (instance) (grapevine_members{state!="left"}) > on (instance) grapevine_members_live
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} cannot reach all nodes; run `grapevine ring` to see which are down"
      - alert: GrapevineMembersDisagree
        expr: count(count by (hash) (grapevine_ring_hash)) > 1
        for: 10m
        annotations:
          summary: "Nodes disagree about the ring; check that UDP port 3101 is open between all of them"
      - alert: GrapevineCopiesMissing
        expr: grapevine_replica_deficit > 0
        for: 15m
        annotations:
          summary: "Data on {{ $labels.instance }} is under-replicated; run `grapevine doctor`"
      - alert: GrapevineDiskFillsUp
        expr: grapevine_disk_used_ratio > 0.85 unless grapevine_disk_evictable_bytes > 0
        for: 15m
        annotations:
          summary: "The disk of {{ $labels.instance }} is {{ $value | humanizePercentage }} full; by default, pushes are rejected at 92%"
      - alert: GrapevineDiskFull
        expr: grapevine_disk_watermark >= 2
        annotations:
          summary: "{{ $labels.instance }} is rejecting pushes because its disk is full"
      - alert: GrapevinePacksMissing
        expr: grapevine_chunk_store_missing_packs > 0
        for: 5m
        annotations:
          summary: "{{ $value }} packs are missing from the chunk store; restore them, and the node will detect them automatically"
      - alert: GrapevineDataDamaged
        expr: grapevine_problems{kind=~"damaged_pack|damaged_wal"} > 0
        for: 5m
        annotations:
          summary: "{{ $labels.instance }} has damaged data that it cannot repair ({{ $labels.kind }}); run `grapevine damage` to list it"
      - alert: GrapevineSettingDiffers
        expr: max by (setting, nodes) (grapevine_cluster_setting_differs) > 0
        for: 30m
        annotations:
          summary: "The cluster-wide setting {{ $labels.setting }} differs on {{ $labels.nodes }}; give all nodes the same value"
      - alert: GrapevineProblem
        expr: grapevine_problems{kind!~"damaged_pack|damaged_wal|site_offline|site_lagging|differing_setting"} > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} has an unresolved problem ({{ $labels.kind }}); run `grapevine doctor` for the fix"
      - alert: GrapevineChunkStoreSilent
        expr: grapevine_spool_packs > 0 and increase(grapevine_chunk_store_errors_total[15m]) > 0
        for: 30m
        annotations:
          summary: "{{ $labels.instance }} cannot upload packs to the chunk store; check its log"
      - alert: GrapevineLinesRefused
        expr: sum by (instance, reason) (rate(loki_discarded_samples_total[5m])) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} is rejecting log lines: {{ $labels.reason }}"
      - alert: GrapevineAnswersIncomplete
        expr: increase(grapevine_incomplete_answers_total[15m]) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} is returning partial query results; see the warnings in the responses"
      - alert: GrapevineWorkerFails
        expr: increase(grapevine_housekeeping_errors_total[1h]) > 3
        annotations:
          summary: "Worker {{ $labels.worker }} is failing on {{ $labels.instance }}; run `grapevine workers` to see the error"
      - alert: GrapevineRulesFail
        expr: increase(loki_prometheus_rule_evaluation_failures_total[15m]) > 0
        for: 15m
        annotations:
          summary: "Rule evaluation is failing in group {{ $labels.rule_group }}, so its alerts may not fire"
      - alert: GrapevineAlertsUndelivered
        expr: increase(loki_prometheus_notifications_errors_total[15m]) > 0
        for: 15m
        annotations:
          summary: "{{ $labels.instance }} is failing to deliver alert notifications; run `grapevine alert test`"
      # Every node of a hub reports every site, so these two fire once for each site. The threshold is `hub.alert_after`.
      - alert: GrapevineSiteOffline
        expr: abs(time() - max by (job, site) (grapevine_hub_site_last_seen_timestamp_seconds)) > on (job) group_left max by (job) (grapevine_hub_alert_after_seconds) and max by (job, site) (grapevine_hub_site_up) == 0
        for: 10m
        annotations:
          summary: "Site {{ $labels.site }} has been offline for {{ $value | humanizeDuration }}"
      # A site whose lag is shrinking is catching up.
      - alert: GrapevineSiteForwardingStalled
        expr: max by (job, site) (grapevine_hub_site_lag_seconds) > on (job) group_left max by (job) (grapevine_hub_alert_after_seconds) unless max by (job, site) (grapevine_hub_site_lag_seconds) < max by (job, site) (grapevine_hub_site_lag_seconds offset 15m)
        for: 30m
        annotations:
          summary: "Forwarding from site {{ $labels.site }} is {{ $value | humanizeDuration }} behind and is not catching up; run `grapevine site list`"
