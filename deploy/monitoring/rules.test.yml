# promtool test rules rules.test.yml
rule_files: [rules.yml]
evaluation_interval: 10s
tests:
  - name: a healthy mesh raises no alert, even while an endpoint moves
    interval: 10s
    input_series:
      - { series: 'stead_node_answers{node="a"}', values: "1x60" }
      - { series: 'stead_node_follows{node="a"}', values: "1x60" }
      - { series: 'stead_peer_up{node="a",peer="b"}', values: "1x60" }
      - { series: 'stead_endpoint_serving{node="a",endpoint="www"}', values: "1x20 0x40" }
      - { series: 'stead_endpoint_serving{node="b",endpoint="www"}', values: "0x19 1x41" }
      - { series: 'stead_endpoint_ready{node="a",endpoint="www"}', values: "1x60" }
      - { series: 'stead_endpoint_ready{node="b",endpoint="www"}', values: "1x60" }
    promql_expr_test:
      - { expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 5m, exp_samples: [{ labels: "{}", value: 0 }] }
      - { expr: 'count(ALERTS{alertstate="firing"}) or vector(0)', eval_time: 10m, exp_samples: [{ labels: "{}", value: 0 }] }
  - name: a node that is scraped twice, directly and through node_exporter, counts once
    interval: 10s
    input_series:
      - { series: 'stead_node_answers{node="a",job="stead"}', values: "1x60" }
      - { series: 'stead_node_answers{node="a",job="node"}', values: "1x60" }
      - { series: 'stead_endpoint_serving{node="a",endpoint="www",job="stead"}', values: "1x60" }
      - { series: 'stead_endpoint_serving{node="a",endpoint="www",job="node"}', values: "1x60" }
      - { series: 'stead_endpoint_ready{node="a",endpoint="www",job="stead"}', values: "1x60" }
      - { series: 'stead_endpoint_ready{node="a",endpoint="www",job="node"}', values: "1x60" }
      - { series: 'stead_service_healthy{node="b",service="web",job="stead"}', values: "0x60" }
      - { series: 'stead_service_healthy{node="b",service="web",job="node"}', values: "0x60" }
      - { series: 'stead_page_ok{node="b",endpoint="www",url="http://a/",job="stead"}', values: "0x60" }
      - { series: 'stead_page_ok{node="b",endpoint="www",url="http://a/",job="node"}', values: "0x60" }
      - { series: 'stead_node_unwell{node="b",reason="disk full",job="stead"}', values: "1x60" }
      - { series: 'stead_node_unwell{node="b",reason="disk full",job="node"}', values: "1x60" }
      - { series: 'stead_flood_out{node="b",job="stead"}', values: "1x60" }
      - { series: 'stead_flood_out{node="b",job="node"}', values: "1x60" }
      - { series: 'stead_flood_in{node="b",job="stead"}', values: "1x60" }
      - { series: 'stead_flood_in{node="b",job="node"}', values: "1x60" }
      - { series: 'stead_database_problem{node="b",database="main",job="stead"}', values: "1x60" }
      - { series: 'stead_database_problem{node="b",database="main",job="node"}', values: "1x60" }
      - { series: 'stead_files_problem{node="b",files="main",job="stead"}', values: "1x60" }
      - { series: 'stead_files_problem{node="b",files="main",job="node"}', values: "1x60" }
      - { series: 'stead_backup_problem{node="b",backup="main",job="stead"}', values: "1x60" }
      - { series: 'stead_backup_problem{node="b",backup="main",job="node"}', values: "1x60" }
      - { series: 'stead_certificate_problem{node="b",certificate="main",job="stead"}', values: "1x60" }
      - { series: 'stead_certificate_problem{node="b",certificate="main",job="node"}', values: "1x60" }
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 10m
        exp_samples:
          - { labels: '{alertname="SteadNoSuccessor"}', value: 1 }
          - { labels: '{alertname="SteadServiceDown"}', value: 1 }
          - { labels: '{alertname="SteadPageWrong"}', value: 1 }
          - { labels: '{alertname="SteadNodeUnwell"}', value: 1 }
          - { labels: '{alertname="SteadFloodOut"}', value: 1 }
          - { labels: '{alertname="SteadFloodIn"}', value: 1 }
          - { labels: '{alertname="SteadDatabaseProblem"}', value: 1 }
          - { labels: '{alertname="SteadFilesProblem"}', value: 1 }
          - { labels: '{alertname="SteadBackupProblem"}', value: 1 }
          - { labels: '{alertname="SteadCertificateProblem"}', value: 1 }
  - name: a textfile that is no longer updated
    interval: 1m
    input_series:
      - { series: 'stead_node_answers{node="a"}', values: "1x30" }
      - { series: 'node_textfile_mtime_seconds{file="/var/lib/prometheus/node-exporter/stead.prom"}', values: "0x30" }
      - { series: 'node_textfile_mtime_seconds{file="/var/lib/prometheus/node-exporter/apt.prom"}', values: "0x30" }
    alert_rule_test:
      - { alertname: SteadMetricsStale, eval_time: 9m, exp_alerts: [] }
      - alertname: SteadMetricsStale
        eval_time: 12m
        exp_alerts:
          - exp_labels: { file: /var/lib/prometheus/node-exporter/stead.prom, severity: warning }
            exp_annotations:
              summary: "/var/lib/prometheus/node-exporter/stead.prom is 12m 0s old"
              description: "These metrics are out of date. Check why `stead metrics -o` is not running."
  - name: an endpoint that is not served
    interval: 10s
    input_series:
      - { series: 'stead_endpoint_serving{node="a",endpoint="www"}', values: "1x3 0x20" }
      - { series: 'stead_endpoint_serving{node="b",endpoint="www"}', values: "0x23" }
    alert_rule_test:
      - alertname: SteadEndpointVacant
        eval_time: 90s
        exp_alerts:
          - exp_labels: { endpoint: www, severity: critical }
            exp_annotations:
              summary: No node serves www
              description: "Run `stead why www` to see the cause."
  - name: no metrics from any agent
    interval: 10s
    input_series: []
    alert_rule_test:
      - { alertname: SteadNobodyAnswers, eval_time: 4m, exp_alerts: [] }
      - alertname: SteadNobodyAnswers
        eval_time: 6m
        exp_alerts:
          - exp_labels: { severity: critical }
            exp_annotations:
              summary: No agent reports metrics
              description: "Either no agent is running, or metrics collection is broken. Run `stead status`."
  - name: a node that no peer can reach
    interval: 10s
    input_series:
      - { series: 'stead_peer_up{node="a",peer="b"}', values: "0x20" }
      - { series: 'stead_peer_up{node="c",peer="b"}', values: "0x20" }
      - { series: 'stead_peer_up{node="a",peer="c"}', values: "1x20" }
    alert_rule_test:
      - alertname: SteadNodeLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: { peer: b, severity: warning }
            exp_annotations:
              summary: No other node can reach b
              description: "Check that the server is up, then run `systemctl status stead` on it."
