# Prometheus alerts for Exequatur. `runbook` names the step in the documentation (node/docs).
groups:
  - name: exequatur
    rules:
      - alert: ExequaturDown
        expr: up{job="exequatur"} == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          runbook: operations.md#a-node-does-not-answer

      - alert: ExequaturRegionSilent
        expr: exequatur_region_silent_seconds > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not hear from {{ $labels.other_region }}"
          runbook: operations.md#a-region-is-silent

      - alert: ExequaturNotReady
        expr: exequatur_condition_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot issue tokens: {{ $labels.condition }}"
          runbook: operations.md#a-condition-is-not-met

      - alert: ExequaturDegraded
        expr: exequatur_condition_degraded == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a problem: {{ $labels.condition }}"
          runbook: operations.md#a-condition-is-not-met

      - alert: ExequaturAuditRecordsLost
        expr: exequatur_condition_degraded{condition="audit_loss"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has recorded a loss of audit records"
          runbook: operations.md#audit-records-are-lost

      - alert: ExequaturRequestsFail
        expr: >-
          sum by (instance, outcome) (rate(exequatur_requests_total{outcome=~"audit_unavailable|internal_fault|overloaded|signing_unavailable"}[5m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses requests: {{ $labels.outcome }}"
          runbook: operations.md#requests-fail

      - alert: ExequaturSlow
        expr: >-
          histogram_quantile(0.99, sum by (instance, endpoint, le) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|revoke|token"}[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} answers slowly at {{ $labels.endpoint }}"
          runbook: operations.md#requests-are-slow

      - alert: ExequaturConnectionsRefused
        expr: increase(exequatur_connections_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} closes connections at its limit"
          runbook: operations.md#requests-are-slow

      - alert: ExequaturHandlerPanicked
        expr: increase(exequatur_handler_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a defect"
          runbook: operations.md#a-defect

      - alert: ExequaturInvariantViolated
        expr: exequatur_invariant_violations_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} violated {{ $labels.id }}"
          runbook: operations.md#a-defect

      - alert: ExequaturCertificateExpires
        expr: (exequatur_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: operations.md#a-certificate-expires

      - alert: ExequaturPeerCertificateExpires
        expr: (exequatur_peer_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} for other nodes expires in {{ $value | humanizeDuration }}"
          runbook: operations.md#a-certificate-expires

      - alert: ExequaturAdminCertificateExpires
        expr: (exequatur_admin_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} for operators expires in {{ $value | humanizeDuration }}"
          runbook: operations.md#a-certificate-expires

      - alert: ExequaturCertificateUnreadable
        expr: increase(exequatur_certificate_reload_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load its new certificate"
          runbook: operations.md#a-certificate-expires

      - alert: ExequaturViewStale
        expr: exequatur_view_state{state=~"local|stale"} == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} may lack revocations of other regions"
          runbook: operations.md#revocations-do-not-spread

      - alert: ExequaturRevocationsPending
        expr: exequatur_revocations_pending > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} revocations of {{ $labels.instance }} have not reached the other regions"
          runbook: operations.md#revocations-do-not-spread

      - alert: ExequaturRevocationsRejected
        expr: increase(exequatur_revocations_rejected_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "the federation refused revocations of {{ $labels.instance }}"
          runbook: operations.md#revocations-do-not-spread

      - alert: ExequaturStatusListsFail
        expr: increase(exequatur_status_list_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot publish revoked tokens"
          runbook: operations.md#revocations-do-not-spread

      - alert: ExequaturLedgerNearlyFull
        expr: exequatur_ledger_logouts_used_ratio > 0.7
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the room for logouts is {{ $value | humanizePercentage }} full"
          runbook: operations.md#the-room-for-logouts-is-nearly-full

      - alert: ExequaturAuditStreamLate
        expr: exequatur_audit_stream_lag_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the audit stream {{ $labels.stream }} of {{ $labels.instance }} is behind"
          runbook: operations.md#an-audit-stream-is-late
