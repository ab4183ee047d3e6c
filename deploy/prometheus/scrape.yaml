# Take the job that fits. A job is one cluster: the alerts and the dashboard tell clusters apart by `job` and `namespace`.
# The jobs' names must begin with quorate.
#
# The viewer's login adds the series of each pool and role. Put its two files beside Prometheus' configuration:
#
#   quorate secret password viewer > quorate-viewer.password
#   quorate secret ca > quorate.crt
#
# On Kubernetes, they are the keys `password` and `ca.crt` of the Secret NAME-viewer.
# For a cluster without a secret, remove scheme, tls_config and basic_auth, and scrape port 9091, which is named `http`.
scrape_configs:
  # Hosts, containers of the compose file.
  - job_name: quorate
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: quorate.crt
    basic_auth:
      username: quorate-viewer
      password_file: quorate-viewer.password
    static_configs:
      - targets:
          - 10.0.0.1:2379
          - 10.0.0.2:2379
          - 10.0.0.3:2379

  # Kubernetes: every replica in one namespace, ready or not.
  - job_name: quorate-kubernetes
    scrape_interval: 15s
    scheme: https
    tls_config:
      ca_file: quorate.crt
    basic_auth:
      username: quorate-viewer
      password_file: quorate-viewer.password
    kubernetes_sd_configs:
      - role: pod
        namespaces:
          names: [coordinator]
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_container_name, __meta_kubernetes_pod_container_port_name]
        regex: quorate;clients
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
