{{- $name := .Release.Name }}
{{- $namespace := .Release.Namespace | quote }}
{{- $labels := printf "{app.kubernetes.io/name: grapevine, app.kubernetes.io/instance: %s}" $name -}}
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
data:
  grapevine.toml: |
    {{- .Values.config | trim | nindent 4 }}
  {{- with .Values.replicas }}
  expected-nodes: {{ . | quote }} # In the pod template, a change would restart all nodes.
  {{- end }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ $namespace }}
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  ports: [{name: http, port: 3100}]
---
apiVersion: v1
kind: Service
metadata: {name: {{ $name }}-peers, namespace: {{ $namespace }}}
spec:
  clusterIP: None
  publishNotReadyAddresses: true # A node is not ready until it has found its peers under this name.
  selector: {{ $labels }}
  ports: [{name: peers, port: 3101, protocol: UDP}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {{ $labels }}}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
spec:
  podSelector: {matchLabels: {{ $labels }}}
  ingress:
    - from: [{podSelector: {}}]
    {{- with .Values.networkPolicy.namespaces }}
    - ports: [{port: 3100}]
      from:
        - namespaceSelector: # The namespaces of Grafana, Prometheus and other clients.
            matchExpressions: [{key: kubernetes.io/metadata.name, operator: In, values: {{ toJson . }}}]
    {{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
spec:
  {{- with .Values.replicas }}
  replicas: {{ . }}
  {{- else }}
  # `replicas` is left to `kubectl scale`, so that applying this file again never removes nodes.
  {{- end }}
  serviceName: {{ $name }}-peers
  podManagementPolicy: Parallel
  minReadySeconds: 10
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "3100", checksum/config: {{ .Values.config | sha256sum | trunc 12 | quote }}}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false # A node rejects variables such as GRAPEVINE_PORT as unknown settings.
      terminationGracePeriodSeconds: 90
      {{- range $field, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" }}
      {{- if $value }}
      {{ $field }}: {{ toJson $value }}
      {{- end }}
      {{- end }}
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
                labelSelector: {matchLabels: {{ $labels }}}
      containers:
        - name: grapevine
          image: {{ .Values.image }}
          args: [serve]
          env:
            - {name: GRAPEVINE_CONFIG, value: /etc/grapevine/config/grapevine.toml}
            {{- if .Values.authentication }}
            - {name: GRAPEVINE_HTTP_USERS, value: /etc/grapevine/secret/users.toml}
            {{- else }}
            - {name: GRAPEVINE_HTTP_WITHOUT_AUTH, value: anyone who reaches it may read and write}
            {{- end }}
            - {name: GRAPEVINE_CLUSTER_KEY_FILE, value: /etc/grapevine/secret/cluster-key}
            - {name: GRAPEVINE_CLUSTER_PEERS, value: {{ $name }}-peers}
            {{- if .Values.replicas }}
            - {name: GRAPEVINE_CLUSTER_EXPECTED_NODES, valueFrom: {configMapKeyRef: {name: {{ $name }}, key: expected-nodes}}}
            {{- end }}
            - {name: GRAPEVINE_CLUSTER_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: GRAPEVINE_CLUSTER_ADVERTISE, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: GRAPEVINE_CLUSTER_EXIT_AFTER_LEAVE, value: "false"} # A restarted container would join again.
            {{- /* The three thresholds must be in order, so the user's own are never mixed with these. */}}
            {{- $settings := printf "%s\n%s" .Values.config (toYaml .Values.env) }}
            {{- if not (regexMatch "(?im)^[^#\n]*(retention|refuse|read_only)_percent" $settings) }}
            # The volume may be on the host's own disk, where the kubelet evicts pods at 85 %. These override grapevine.toml.
            - {name: GRAPEVINE_DISK_REFUSE_PERCENT, value: "80"}
            - {name: GRAPEVINE_DISK_READ_ONLY_PERCENT, value: "83"}
            {{- end }}
            {{- range .Values.env }}
            - {{ toJson . }}
            {{- end }}
          ports: [{name: http, containerPort: 3100}, {name: peers, containerPort: 3101, protocol: UDP}]
          readinessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 5, timeoutSeconds: 5}
          # /ready also fails during a WAL replay or a handoff, which a restart would interrupt.
          livenessProbe: {tcpSocket: {port: http}, periodSeconds: 20, timeoutSeconds: 5, failureThreshold: 6}
          resources: {{ toJson .Values.resources }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: config, mountPath: /etc/grapevine/config, readOnly: true}
            - {name: secret, mountPath: /etc/grapevine/secret, readOnly: true}
      volumes:
        - {name: config, configMap: {name: {{ $name }}}}
        - {name: secret, secret: {secretName: {{ .Values.secretName | default $name | toYaml }}}}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.storage.size }}}}
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
