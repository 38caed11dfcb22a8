# Prometheus alerting rules. Each alert names the next step; `stead status` has the details.
# The rules work with each agent's /metrics and with `stead metrics` in node_exporter's textfile collector. Using both
# duplicates every series, so each rule first aggregates per node.
groups:
  - name: stead
    rules:
      - alert: SteadEndpointVacant
        expr: sum by (endpoint) (max by (endpoint, node) (stead_endpoint_serving)) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No node serves {{ $labels.endpoint }}"
          description: "Run `stead why {{ $labels.endpoint }}` to see the cause."
      - alert: SteadTwoHolders
        # Nodes are not sampled at the same instant, so a move can briefly look like two holders.
        expr: sum by (endpoint) (max by (endpoint, node) (stead_endpoint_serving)) > 1
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} nodes claim to serve {{ $labels.endpoint }}"
          description: "Run `stead status` now. If it confirms this, stop the agent on all but one of these nodes."
      - alert: SteadHoldingPage
        expr: max by (endpoint) (stead_endpoint_holding_page) == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "Visitors of {{ $labels.endpoint }} see the holding page"
          description: "The application is unhealthy on every node. Run `stead services` to see why."
      - alert: SteadNoSuccessor
        expr: sum by (endpoint) (max by (endpoint, node) (stead_endpoint_ready)) < 2
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "No node is ready to take over {{ $labels.endpoint }}"
          description: "Run `stead why {{ $labels.endpoint }}` to see why each node is not ready."
      - alert: SteadNoLeader
        expr: max(stead_node_follows) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The mesh has no leader: nothing can be changed"
          description: "Current holders keep serving. Run `stead status`, restore the missing voters, and check UDP 7832 between them."
      - alert: SteadNodeLost
        expr: max by (peer) (stead_peer_up) == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "No other node can reach {{ $labels.peer }}"
          description: "Check that the server is up, then run `systemctl status stead` on it."
      - alert: SteadNobodyAnswers
        expr: max(stead_node_answers) == 0 or absent(stead_node_answers)
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "No agent reports metrics"
          description: "Either no agent is running, or metrics collection is broken. Run `stead status`."
      - alert: SteadMetricsStale
        expr: time() - max by (file) (node_textfile_mtime_seconds{file=~"(.*/)?stead[^/]*"}) > 600
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.file }} is {{ $value | humanizeDuration }} old"
          description: "These metrics are out of date. Check why `stead metrics -o` is not running."
      - alert: SteadServiceDown
        expr: min by (service, node) (stead_service_healthy) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.service }} fails its health check on {{ $labels.node }}"
          description: "Run `stead services` to see why."
      - alert: SteadPageWrong
        expr: min by (url, node) (stead_page_ok) == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.url }} fails or differs on {{ $labels.node }}"
          description: "Run `stead status` to see how."
      - alert: SteadNodeUnwell
        expr: max by (node, reason) (stead_node_unwell) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is unhealthy: {{ $labels.reason }}"
          description: "Run `stead doctor {{ $labels.node }}` for the fix."
      - alert: SteadFloodOut
        expr: max by (node) (stead_flood_out) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.node }} is sending a SYN flood"
          description: "The node's kernel is throttling the flood. Run `stead syn` to see its targets and the suspected programs."
      - alert: SteadFloodIn
        expr: max by (node) (stead_flood_in) == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.node }} is receiving a SYN flood"
          description: "The node mitigates the flood automatically. Run `stead syn` to see the impact."
      - alert: SteadNodeIsolated
        expr: max(stead_isolated_nodes) > 0
        labels: { severity: critical }
        annotations:
          summary: "Isolated nodes: {{ $value }}"
          description: "Run `stead cases` to see why. Treat these servers as compromised until you have inspected them."
      - alert: SteadNoticesFail
        expr: max by (recipient) (stead_recipient_failing_seconds) > 1800
        labels: { severity: warning }
        annotations:
          summary: "Notifications to {{ $labels.recipient }} are failing"
          description: "Run `stead notify` to see why, and `stead notify --test` to try again."
      - alert: SteadDatabaseProblem
        expr: max by (node, database) (stead_database_problem) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Database {{ $labels.database }} needs attention on {{ $labels.node }}"
          description: "Run `stead status` to see why."
      - alert: SteadFilesProblem
        expr: max by (node, files) (stead_files_problem) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Directory {{ $labels.files }} needs attention on {{ $labels.node }}"
          description: "Run `stead status` to see why."
      - alert: SteadBackupProblem
        expr: max by (node, backup) (stead_backup_problem) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Backup {{ $labels.backup }} needs attention on {{ $labels.node }}"
          description: "Run `stead status` to see why."
      - alert: SteadCertificateProblem
        expr: max by (node, certificate) (stead_certificate_problem) == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Certificate {{ $labels.certificate }} needs attention on {{ $labels.node }}"
          description: "Run `stead status` to see why."
