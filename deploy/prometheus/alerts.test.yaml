# Each fault starts after 30 minutes.
rule_files: [alerts.yaml]
tests:
  - input_series:
      - {series: 'up{job="overlay",instance="h1"}', values: 1x30 0x30}
    alert_rule_test:
      - {alertname: OverlayAgentDown, eval_time: 29m}
      - alertname: OverlayAgentDown
        eval_time: 55m
        exp_alerts:
          - exp_labels: {instance: h1, job: overlay, severity: warning}
            exp_annotations: {summary: The agent on h1 does not respond., runbook: "docs/troubleshooting.md#alerts"}
  - input_series:
      - {series: 'overlay_ready{instance="h1"}', values: 1x30 0x30}
    alert_rule_test:
      - {alertname: OverlayNotReady, eval_time: 29m}
      - alertname: OverlayNotReady
        eval_time: 55m
        exp_alerts:
          - exp_labels: {instance: h1, severity: critical}
            exp_annotations: {summary: h1 cannot provide container networking., runbook: "docs/troubleshooting.md#alerts"}
  - input_series:
      - {series: 'overlay_problems{instance="h1",code="way_blocked"}', values: _x30 1x30}
    alert_rule_test:
      - {alertname: OverlayProblem, eval_time: 29m}
      - alertname: OverlayProblem
        eval_time: 55m
        exp_alerts:
          - exp_labels: {instance: h1, code: way_blocked, severity: warning}
            exp_annotations: {summary: h1 reports the problem way_blocked., runbook: "docs/troubleshooting.md#alerts"}
  - input_series:
      - {series: 'overlay_nodes{instance="h1",state="dead"}', values: 0x30 2x30}
    alert_rule_test:
      - {alertname: OverlayNodeUnreachable, eval_time: 29m}
      - alertname: OverlayNodeUnreachable
        eval_time: 55m
        exp_alerts:
          - exp_labels: {state: dead, severity: warning}
            exp_annotations: {summary: 2 nodes are dead., runbook: "docs/troubleshooting.md#alerts"}
  - input_series:
      - {series: 'overlay_connections_established{instance="h1"}', values: 80x30 95x30}
      - {series: 'overlay_connections_max{instance="h1"}', values: 100x60}
    alert_rule_test:
      - {alertname: OverlayConnectionTableFilling, eval_time: 29m}
      - alertname: OverlayConnectionTableFilling
        eval_time: 55m
        exp_alerts:
          - exp_labels: {instance: h1, severity: warning}
            exp_annotations: {summary: The connection table of h1 is 95% full., runbook: "docs/troubleshooting.md#alerts"}
  - input_series:
      - {series: 'overlay_dropped_frames_total{instance="h1",reason="spoofed_ip",network="blue"}', values: 0+60x30 1800+6000x30}
    alert_rule_test:
      - {alertname: OverlayDrops, eval_time: 29m}
      - alertname: OverlayDrops
        eval_time: 55m
        exp_alerts:
          - exp_labels: {instance: h1, reason: spoofed_ip, network: blue, severity: info}
            exp_annotations: {summary: h1 drops frames with the reason spoofed_ip., runbook: "docs/troubleshooting.md#alerts"}
