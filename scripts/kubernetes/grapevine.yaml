# Grapevine nodes, and agents that collect the logs of all pods. `grapevine help kubernetes` shows how to load the image.
#
#   kubectl create namespace grapevine
#   kubectl label namespace grapevine pod-security.kubernetes.io/enforce=privileged
#   kubectl -n grapevine create secret generic grapevine --from-literal=cluster-key="$(openssl rand -hex 32)"
#   kubectl apply -f grapevine.yaml
#
# scripts/kubernetes/render generates this file from the Helm chart.
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: grapevine, namespace: "grapevine"}
spec:
  podSelector: {matchLabels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}}
  ingress:
    - from: [{podSelector: {}}]
    - ports: [{port: 3100}]
      from:
        - namespaceSelector: # The namespaces of Grafana, Prometheus and other clients.
            matchExpressions: [{key: kubernetes.io/metadata.name, operator: In, values: ["monitoring"]}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: grapevine, namespace: "grapevine"}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: grapevine, namespace: "grapevine"}
data:
  grapevine.toml: |
    [limits]
    retention_period = "30d"
---
apiVersion: v1
kind: Service
metadata:
  name: grapevine
  namespace: "grapevine"
  labels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}
spec:
  selector: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}
  ports: [{name: http, port: 3100}]
---
apiVersion: v1
kind: Service
metadata: {name: grapevine-peers, namespace: "grapevine"}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # A node is not ready until it has found its peers under this name.
  selector: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}
  ports: [{name: peers, port: 3101, protocol: UDP}]
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: grapevine, namespace: "grapevine"}
spec:
  # `replicas` is left to `kubectl scale`, so that applying this file again never removes nodes.
  serviceName: grapevine-peers
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: {matchLabels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "3100", checksum/config: "7c90ea365d07"}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # A node rejects variables such as GRAPEVINE_PORT as unknown settings.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 65534
        runAsGroup: 65534
        fsGroup: 65534
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector: {matchLabels: {app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: grapevine}}
      containers:
        - name: grapevine
          image: localhost/grapevine:0.8.0
          args: [serve]
          env:
            - {name: GRAPEVINE_CONFIG, value: /etc/grapevine/config/grapevine.toml}
            - {name: GRAPEVINE_HTTP_WITHOUT_AUTH, value: anyone who reaches it may read and write}
            - {name: GRAPEVINE_CLUSTER_KEY_FILE, value: /etc/grapevine/secret/cluster-key}
            - {name: GRAPEVINE_CLUSTER_PEERS, value: grapevine-peers}
            - {name: GRAPEVINE_CLUSTER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GRAPEVINE_CLUSTER_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GRAPEVINE_CLUSTER_EXIT_AFTER_LEAVE, value: "false"} # A restarted container would join again.
            # The volume may be on the host's own disk, where the kubelet evicts pods at 85 %. These override grapevine.toml.
            - {name: GRAPEVINE_DISK_REFUSE_PERCENT, value: "80"}
            - {name: GRAPEVINE_DISK_READ_ONLY_PERCENT, value: "83"}
          ports: [{name: http, containerPort: 3100}, {name: peers, containerPort: 3101, protocol: UDP}]
          readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5, timeoutSeconds: 5}
          # /ready also fails during a WAL replay or a handoff, which a restart would interrupt.
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 20, timeoutSeconds: 5, failureThreshold: 6}
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"100m","memory":"192Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/grapevine/config, readOnly: true}
            - {name: secret, mountPath: /etc/grapevine/secret, readOnly: true}
      volumes:
        - {name: config, configMap: {name: grapevine}}
        - {name: secret, secret: {secretName: grapevine}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 10Gi}}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: grapevine-agent, namespace: "grapevine"}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: grapevine-agent, namespace: "grapevine"}
data:
  agent.yml: |
    server: {http_listen_port: 9080}
    positions: {filename: /data/positions.yaml}
    target_config: {sync_period: 1s} # The file of a short-lived pod must be opened before the kubelet deletes it.
    clients:
      - url: http://grapevine:3100/loki/api/v1/push
        backoff_config: {max_period: 10s}
    scrape_configs:
      - job_name: pods
        kubernetes_sd_configs: [{role: pod}]
        pipeline_stages:
          - cri: {}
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
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "grapevine:grapevine-agent"}
rules: [{apiGroups: [""], resources: [pods], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "grapevine:grapevine-agent"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "grapevine:grapevine-agent"}
subjects: [{kind: ServiceAccount, name: grapevine-agent, namespace: "grapevine"}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: grapevine-agent, namespace: "grapevine"}
spec:
  selector: {matchLabels: {app.kubernetes.io/name: grapevine-agent, app.kubernetes.io/instance: grapevine}}
  template:
    metadata:
      labels: {app.kubernetes.io/name: grapevine-agent, app.kubernetes.io/instance: grapevine}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9080", checksum/config: "551832824b0a"}
    spec:
      serviceAccountName: grapevine-agent
      enableServiceLinks: false
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      # Root owns both host directories. The agent has that user ID, but no capabilities.
      securityContext: {runAsUser: 0, runAsGroup: 0, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: agent
          image: localhost/grapevine:0.8.0
          args: [agent, -config.file=/etc/grapevine/config/agent.yml]
          env: [{name: HOSTNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /ready, port: http}, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 20, timeoutSeconds: 5, failureThreshold: 6}
          resources: {"limits":{"memory":"256Mi"},"requests":{"cpu":"20m","memory":"64Mi"}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: pods, mountPath: /var/log/pods, readOnly: true}
            - {name: config, mountPath: /etc/grapevine/config, readOnly: true}
      volumes:
        - {name: data, hostPath: {path: /var/lib/grapevine-agents/grapevine/grapevine, type: DirectoryOrCreate}}
        - {name: pods, hostPath: {path: /var/log/pods, type: Directory}}
        - {name: config, configMap: {name: grapevine-agent}}
