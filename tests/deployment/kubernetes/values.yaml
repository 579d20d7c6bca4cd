authentication: true
replicas: 3
imagePullSecrets: [{name: registry}]
networkPolicy: {namespaces: []}
storage: {className: local-path}
nodeSelector: {disk: ssd}
tolerations: [{key: logs, operator: Exists}]
config: ""
env: [{name: GRAPEVINE_CLUSTER_ZONE, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
agent:
  relabelConfigs: [{target_label: site, replacement: north}]
  pipelineStages: [{drop: {expression: started}}]
