# Alert rules for overlay. Test them with: promtool test rules alerts.test.yaml
groups:
  - name: overlay
    rules:
      - alert: OverlayAgentDown
        expr: >-
          up{job=~".*overlay.*"} == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The agent on {{ $labels.instance }} does not respond."
          runbook: docs/troubleshooting.md#alerts
      - alert: OverlayNotReady
        expr: >-
          overlay_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot provide container networking."
          runbook: docs/troubleshooting.md#alerts
      - alert: OverlayProblem
        expr: >-
          overlay_problems > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports the problem {{ $labels.code }}."
          runbook: docs/troubleshooting.md#alerts
      - alert: OverlayNodeUnreachable
        expr: >-
          max by (job, state) (overlay_nodes{state=~"dead|unroutable"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} nodes are {{ $labels.state }}."
          runbook: docs/troubleshooting.md#alerts
      - alert: OverlayConnectionTableFilling
        expr: >-
          overlay_connections_established / overlay_connections_max > 0.9
          or overlay_connections_external / overlay_connections_max_external > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The connection table of {{ $labels.instance }} is {{ $value | humanizePercentage }} full."
          runbook: docs/troubleshooting.md#alerts
      - alert: OverlayDrops
        expr: >-
          sum by (instance, reason, network) (rate(overlay_dropped_frames_total{reason!~"policy_.*"}[5m])) > 10
        for: 15m
        labels: {severity: info}
        annotations:
          summary: "{{ $labels.instance }} drops frames with the reason {{ $labels.reason }}."
          runbook: docs/troubleshooting.md#alerts
