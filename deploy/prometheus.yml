# Add this to the configuration of Prometheus.
rule_files:
  - alerts.yml # from deploy/monitoring

scrape_configs:
  # Schedulers and workers (ROTA_METRICS). Several on a host use this port and the next ones.
  # The first port of a worker counts all its processes, and has the app's own metrics.
  - job_name: rota
    static_configs:
      - targets: ["app-1.example:9464", "app-1.example:9465", "app-2.example:9464", "app-2.example:9465"]

  # The console.
  - job_name: rota-web
    basic_auth: {username: prometheus, password: secret-of-prometheus} # ROTA_WEB_READ_PASSWORD
    static_configs:
      - targets: ["app-1.example:7682"]
