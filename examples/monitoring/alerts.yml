groups:
  - name: curule
    rules:
      # The other rules see nothing of such an agent. If this Prometheus has other jobs too, name Curule's: up{job=~"dc1|dc2"}.
      - alert: AgentDown
        expr: up == 0
        for: 1m
        annotations:
          summary: The agent at {{ $labels.instance }} is down, or cannot be scraped.
      # DNS also returns instances with a warning. The second part keeps the alert up while no leader counts them.
      - alert: NoHealthyInstance
        expr: |
          sum by (job, service) (consul_curule_catalog_instances{status!="critical"}) == 0
          or (
            max by (job, service) (ALERTS{alertname="NoHealthyInstance"})
            and on (job) up unless on (job) consul_curule_catalog_services_left_out
          )
        for: 1m
        annotations:
          summary: All instances of {{ $labels.service }} are critical. See catalog history.
      - alert: ClusterUnhealthy
        expr: min by (job) (consul_autopilot_healthy) == 0
        for: 1m
        annotations:
          summary: A server has failed or lags behind.
      - alert: NoLeader
        expr: sum by (job) (consul_server_isLeader) == 0
        for: 1m
        annotations:
          summary: The servers have no leader, so writes fail.
      - alert: StateDiverged
        expr: max by (job) (consul_curule_state_diverged) > 0
        for: 1m
        annotations:
          summary: A server has other data than the rest. See operator autopilot state.
      - alert: FrequentElections
        expr: sum by (job) (increase(consul_raft_state_leader[15m])) > 3
        for: 1m
        annotations:
          summary: Check the disks of the servers and the network between them.
      - alert: CertificateExpires
        expr: consul_agent_tls_cert_expiry < 6 * 3600
        for: 1m
        annotations:
          summary: The certificate of {{ $labels.node }} expires within six hours.
      - alert: CertificateChainExpires
        expr: consul_curule_tls_expiry < 6 * 3600
        for: 1m
        annotations:
          summary: The {{ $labels.role }} in the TLS files of {{ $labels.instance }} expires within six hours.
      - alert: DoctorFinding
        expr: max by (job, code) (consul_curule_doctor_findings) > 0
        for: 5m
        annotations:
          summary: An agent has found {{ $labels.code }}. Run curule doctor for the cause and the remedy.
      - alert: BackupOverdue
        expr: consul_curule_backup_age > 2 * consul_curule_backup_interval and on (job, instance) consul_server_isLeader == 1
        for: 5m
        annotations:
          summary: The last good backup in {{ $labels.target }} is too old. See snapshot status.
      # For the -metrics-file of snapshot agent, which node_exporter's textfile collector reads.
      - alert: SnapshotAgentOverdue
        expr: time() - max by (job, target) (curule_backup_last_success_timestamp_seconds) > 2 * max by (job, target) (curule_backup_interval)
        for: 5m
        annotations:
          summary: The last good backup in {{ $labels.target }} is too old. See the log of snapshot agent.
      - alert: FewFileDescriptors
        expr: process_open_fds / process_max_fds > 0.8 and on (job, instance) consul_version
        for: 5m
        annotations:
          summary: Raise the limit of open files on {{ $labels.instance }}.
