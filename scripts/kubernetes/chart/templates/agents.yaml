{{- if .Values.agent.enabled }}
{{- $name := printf "%s-agent" .Release.Name }}
{{- $namespace := .Release.Namespace | quote }}
{{- $role := printf "%s:%s" .Release.Namespace $name | quote }}
{{- $labels := printf "{app.kubernetes.io/name: grapevine-agent, app.kubernetes.io/instance: %s}" .Release.Name }}
{{- $config := include "grapevine.agentConfig" . -}}
apiVersion: v1
kind: ServiceAccount
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: {{ $role }}}
rules: [{apiGroups: [""], resources: [pods], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: {{ $role }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{kind: ServiceAccount, name: {{ $name }}, namespace: {{ $namespace }}}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
data:
  agent.yml: |
    {{- $config | nindent 4 }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
spec:
  selector: {matchLabels: {{ $labels }}}
  template:
    metadata:
      labels: {{ $labels }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9080", checksum/config: {{ $config | sha256sum | trunc 12 | quote }}}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{ toJson . }}
      {{- end }}
      # Root owns both host directories. The agent has that user ID, but no capabilities.
      securityContext: {runAsUser: 0, runAsGroup: 0, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: agent
          image: {{ .Values.image }}
          args: [agent, -config.file=/etc/grapevine/config/agent.yml]
          env: [{name: HOSTNAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}]
          ports: [{name: http, containerPort: 9080}]
          readinessProbe: {httpGet: {path: /ready, port: http}, timeoutSeconds: 5}
          livenessProbe: {httpGet: {path: /ready, port: http}, periodSeconds: 20, timeoutSeconds: 5, failureThreshold: 6}
          resources: {{ toJson .Values.agent.resources }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: pods, mountPath: /var/log/pods, readOnly: true}
            - {name: config, mountPath: /etc/grapevine/config, readOnly: true}
            {{- if .Values.authentication }}
            - {name: secret, mountPath: /etc/grapevine/secret, readOnly: true}
            {{- end }}
      volumes:
        - {name: data, hostPath: {path: /var/lib/grapevine-agents/{{ .Release.Namespace }}/{{ .Release.Name }}, type: DirectoryOrCreate}}
        - {name: pods, hostPath: {path: /var/log/pods, type: Directory}}
        - {name: config, configMap: {name: {{ $name }}}}
        {{- if .Values.authentication }}
        - name: secret
          secret: {secretName: {{ .Values.secretName | default .Release.Name | toYaml }}, items: [{key: agent-token, path: agent-token}]}
        {{- end }}
{{- end }}
