# Example configuration. Keep the job names: the alerts and dashboards select job="dlog".
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yaml

scrape_configs:
  # Each node as a whole, with up to 1,000 partitions.
  - job_name: dlog
    static_configs:
      - targets: ["node-1:9644", "node-2:9644", "node-3:9644"]

  # The partitions, topics and groups that /metrics omits. Remove this job if it produces too many series.
  - job_name: dlog-partitions
    metrics_path: /metrics/partitions
    scrape_interval: 60s
    static_configs:
      - targets: ["node-1:9644", "node-2:9644", "node-3:9644"]
