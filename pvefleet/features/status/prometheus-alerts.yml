# Prometheus alert rules for the metrics of `pvefleet cluster.check --prometheus` and of pvefleet's agent.
#
# The alerts are based on findings, so waivers and the objectives in hosts.toml apply, and one cause raises one alert.
# Every rule aggregates by cluster, because several hosts may export the same cluster.
# The rules expect a check at least every 5 minutes, and treat a file as stale after 15 minutes.
groups:
  - name: pvefleet
    rules:
      # Ignore stale files, and checks that could not read any node.
      - record: cluster_code_severity:pvefleet_findings:max
        expr: |
          max by (cluster, code, severity) (
            pvefleet_findings
            and ignoring (code, severity) (pvefleet_check_success == 1)
            and ignoring (code, severity) (time() - pvefleet_check_timestamp_seconds <= 900)
          )

      - alert: PvefleetQuorumLost
        expr: cluster_code_severity:pvefleet_findings:max{code="QUO-E-0001"}
        for: 1m
        annotations:
          summary: "Cluster {{ $labels.cluster }} has lost quorum"
          description: "/etc/pve is read-only and no guest can start. Run: pvefleet cluster.status"

      - alert: PvefleetNodeDown
        expr: cluster_code_severity:pvefleet_findings:max{code="NOD-E-0001"}
        for: 5m
        annotations:
          summary: "A node of cluster {{ $labels.cluster }} is down"
          description: "The node is unreachable and is not a corosync member. Run: pvefleet cluster.status"

      - alert: PvefleetLinkDown
        expr: cluster_code_severity:pvefleet_findings:max{code="LNK-W-0001"}
        for: 5m
        annotations:
          summary: "A corosync link of cluster {{ $labels.cluster }} is down"
          description: "The remaining links carry the corosync traffic. Run: pvefleet cluster.links"

      - alert: PvefleetCriticalFinding
        expr: cluster_code_severity:pvefleet_findings:max{severity="critical", code!~"QUO-E-0001|NOD-E-0001|LNK-W-0001"}
        for: 5m
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the critical finding {{ $labels.code }}"
          description: "Run: pvefleet cluster.check --only {{ $labels.code }}"

      - alert: PvefleetWarningFinding
        expr: cluster_code_severity:pvefleet_findings:max{severity="warning", code!~"QUO-E-0001|NOD-E-0001|LNK-W-0001"}
        for: 15m
        annotations:
          summary: "Cluster {{ $labels.cluster }} has the warning {{ $labels.code }}"
          description: "Run: pvefleet cluster.check --only {{ $labels.code }}"

      - alert: PvefleetClusterUnreachable
        expr: max by (cluster) (pvefleet_check_success and (time() - pvefleet_check_timestamp_seconds <= 900)) == 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No node of cluster {{ $labels.cluster }} can be read"
          description: "The cluster is down, or the SSH login fails. Run: pvefleet cluster.status"

      - alert: PvefleetMetricsStale
        expr: time() - max by (cluster) (pvefleet_check_timestamp_seconds) > 900
        labels:
          severity: critical
        annotations:
          summary: "Cluster {{ $labels.cluster }} has not been checked for more than 15 minutes"
          description: "The state of the cluster is unknown. Check the cron job or agent that writes the metrics file."

      # A cluster that has disappeared is remembered for one day. After that, the alert continues only if no cluster is
      # left. For a permanent alert, add a term for each cluster: or absent(pvefleet_check_timestamp_seconds{cluster="NAME"})
      - alert: PvefleetMetricsAbsent
        expr: |
          (
            group by (cluster) (last_over_time(pvefleet_check_timestamp_seconds[1d]))
            unless on (cluster) pvefleet_check_timestamp_seconds
          )
          or absent_over_time(pvefleet_check_timestamp_seconds[1d])
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "Prometheus has no pvefleet metrics{{ with $labels.cluster }} for cluster {{ . }}{{ end }}"
          description: "Check that node exporter is running and that its textfile directory contains the metrics file."
