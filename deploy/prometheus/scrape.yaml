# Two ways to scrape; take the job that fits. A job is one cluster, or one cluster for each namespace: the alerts and the
# dashboard tell clusters apart by `job` and `namespace`. The jobs' names must begin with quorate.
scrape_configs:
  # Hosts, containers of the compose file.
  - job_name: quorate
    scrape_interval: 15s
    static_configs:
      - targets:
          - 10.0.0.1:9091
          - 10.0.0.2:9091
          - 10.0.0.3:9091

  # Kubernetes: every replica in every namespace, ready or not.
  - job_name: quorate-kubernetes
    scrape_interval: 15s
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_container_name, __meta_kubernetes_pod_container_port_name]
        regex: quorate;http
        action: keep
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance

  # Each `quorate proxy --http 9092`. The name begins with proxy-quorate, so that no alert takes the job for a cluster.
  - job_name: proxy-quorate
    scrape_interval: 15s
    static_configs:
      - targets:
          - 10.0.1.1:9092
