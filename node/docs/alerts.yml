# Prometheus rules and alerts for Exequatur. `runbook` is the path of the alert's page in the book (node/docs).
groups:
  # The share of requests that miss an objective: see reference/metrics.md.
  - name: exequatur-objectives
    rules:
      - record: exequatur:errors:ratio_rate5m
        expr: >-
          sum by (namespace, region) (rate(exequatur_request_failures_total{endpoint=~"introspect|token|unrouted|verify"}[5m]))
          / sum by (namespace, region) (rate(exequatur_requests_total{endpoint=~"introspect|token|unrouted|verify"}[5m]))
      - record: exequatur:slow:ratio_rate5m
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="0.2048"}[5m]))
          / sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="+Inf"}[5m]))
      - record: exequatur:errors:ratio_rate30m
        expr: >-
          sum by (namespace, region) (rate(exequatur_request_failures_total{endpoint=~"introspect|token|unrouted|verify"}[30m]))
          / sum by (namespace, region) (rate(exequatur_requests_total{endpoint=~"introspect|token|unrouted|verify"}[30m]))
      - record: exequatur:slow:ratio_rate30m
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="0.2048"}[30m]))
          / sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="+Inf"}[30m]))
      - record: exequatur:errors:ratio_rate1h
        expr: >-
          sum by (namespace, region) (rate(exequatur_request_failures_total{endpoint=~"introspect|token|unrouted|verify"}[1h]))
          / sum by (namespace, region) (rate(exequatur_requests_total{endpoint=~"introspect|token|unrouted|verify"}[1h]))
      - record: exequatur:slow:ratio_rate1h
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="0.2048"}[1h]))
          / sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="+Inf"}[1h]))
      - record: exequatur:errors:ratio_rate6h
        expr: >-
          sum by (namespace, region) (rate(exequatur_request_failures_total{endpoint=~"introspect|token|unrouted|verify"}[6h]))
          / sum by (namespace, region) (rate(exequatur_requests_total{endpoint=~"introspect|token|unrouted|verify"}[6h]))
      - record: exequatur:slow:ratio_rate6h
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="0.2048"}[6h]))
          / sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="+Inf"}[6h]))
      - record: exequatur:errors:ratio_rate3d
        expr: >-
          sum by (namespace, region) (rate(exequatur_request_failures_total{endpoint=~"introspect|token|unrouted|verify"}[3d]))
          / sum by (namespace, region) (rate(exequatur_requests_total{endpoint=~"introspect|token|unrouted|verify"}[3d]))
      - record: exequatur:slow:ratio_rate3d
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="0.2048"}[3d]))
          / sum by (namespace, region) (rate(exequatur_request_seconds_bucket{endpoint=~"introspect|token|verify", le="+Inf"}[3d]))
      # A signature misses its objective if it is slow, fails, or is refused by a key store under load.
      - record: exequatur:key_access_missed:ratio_rate5m
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="0.1024"}[5m]))
          / (sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="+Inf"}[5m]))
            + sum by (namespace, region) (rate(exequatur_sign_failures_total[5m]))
            + sum by (namespace, region) (rate(exequatur_sign_overloads_total[5m])))
      - record: exequatur:key_access_missed:ratio_rate1h
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="0.1024"}[1h]))
          / (sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="+Inf"}[1h]))
            + sum by (namespace, region) (rate(exequatur_sign_failures_total[1h]))
            + sum by (namespace, region) (rate(exequatur_sign_overloads_total[1h])))
      - record: exequatur:key_access_missed:ratio_rate6h
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="0.1024"}[6h]))
          / (sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="+Inf"}[6h]))
            + sum by (namespace, region) (rate(exequatur_sign_failures_total[6h]))
            + sum by (namespace, region) (rate(exequatur_sign_overloads_total[6h])))
      - record: exequatur:key_access_missed:ratio_rate3d
        expr: >-
          1 - sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="0.1024"}[3d]))
          / (sum by (namespace, region) (rate(exequatur_sign_seconds_bucket{le="+Inf"}[3d]))
            + sum by (namespace, region) (rate(exequatur_sign_failures_total[3d]))
            + sum by (namespace, region) (rate(exequatur_sign_overloads_total[3d])))

  - name: exequatur
    rules:
      # A drill excuses what it causes, and only until its region must be back: see reference/drills.md.
      - record: exequatur:drill:in_time
        expr: exequatur_drill_seconds_left{drill!="leader_loss"} > -90 or exequatur_drill_seconds_left > 0
      # The node's own region is silent, so the node hears no other region and no leader.
      - record: exequatur:drill:silent_here
        expr: exequatur:drill:in_time{drill="silent_region_loss", other_region=""}
      # The drills of other regions, with the label that the metrics of failovers give to a region.
      - record: exequatur:drill:of_home
        expr: label_replace(exequatur:drill:in_time{other_region!=""}, "home", "$1", "other_region", "(.+)")
      # The same, and also as a region's own nodes report them. That needs the label `region` of each target.
      - record: exequatur:drill:of_region
        expr: >-
          exequatur:drill:of_home
          or label_replace(exequatur:drill:in_time{other_region=""}, "home", "$1", "region", "(.+)")
      # A stand-in should serve and could, and no node has seen a request arrive there.
      - record: exequatur:stand_in:without_requests
        expr: >-
          max by (namespace, home, stand_in) (exequatur_stand_in_gets_requests) == 0
          and on (namespace, home, stand_in) exequatur_region_out_of_service
          and on (namespace, home, stand_in) exequatur_stand_in_ready == 1
      # The windows of failovers. A stand-in's own report does not count, because it could hide its lie with it.
      - record: exequatur:failover:window_open
        expr: >-
          group by (namespace, home, stand_in) (exequatur_failover_window_open
            unless on (instance, stand_in)
            label_replace(group by (instance, region) (exequatur_failover_window_open), "stand_in", "$1", "region", "(.*)"))
      # HAProxy's own count of the requests to a stand-in has changed, and no node reports a window. Nodes that
      # cannot be reached report none, so they hide nothing. The offset gives the nodes two minutes to report, and
      # the last earlier value bridges a time in which the balancer could not be reached either.
      - record: exequatur:balancer:switch_without_window
        expr: >-
          group by (namespace, home, stand_in) (label_replace(label_replace(
            (haproxy_backend_http_requests_total{job="exequatur-balancer", proxy=~"stand_in_.+"} offset 2m > 0)
            != last_over_time(haproxy_backend_http_requests_total{job="exequatur-balancer", proxy=~"stand_in_.+"}[1d] offset 5m),
            "home", "$1", "region", "(.+)"), "stand_in", "$1", "proxy", "stand_in_(.+)"))
          unless max_over_time(exequatur:failover:window_open[5m])
      # The nodes have moved a lost region's users to its stand-in, so the repair of that region can wait
      # for the morning. This needs the label `region` of each target: see operate/monitoring.md. A region in a
      # drill is about to serve again, so its faults cannot wait.
      - record: exequatur:region:served_elsewhere
        expr: >-
          group by (namespace, region) (label_replace(
            exequatur_region_out_of_service{automatic="true"} and on (instance, home, stand_in) exequatur_stand_in_ready == 1
            unless on (instance, home) exequatur:drill:of_home,
            "region", "$1", "home", "(.+)"))

      # The tokens that a region issues, and the requests that it lets its gateways pass.
      - record: exequatur:successes:rate2m
        expr: sum by (namespace, region, endpoint) (rate(exequatur_requests_total{endpoint=~"token|verify", outcome="ok"}[2m]))

      # The node judges: see reference/metrics.md. The range bridges a change of the leading cause. A node that
      # has restarted may no longer recognise the users, so the alert stays until one of them is served.
      - alert: ExequaturUsersRefused
        expr: >-
          (group by (namespace, region, home, error_id) (max_over_time(exequatur_lockout_users[1m]))
          or (group by (namespace, region, home, error_id) (ALERTS{alertname="ExequaturUsersRefused", alertstate="firing"})
            and on (namespace, region, home)
            sum by (namespace, region, home) (last_over_time(exequatur_recent_users{outcome="served"}[10m])) == 0))
          unless on (namespace, region) exequatur:region:served_elsewhere
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Many users of {{ $labels.home }} are refused: {{ $labels.error_id }}"
          description: "For the remedy, run: exequatur help {{ $labels.error_id }}"
          runbook: runbooks/users-refused.md

      # This shows the lockouts in which no node can tell users from strangers. It reads no refusal, so strangers
      # can neither cause nor hide it. It stays until a request succeeds, so it never gets used to the silence.
      # Evacuations and drills end the traffic of a region on purpose, and a return ends that of its stand-in.
      - alert: ExequaturSuccessesStopped
        expr: >-
          group by (namespace, region, endpoint) (
            exequatur:successes:rate2m == 0 and min_over_time(exequatur:successes:rate2m[30m] offset 3m) >= 0.2
            or ALERTS{alertname="ExequaturSuccessesStopped"}
              and on (namespace, region, endpoint) last_over_time(exequatur:successes:rate2m[1h]))
          unless exequatur:successes:rate2m > 0
          unless on (namespace, region) label_replace(
            exequatur_region_out_of_service or exequatur:drill:of_region, "region", "$1", "home", "(.+)")
          unless on (namespace, region) label_replace(
            max_over_time(exequatur_failover_window_open[5m]), "region", "$1", "stand_in", "(.+)")
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} had steady traffic at /{{ $labels.endpoint }}, and now no request succeeds"
          runbook: runbooks/successes-stopped.md

      - alert: ExequaturEvacuationNeeded
        expr: >-
          max by (namespace, home, stand_in) (exequatur_evacuation_needed) == 1
          unless on (namespace, home) exequatur:drill:of_home{drill=~"leader_loss|silent_region_loss"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.home }} issues no tokens, and {{ $labels.stand_in }} would serve some or all of its users"
          description: >-
            One operator of {{ $labels.stand_in }}, or of another region in service, runs:
            exequatur region evacuate {{ $labels.home }}
          runbook: runbooks/evacuation-needed.md

      # Only a silent drill causes an automatic evacuation.
      - alert: ExequaturRegionOutOfService
        expr: >-
          max by (namespace, home, stand_in, automatic) (exequatur_region_out_of_service)
          unless on (namespace, home) exequatur:drill:of_region{drill="silent_region_loss"}
          unless (max by (namespace, home, stand_in, automatic) (exequatur_region_out_of_service{automatic="false"})
            and on (namespace, home) exequatur:drill:of_region{drill="region_loss"})
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.home }} is out of service, and its stand-in is {{ or $labels.stand_in \"none\" }}"
          description: "Repair it, and run in another region: exequatur region return {{ $labels.home }}"
          runbook: runbooks/region-out-of-service.md

      # A balancer that runs checks its stand-ins at all times. Without one, no client gets an answer.
      - alert: ExequaturStandInNotReached
        expr: >-
          exequatur:stand_in:without_requests
          and on (namespace, home, stand_in) max by (namespace, home, stand_in) (exequatur_stand_in_gets_checks) == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.stand_in }} stands in for {{ $labels.home }}, but gets neither requests nor checks of a balancer"
          runbook: runbooks/stand-in-not-reached.md

      # The balancer may not forward, or the region may have no clients at this hour.
      - alert: ExequaturStandInNotReached
        expr: >-
          exequatur:stand_in:without_requests
          and on (namespace, home, stand_in) exequatur_stand_in_gets_checks == 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.stand_in }} stands in for {{ $labels.home }}, but gets no requests"
          runbook: runbooks/stand-in-not-reached.md

      # The switch may have lasted for a second, and its effect on services stays. So the alert stays for an hour.
      - alert: ExequaturSwitchWithoutEvacuation
        expr: max_over_time(exequatur:balancer:switch_without_window[1h])
        labels: { severity: critical }
        annotations:
          summary: "the balancer of {{ $labels.home }} has sent requests to {{ $labels.stand_in }}, and no evacuation is known"
          description: >-
            Services may have taken keys from that stand-in. Run in {{ $labels.home }}: exequatur keys advice
          runbook: runbooks/switch-without-evacuation.md

      # A node that is cut off finds every stand-in unready, so the best report counts.
      - alert: ExequaturStandInFails
        expr: >-
          max by (namespace, home, stand_in) (exequatur_stand_in_ready) == 0
          and on (namespace, home, stand_in) exequatur_region_out_of_service
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.home }} is out of service, and {{ $labels.stand_in }} does not serve all of its users"
          runbook: runbooks/stand-in-fails.md

      # A drill takes a region away, which may be a stand-in, a voter or the second region of an evacuation.
      - alert: ExequaturStandInNotReady
        expr: >-
          max by (namespace, home, stand_in) (exequatur_stand_in_ready) == 0
          unless on (namespace, home) exequatur_region_out_of_service
          unless on (namespace) exequatur:drill:in_time
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.stand_in }} would not serve the users of {{ $labels.home }} if that region were lost"
          runbook: runbooks/stand-in-not-ready.md

      - alert: ExequaturStandInServesOlderCopy
        expr: max by (namespace, home, stand_in) (exequatur_stand_in_older_copy) == 1
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.stand_in }} serves what {{ $labels.home }} has withdrawn"
          runbook: runbooks/stand-in-serves-older-copy.md

      # A rule that has been expired for a month is taken to be so on purpose.
      - alert: ExequaturBorderExpires
        expr: abs(min by (namespace, rule, home, to) (exequatur_border_not_after_seconds) - time()) < 30 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the border {{ $labels.rule }} from {{ $labels.home }} to {{ $labels.to }} expires within 30 days, or has expired"
          runbook: runbooks/border-expires.md

      - alert: ExequaturDrillOverdue
        expr: exequatur_drill_seconds_left <= -90
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees no return from the drill {{ $labels.drill }}"
          runbook: runbooks/drill-overdue.md

      - alert: ExequaturDown
        expr: up{job="exequatur"} == 0 unless on (namespace, region) exequatur:region:served_elsewhere
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          # A node that is down has no series, so its name comes from the last day.
          description: >-
            {{ range $labels.instance | printf "last_over_time(exequatur_machine_info{instance=%q}[1d])" | query -}}
            It was {{ .Labels.machine }}, node {{ .Labels.node_id }}.{{ end }}
          runbook: runbooks/down.md

      - alert: ExequaturRegionSilent
        expr: >-
          exequatur_region_silent_seconds > 0
          unless on (instance, other_region) exequatur:drill:in_time{drill=~"leader_loss|silent_region_loss"}
          unless on (instance) exequatur:drill:silent_here
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not hear from {{ $labels.other_region }}"
          runbook: runbooks/region-silent.md

      - alert: ExequaturNotReady
        expr: >-
          exequatur_health_check_ready == 0
          unless on (namespace, region) exequatur:region:served_elsewhere
          unless (exequatur_health_check_ready{check="revocation_view"} and on (instance) exequatur:drill:silent_here)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot issue tokens: {{ $labels.check }}"
          runbook: runbooks/not-ready.md

      - alert: ExequaturDegraded
        expr: >-
          exequatur_health_check_degraded{check!~"audit_check|audit_checkpoints|audit_loss|backup|forged_tokens"} == 1
          unless (exequatur_health_check_degraded{check="stand_ins"} and on (instance) exequatur:drill:in_time{drill!="leader_loss"})
          unless (exequatur_health_check_degraded{check="issuance"} and on (instance) exequatur:drill:in_time{drill!="leader_loss", other_region=""})
          unless (exequatur_health_check_degraded{check=~"consensus|regions"} and on (instance) exequatur:drill:in_time{drill="silent_region_loss"})
          unless (exequatur_health_check_degraded{check="revocation_view"} and on (instance) exequatur:drill:silent_here)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a problem: {{ $labels.check }}"
          runbook: runbooks/degraded.md

      # Every machine of the region reports the loss, until an operator acknowledges it.
      - alert: ExequaturAuditRecordsLost
        expr: max by (namespace, region) (exequatur_health_check_degraded{check="audit_loss"}) == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} has recorded a loss of audit records"
          description: "When you know the cause, run `exequatur audit acknowledge-lost-records`."
          runbook: runbooks/audit-records-lost.md

      # The series ends when the key is revoked, and with a restart. The range keeps it for a collector that was late.
      - alert: ExequaturTokenForged
        expr: max_over_time(exequatur_forged_tokens[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "The key {{ $labels.kid }} of {{ $labels.key_region }} has signed a token that no node has issued"
          description: >-
            Services that verify offline accept such tokens. Find out who can use that key store, and run in
            {{ $labels.key_region }}: exequatur keys revoke -- {{ $labels.kid }}
          runbook: runbooks/token-forged.md

      - alert: ExequaturAuditLogChanged
        expr: exequatur_audit_check_changed_logs > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has found a changed audit log"
          description: "`exequatur status` on that machine names the log and the change."
          runbook: runbooks/audit-log-changed.md

      # The age reaches the time of two passes. A pass reads several thousand records a second, so the
      # limit grows with the logs. A long pass that stands still for a day does not wait for that limit.
      - alert: ExequaturAuditCheckOverdue
        expr: >-
          exequatur_audit_check_age_seconds > 86400 + exequatur_audit_check_records / 2000
          or (exequatur_audit_check_age_seconds > 86400 and increase(exequatur_audit_check_steps_total[1d]) == 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has not read its audit logs again in time"
          runbook: runbooks/audit-check-overdue.md

      - alert: ExequaturRequestsFail
        expr: >-
          sum by (namespace, region, instance, outcome) (rate(exequatur_requests_total{outcome=~"audit_unavailable|internal_fault|overloaded|signing_unavailable"}[5m])) > 0
          unless on (namespace, region) exequatur:region:served_elsewhere
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses requests: {{ $labels.outcome }}"
          runbook: runbooks/requests-fail.md

      - alert: ExequaturErrorBudgetBurn
        expr: >-
          ((exequatur:errors:ratio_rate1h > 14.4 * 0.001 and exequatur:errors:ratio_rate5m > 14.4 * 0.001)
          or (exequatur:errors:ratio_rate6h > 6 * 0.001 and exequatur:errors:ratio_rate30m > 6 * 0.001))
          unless on (namespace, region) exequatur:region:served_elsewhere
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} uses up a month's budget of failed requests within five days"
          runbook: runbooks/error-budget-burn.md

      - alert: ExequaturErrorBudgetBurn
        expr: >-
          exequatur:errors:ratio_rate3d > 0.001 and exequatur:errors:ratio_rate6h > 0.001
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.region }} uses up a month's budget of failed requests within 30 days"
          runbook: runbooks/error-budget-burn.md

      - alert: ExequaturLatencyBudgetBurn
        expr: >-
          (exequatur:slow:ratio_rate1h > 14.4 * 0.01 and exequatur:slow:ratio_rate5m > 14.4 * 0.01)
          or (exequatur:slow:ratio_rate6h > 6 * 0.01 and exequatur:slow:ratio_rate30m > 6 * 0.01)
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.region }} uses up a month's budget of slow requests within five days"
          runbook: runbooks/latency-budget-burn.md

      - alert: ExequaturLatencyBudgetBurn
        expr: >-
          exequatur:slow:ratio_rate3d > 0.01 and exequatur:slow:ratio_rate6h > 0.01
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.region }} uses up a month's budget of slow requests within 30 days"
          runbook: runbooks/latency-budget-burn.md

      # This alert names a cause. If clients suffer from it, the alerts of their requests page.
      - alert: ExequaturKeyAccessBudgetBurn
        expr: >-
          (exequatur:key_access_missed:ratio_rate1h > 14.4 * 0.01 and exequatur:key_access_missed:ratio_rate5m > 14.4 * 0.01)
          or (exequatur:key_access_missed:ratio_rate3d > 0.01 and exequatur:key_access_missed:ratio_rate6h > 0.01)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the key store of {{ $labels.region }} is slow, or refuses signatures, more often than its objective allows"
          runbook: runbooks/key-access-budget-burn.md

      - alert: ExequaturConnectionsRefused
        expr: increase(exequatur_connections_refused_total[5m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} closes connections at its limit"
          runbook: runbooks/connections-refused.md

      # A single burst of tokens evicts some entries too, and leaves the range before the alert fires.
      - alert: ExequaturCacheTooSmall
        expr: increase(exequatur_token_cache_evictions_total[5m]) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps evicting valid tokens from its cache"
          description: "Raise `limits.cache_mib` and the memory limit, and restart the node. Or add machines."
          runbook: runbooks/cache-too-small.md

      - alert: ExequaturHandlerPanicked
        expr: increase(exequatur_handler_panics_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a defect"
          runbook: runbooks/handler-panicked.md

      - alert: ExequaturInvariantViolated
        expr: exequatur_invariant_violations_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} violated {{ $labels.id }}"
          runbook: runbooks/invariant-violated.md

      - alert: ExequaturCertificateExpires
        expr: (exequatur_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          runbook: runbooks/certificate-expires.md

      - alert: ExequaturPeerCertificateExpires
        expr: (exequatur_peer_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} for other nodes expires in {{ $value | humanizeDuration }}"
          runbook: runbooks/peer-certificate-expires.md

      - alert: ExequaturAdminCertificateExpires
        expr: (exequatur_admin_certificate_not_after_seconds > 0) - time() < 14 * 86400
        labels: { severity: warning }
        annotations:
          summary: "the certificate of {{ $labels.instance }} for operators expires in {{ $value | humanizeDuration }}"
          runbook: runbooks/admin-certificate-expires.md

      - alert: ExequaturCertificateUnreadable
        expr: increase(exequatur_certificate_reload_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot load its new certificate"
          runbook: runbooks/certificate-unreadable.md

      - alert: ExequaturViewStale
        expr: >-
          exequatur_view_state{state=~"local|stale"} == 1
          unless on (instance) exequatur:drill:silent_here
          unless on (namespace, region) exequatur:region:served_elsewhere
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} may lack revocations of other regions"
          runbook: runbooks/view-stale.md

      - alert: ExequaturRevocationsPending
        expr: exequatur_revocations_pending > 0
        for: 10m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} revocations of {{ $labels.instance }} have not reached the other regions"
          runbook: runbooks/revocations-pending.md

      - alert: ExequaturRevocationsRejected
        expr: increase(exequatur_revocations_rejected_total[1h]) > 0
        labels: { severity: critical }
        annotations:
          summary: "the federation refused revocations of {{ $labels.instance }}"
          runbook: runbooks/revocations-rejected.md

      - alert: ExequaturStatusListsFail
        expr: increase(exequatur_status_list_failures_total[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot publish revoked tokens"
          runbook: runbooks/status-lists-fail.md

      - alert: ExequaturLedgerNearlyFull
        expr: exequatur_ledger_logouts_used_ratio > 0.7
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the room for logouts is {{ $value | humanizePercentage }} full"
          runbook: runbooks/ledger-nearly-full.md

      - alert: ExequaturCheckpointsLate
        expr: exequatur_audit_checkpoint_wait_seconds > 60 unless on (instance) exequatur:drill:silent_here
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "audit records of {{ $labels.instance }} have no checkpoint, so they are neither archived nor deleted"
          runbook: runbooks/checkpoints-late.md

      # Archives and deletions go on. The cause is in other regions, and has an alert of its own.
      - alert: ExequaturCheckpointsLackCosignatures
        expr: exequatur_audit_checkpoint_lacking_cosignatures > 0 unless on (instance) exequatur:drill:in_time
        for: 15m
        labels: { severity: info }
        annotations:
          summary: "the checkpoints of {{ $labels.instance }} have fewer cosignatures than verifiers demand by default"
          runbook: runbooks/checkpoints-lack-cosignatures.md

      - alert: ExequaturAuditStreamLate
        expr: exequatur_audit_stream_lag_seconds > 300
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the audit stream {{ $labels.stream }} of {{ $labels.instance }} is behind"
          runbook: runbooks/audit-stream-late.md

      # Every region sees every erasure of the ledger. What is held back lawfully raises no alert.
      - alert: ExequaturErasureWaits
        expr: group by (namespace, region) (exequatur_erasures_open > 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.region }} knows of an erasure that some region has not carried out"
          runbook: runbooks/erasure-waits.md

      # Every node of a region reports the same backup. The age is -1 in a region that has never made one.
      - alert: ExequaturBackupOutdated
        expr: >-
          group by (namespace, region) (exequatur_backup_age_seconds > 2 * 86400 or exequatur_backup_lacking_secrets > 0)
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "the last backup of {{ $labels.region }} is more than two days old, or lacks a secret"
          runbook: runbooks/backup-outdated.md
