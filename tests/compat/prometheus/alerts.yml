# What the alerts of the page `metrics` say of a cluster in trouble, and of one that is well.
rule_files: [rules.yml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - { series: 'up{job="lictor", instance="n1"}', values: "0x20" }
      - { series: 'consul_autopilot_healthy{instance="n2"}', values: "0x20" }
      - { series: 'consul_autopilot_failure_tolerance{instance="n2"}', values: "0x20" }
      - { series: 'consul_raft_state_candidate{instance="n2"}', values: "0+1x20" }
      - { series: 'consul_dns_stale_queries{instance="n2"}', values: "0+9x20" }
      - { series: 'consul_agent_tls_cert_expiry{instance="n2"}', values: "86400x20" }
      - { series: 'lictor_certificate_expiry{instance="n2"}', values: "82800x20" }
      - { series: 'lictor_certificate_lifetime{instance="n2"}', values: "259200x20" }
      - { series: 'lictor_dns_signature_expiry{instance="n2"}', values: "777600x20" }
      - { series: 'process_open_fds{job="lictor", instance="n2"}', values: "900x20" }
      - { series: 'process_max_fds{job="lictor", instance="n2"}', values: "1000x20" }
      - { series: 'lictor_service_down{instance="n2", service="payments"}', values: "1x20" }
    alert_rule_test:
      - eval_time: 20m
        alertname: LictorServiceDown
        exp_alerts:
          - exp_labels: { service: payments }
            exp_annotations: { summary: payments has no instance in DNS }
      - eval_time: 20m
        alertname: LictorAgentSilent
        exp_alerts:
          - exp_labels: { job: lictor, instance: n1 }
            exp_annotations: { summary: n1 is not responding }
      - eval_time: 20m
        alertname: LictorUnhealthy
        exp_alerts:
          - exp_annotations:
              summary: "no leader, or an unhealthy server: lictor operator autopilot state"
      - eval_time: 20m
        alertname: LictorNoSpareServer
        exp_alerts:
          - exp_annotations:
              summary: one more server failure stops writes (always true with one or two servers)
      - eval_time: 20m
        alertname: LictorElections
        exp_alerts:
          - exp_annotations:
              summary: "frequent leader elections: check network, disks and CPU"
      - eval_time: 20m
        alertname: LictorOldAnswers
        exp_alerts:
          - exp_labels: { instance: n2 }
            exp_annotations:
              summary: "n2 serves stale DNS: it cannot reach the leader"
      - eval_time: 20m
        alertname: LictorCertificateEnds
        exp_alerts:
          - exp_labels: { instance: n2 }
            exp_annotations: { summary: a certificate of n2 expires within 30 days }
      - eval_time: 20m
        alertname: LictorRenewalOverdue
        exp_alerts:
          - exp_labels: { instance: n2 }
            exp_annotations: { summary: "n2 fails to renew its certificate: see its log, and check the clocks" }
      - eval_time: 20m
        alertname: LictorSignaturesExpire
        exp_alerts:
          - exp_labels: { instance: n2 }
            exp_annotations: { summary: "n2 fails to sign a zone: see its log" }
      - eval_time: 20m
        alertname: LictorFilesRunOut
        exp_alerts:
          - exp_labels: { job: lictor, instance: n2 }
            exp_annotations: { summary: "n2 is low on file descriptors: raise LimitNOFILE" }
  - interval: 1m
    input_series:
      - { series: 'up{job="lictor", instance="n1"}', values: "1x20" }
      - { series: 'consul_autopilot_healthy{instance="n1"}', values: "1x20" }
      - { series: 'consul_autopilot_failure_tolerance{instance="n1"}', values: "1x20" }
      - { series: 'consul_raft_state_candidate{instance="n1"}', values: "1x20" }
      - { series: 'consul_dns_stale_queries{instance="n1"}', values: "3x20" }
      - { series: 'consul_agent_tls_cert_expiry{instance="n1"}', values: "8640000x20" }
      - { series: 'lictor_certificate_expiry{instance="n1"}', values: "129600x20" }
      - { series: 'lictor_certificate_lifetime{instance="n1"}', values: "259200x20" }
      - { series: 'lictor_dns_signature_expiry{instance="n1"}', values: "1123200x20" }
      - { series: 'process_open_fds{job="lictor", instance="n1"}', values: "90x20" }
      - { series: 'process_max_fds{job="lictor", instance="n1"}', values: "1000x20" }
      - { series: 'lictor_service_down{instance="n1", service="payments"}', values: "0x20" }
    alert_rule_test:
      - { eval_time: 20m, alertname: LictorServiceDown }
      - { eval_time: 20m, alertname: LictorAgentSilent }
      - { eval_time: 20m, alertname: LictorUnhealthy }
      - { eval_time: 20m, alertname: LictorNoSpareServer }
      - { eval_time: 20m, alertname: LictorElections }
      - { eval_time: 20m, alertname: LictorOldAnswers }
      - { eval_time: 20m, alertname: LictorCertificateEnds }
      - { eval_time: 20m, alertname: LictorRenewalOverdue }
      - { eval_time: 20m, alertname: LictorSignaturesExpire }
      - { eval_time: 20m, alertname: LictorFilesRunOut }
  - interval: 1m
    input_series:
      - { series: 'lictor_problems{instance="n1", severity="critical"}', values: "0x10 1x10" }
      - { series: 'lictor_problems{instance="n2", severity="critical"}', values: "0x10 1x10" }
      - { series: 'lictor_problems{instance="n1", severity="warning"}', values: "0x20" }
    alert_rule_test:
      - { eval_time: 12m, alertname: LictorProblems }
      - eval_time: 20m
        alertname: LictorProblems
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations: { summary: "critical problems: lictor status" }
