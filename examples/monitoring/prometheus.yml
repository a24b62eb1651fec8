rule_files: [alerts.yml]

scrape_configs:
  # One job for each datacenter.
  - job_name: dc1
    scrape_interval: 10s
    metrics_path: /v1/agent/metrics
    params:
      format: [prometheus]
    # With ACLs, use a token with agent:read.
    # authorization:
    #   credentials_file: /etc/prometheus/consul-token
    static_configs:
      - targets: ["127.0.0.1:8500"]
