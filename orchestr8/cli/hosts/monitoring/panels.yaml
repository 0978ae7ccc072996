# The panels of the Grafana dashboard. Each section is a list of lines, and each line is a list of panels.
# grafana.py describes the fields and computes the layout.

Cluster:
  - - title: Failures
      type: stat
      bad_from: 1
      queries:
        Failures: max(orchestr8_problems{severity="failure"})
    - title: Warnings
      type: stat
      bad_from: 1
      queries:
        Warnings: max(orchestr8_problems{severity="warning"})
    - title: Masters with a quorum
      type: stat
      queries:
        Masters with a quorum: sum(orchestr8_has_quorum)
    - title: Nodes ready
      type: stat
      queries:
        Nodes ready: sum(max by (node) (kube_node_status_condition{condition="Ready", status="true"}))
    - title: Pods running
      type: stat
      queries:
        Pods running: sum(max by (uid) (kube_pod_status_phase{phase="Running"}))
    - title: Latest backup age
      type: stat
      unit: s
      bad_from: 93600  # 26 hours
      queries:
        Latest backup age: min(orchestr8_backup_age_seconds)
  - - title: Problems
      queries:
        '{{reason}}: {{hurts}}': max by (reason, hurts) (orchestr8_problem) or max(orchestr8_problems) == 0
    - title: Node CPU
      unit: percentunit
      queries:
        '{{node}}': >-
          sum by (node) (rate(container_cpu_usage_seconds_total{id="/"}[$__rate_interval])) / max by (node)
          (kube_node_status_capacity{resource="cpu"})
    - title: Node memory
      unit: percentunit
      queries:
        '{{node}}': >-
          sum by (node) (container_memory_working_set_bytes{id="/"}) / max by (node)
          (kube_node_status_capacity{resource="memory"})

Applications:
  - - title: Top 10 pods by CPU (cores)
      queries:
        '{{namespace}}/{{pod}}': >-
          topk(10, sum by (namespace, pod) (rate(container_cpu_usage_seconds_total{namespace=~"$namespace",
          container!="", image!=""}[$__rate_interval])))
    - title: Top 10 pods by memory
      unit: bytes
      queries:
        '{{namespace}}/{{pod}}': >-
          topk(10, sum by (namespace, pod) (container_memory_working_set_bytes{namespace=~"$namespace", container!="",
          image!=""}))
    - title: Network
      unit: Bps
      queries:
        receive: sum(rate(container_network_receive_bytes_total{namespace=~"$namespace"}[$__rate_interval]))
        transmit: sum(rate(container_network_transmit_bytes_total{namespace=~"$namespace"}[$__rate_interval]))
  - - title: Pods by phase
      queries:
        '{{phase}}': sum by (phase) (max by (uid, phase) (kube_pod_status_phase{namespace=~"$namespace"}))
    - title: Restarts in the last hour
      queries:
        '{{namespace}}/{{pod}}': >-
          topk(10, sum by (namespace, pod)
          (increase(kube_pod_container_status_restarts_total{namespace=~"$namespace"}[1h])))
    - title: Volume usage
      unit: percentunit
      queries:
        '{{namespace}}/{{persistentvolumeclaim}}': >-
          max by (namespace, persistentvolumeclaim) (kubelet_volume_stats_used_bytes{namespace=~"$namespace"} /
          kubelet_volume_stats_capacity_bytes)

Volume backups:
  - - title: Volumes by backup state
      queries:
        '{{state}}': >-
          count by (state) (max by (namespace, persistentvolumeclaim, state)
          (orchestr8_volume_backup_state{namespace=~"$namespace"}))
    - title: Oldest 10 backups (infinite if there is none)
      unit: s
      queries:
        '{{namespace}}/{{persistentvolumeclaim}}': >-
          topk(10, max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_backup_age_seconds{namespace=~"$namespace"}) or max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_backup_state{namespace=~"$namespace"}) * Inf)
    - title: Live copies and trial restores
      queries:
        live copies: >-
          sum(max by (namespace, persistentvolumeclaim) (orchestr8_volume_backup_live_copy{namespace=~"$namespace"})) or
          vector(0)
        trial restore passed: >-
          sum(max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_verification_success{namespace=~"$namespace"})) or vector(0)
        trial restore failed: >-
          sum(1 - max by (namespace, persistentvolumeclaim)
          (orchestr8_volume_verification_success{namespace=~"$namespace"})) or vector(0)

Masters:
  - - title: Requests
      unit: reqps
      queries:
        '{{code}}': sum by (code) (rate(apiserver_request_total[$__rate_interval]))
    - title: Request latency, p99
      unit: s
      queries:
        '{{verb}}': >-
          histogram_quantile(0.99, sum by (verb, le)
          (rate(apiserver_request_duration_seconds_bucket[$__rate_interval])))
    - title: fsync, p99
      unit: s
      queries:
        '{{instance}}': >-
          histogram_quantile(0.99, sum by (instance, le) (rate(orchestr8_fsync_seconds_bucket[$__rate_interval])))
  - - title: CPU (cores)
      queries:
        '{{instance}}': rate(process_cpu_seconds_total{job="apiserver"}[$__rate_interval])
    - title: Memory
      unit: bytes
      queries:
        '{{instance}}': process_resident_memory_bytes{job="apiserver"}
    - title: Store size
      unit: bytes
      queries:
        objects: max(orchestr8_store_bytes)
