# Prometheus in the profile `monitoring` of docker-compose.yml. The service monitoring-files writes /highwater.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files: [/highwater/alerts.yml]
scrape_configs:
  - job_name: highwater
    static_configs:
      - targets: ["broker1:7180", "broker2:7180", "broker3:7180"]
    scheme: https
    tls_config:
      ca_file: /highwater/nodes-ca.pem
    authorization:
      credentials_file: /highwater/prometheus.token
