{{- define "grapevine.agentConfig" -}}
server: {http_listen_port: 9080}
positions: {filename: /data/positions.yaml}
target_config: {sync_period: 1s} # The file of a short-lived pod must be opened before the kubelet deletes it.
clients:
  - url: http://{{ .Release.Name }}:3100/loki/api/v1/push
    backoff_config: {max_period: 10s}
    {{- if .Values.authentication }}
    bearer_token_file: /etc/grapevine/secret/agent-token
    {{- end }}
scrape_configs:
  - job_name: pods
    kubernetes_sd_configs: [{role: pod}]
    pipeline_stages:
      - cri: {}
      {{- range .Values.agent.pipelineStages }}
      - {{ toJson . }}
      {{- end }}
      - labeldrop: [filename]
    relabel_configs:
      - {target_label: namespace, source_labels: [__meta_kubernetes_namespace]}
      - {target_label: pod, source_labels: [__meta_kubernetes_pod_name]}
      - {target_label: container, source_labels: [__meta_kubernetes_pod_container_name]}
      - {target_label: node, source_labels: [__meta_kubernetes_pod_node_name]}
      # The last rule that matches sets `app`. Deployments and CronJobs add a suffix to the controller's name.
      - {target_label: app, source_labels: [pod]}
      - target_label: app
        source_labels: [__meta_kubernetes_pod_controller_kind, __meta_kubernetes_pod_controller_name]
        regex: 'ReplicaSet;(.+)-[b-df-hj-np-tv-z2-9]{5,10}|Job;(.+)-\d{8,}|(?:.+Set|Job);(.+)'
        replacement: ${1}${2}${3}
      - {target_label: app, source_labels: [__meta_kubernetes_pod_label_k8s_app], regex: (.+)}
      - {target_label: app, source_labels: [__meta_kubernetes_pod_label_app_kubernetes_io_name], regex: (.+)}
      - {target_label: app, source_labels: [__meta_kubernetes_pod_label_app], regex: (.+)}
      - {target_label: job, source_labels: [namespace, app], separator: /}
      # The directory of a static pod is named after its hash instead of its UID.
      - {target_label: __uid, source_labels: [__meta_kubernetes_pod_uid]}
      - {target_label: __uid, source_labels: [__meta_kubernetes_pod_annotation_kubernetes_io_config_mirror], regex: '([0-9a-f-]+)'}
      - target_label: __path__
        source_labels: [namespace, pod, __uid, container]
        regex: (.+);(.+);(.+);(.+)
        replacement: /var/log/pods/${1}_${2}_${3}/${4}/*.log*
      - {target_label: __path_exclude__, replacement: /var/log/pods/*/*/*.tmp}
      {{- range .Values.agent.relabelConfigs }}
      - {{ toJson . }}
      {{- end }}
{{- end }}
