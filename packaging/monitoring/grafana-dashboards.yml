# Grafana in the profile `monitoring` of docker-compose.yml. The service monitoring-files writes /highwater.
apiVersion: 1
providers:
  - name: Highwater
    type: file
    options:
      path: /highwater/dashboards
