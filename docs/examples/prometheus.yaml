# The ServiceAccount and configuration for a Prometheus that runs in the "monitoring" namespace.
# Give its pod "serviceAccountName: prometheus" and mount the ConfigMap at /etc/prometheus. See ../guide/monitoring.md.
apiVersion: v1
kind: ServiceAccount
metadata: {name: prometheus, namespace: monitoring}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: prometheus}
rules:
  - {nonResourceURLs: [/metrics], verbs: [get]}
  - {apiGroups: [""], resources: [nodes/metrics], verbs: [get]}
  # For service discovery.
  - {apiGroups: [""], resources: [nodes, pods, services, endpoints], verbs: [get, list, watch]}
  # The kube_* series of a kind require permission to list it. ConfigMaps and Secrets are omitted here.
  - apiGroups: [""]
    resources: [namespaces, persistentvolumes, persistentvolumeclaims, resourcequotas, limitranges]
    verbs: [list]
  - {apiGroups: [apps], resources: [deployments, replicasets, statefulsets, daemonsets], verbs: [list]}
  - {apiGroups: [batch], resources: [jobs, cronjobs], verbs: [list]}
  - {apiGroups: [autoscaling], resources: [horizontalpodautoscalers], verbs: [list]}
  - {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list]}
  - {apiGroups: [networking.k8s.io], resources: [ingresses], verbs: [list]}
  - {apiGroups: [storage.k8s.io], resources: [storageclasses], verbs: [list]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: prometheus}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: prometheus}
subjects: [{kind: ServiceAccount, name: prometheus, namespace: monitoring}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: prometheus, namespace: monitoring}
data:
  prometheus.yml: |
    global:
      scrape_interval: 30s
    rule_files: [/etc/prometheus/*-rules.yaml]
    scrape_configs:
      - job_name: apiserver
        scheme: https
        bearer_token_file: &token /var/run/secrets/kubernetes.io/serviceaccount/token
        tls_config:
          ca_file: &ca /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
          server_name: kubernetes
        kubernetes_sd_configs: [{role: endpoints, namespaces: {names: [default]}}]
        relabel_configs:
          - {action: keep, source_labels: [__meta_kubernetes_service_name], regex: kubernetes}
        # Kubernetes' own dashboards and rules look for these series under this job.
        metric_relabel_configs:
          - {source_labels: [__name__], regex: kube_.*, target_label: job, replacement: kube-state-metrics}
      - &kubelet
        job_name: kubelet
        scheme: https
        bearer_token_file: *token
        tls_config: {ca_file: *ca}
        kubernetes_sd_configs: [{role: node}]
        relabel_configs:
          - {target_label: job, replacement: kubelet}
          - {source_labels: [__metrics_path__], target_label: metrics_path}
          - {source_labels: [__meta_kubernetes_node_name], target_label: node}
      - <<: *kubelet
        job_name: cadvisor
        metrics_path: /metrics/cadvisor
