# Makes each alert of node/docs/alerts.yml fire, and none of them for a healthy node:
#   promtool test rules sim/system/alerts/alerts_test.yml
rule_files: [../../../node/docs/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a node on which everything fails
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu1"}', values: "0x30" }
      - { series: 'exequatur_region_silent_seconds{instance="eu1", other_region="us-east"}', values: "0+60x30" }
      - { series: 'exequatur_drill_seconds_left{instance="eu1", drill="region_loss"}', values: "60-60x30" }
      - { series: 'exequatur_health_check_ready{instance="eu1", check="key_store"}', values: "0x30" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="audit_loss"}', values: "1x30" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="database_rows"}', values: "1x30" }
      - { series: 'exequatur_forged_tokens{instance="eu1", key_region="eu-central", kid="k1"}', values: "_x29 1 1" }
      - { series: 'exequatur_audit_check_changed_logs{instance="eu1"}', values: "1x30" }
      - { series: 'exequatur_audit_check_age_seconds{instance="eu1"}', values: "90000+60x30" }
      - { series: 'exequatur_audit_check_records{instance="eu1"}', values: "1000x30" }
      - { series: 'exequatur_requests_total{instance="eu1", endpoint="token", outcome="signing_unavailable"}', values: "0+7x30" }
      - { series: 'exequatur_requests_total{instance="eu1", endpoint="verify", outcome="ok"}', values: "0+60x10 600x19" }
      - { series: 'exequatur_lockout_users{instance="eu1", home="eu-central", error_id="home_region_unknown"}', values: "40x30" }
      - { series: 'exequatur_request_seconds_bucket{instance="eu1", endpoint="token", le="0.2048"}', values: "0x30" }
      - { series: 'exequatur_request_failures_total{instance="eu1", endpoint="token"}', values: "0+7x30" }
      - { series: 'exequatur_request_seconds_bucket{instance="eu1", endpoint="token", le="+Inf"}', values: "0+7x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="eu1", le="0.1024"}', values: "0x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="eu1", le="+Inf"}', values: "0x30" }
      - { series: 'exequatur_sign_failures_total{instance="eu1"}', values: "0+7x30" }
      - { series: 'exequatur_sign_overloads_total{instance="eu1"}', values: "0x30" }
      - { series: 'exequatur_connections_refused_total{instance="eu1", listener="public"}', values: "0+1x30" }
      - { series: 'exequatur_token_cache_evictions_total{instance="eu1"}', values: "0+500x30" }
      - { series: 'exequatur_handler_panics_total{instance="eu1"}', values: "0 1x29" }
      # This series begins with the first violation.
      - { series: 'exequatur_invariant_violations_total{instance="eu1", id="I-R1"}', values: "_x9 1x20" }
      - { series: 'exequatur_certificate_not_after_seconds{instance="eu1"}', values: "86400x30" }
      - { series: 'exequatur_peer_certificate_not_after_seconds{instance="eu1"}', values: "86400x30" }
      - { series: 'exequatur_admin_certificate_not_after_seconds{instance="eu1"}', values: "86400x30" }
      - { series: 'exequatur_certificate_reload_failures_total{instance="eu1"}', values: "0+1x30" }
      - { series: 'exequatur_backup_age_seconds{instance="eu1"}', values: "259200x30" }
      - { series: 'exequatur_erasures_open{instance="eu1"}', values: "1x30" }
      - { series: 'exequatur_view_state{instance="eu1", state="local"}', values: "1x30" }
      - { series: 'exequatur_revocations_pending{instance="eu1"}', values: "3x30" }
      - { series: 'exequatur_revocations_rejected_total{instance="eu1"}', values: "0 1x29" }
      - { series: 'exequatur_status_list_failures_total{instance="eu1"}', values: "0+1x30" }
      - { series: 'exequatur_ledger_logouts_used_ratio{instance="eu1"}', values: "0.8x30" }
      - { series: 'exequatur_audit_checkpoint_wait_seconds{instance="eu1"}', values: "0+60x30" }
      - { series: 'exequatur_audit_checkpoint_lacking_cosignatures{instance="eu1"}', values: "1x30" }
      - { series: 'exequatur_audit_stream_lag_seconds{instance="eu1", stream="soc"}', values: "0+60x30" }
      - { series: 'exequatur_evacuation_needed{instance="eu1", home="ap-southeast", stand_in="eu-central"}', values: "1x30" }
      - { series: 'exequatur_stand_in_ready{instance="eu1", home="eu-central", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_stand_in_ready{instance="eu1", home="us-west", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_region_out_of_service{instance="eu1", home="us-west", stand_in="us-east", automatic="true"}', values: "1x30" }
      - { series: 'exequatur_region_out_of_service{instance="eu1", home="eu-north", stand_in="eu-west", automatic="false"}', values: "1x30" }
      - { series: 'exequatur_stand_in_ready{instance="eu1", home="eu-north", stand_in="eu-west"}', values: "1x30" }
      - { series: 'exequatur_stand_in_gets_requests{instance="eu1", home="eu-north", stand_in="eu-west"}', values: "0x30" }
      - { series: 'exequatur_stand_in_gets_checks{instance="eu1", home="eu-north", stand_in="eu-west"}', values: "0x30" }
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "0+1x30" }
      - { series: 'exequatur_stand_in_older_copy{instance="eu1", home="us-west", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_border_not_after_seconds{instance="eu1", rule="support", home="eu-central", to="us-east"}', values: "86400x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturUsersRefused"}', value: 1 }
          - { labels: '{alertname="ExequaturSuccessesStopped"}', value: 1 }
          - { labels: '{alertname="ExequaturDrillOverdue"}', value: 1 }
          - { labels: '{alertname="ExequaturEvacuationNeeded"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionOutOfService"}', value: 2 }
          - { labels: '{alertname="ExequaturStandInNotReached"}', value: 1 }
          - { labels: '{alertname="ExequaturSwitchWithoutEvacuation"}', value: 1 }
          - { labels: '{alertname="ExequaturStandInFails"}', value: 1 }
          - { labels: '{alertname="ExequaturStandInNotReady"}', value: 1 }
          - { labels: '{alertname="ExequaturStandInServesOlderCopy"}', value: 1 }
          - { labels: '{alertname="ExequaturBorderExpires"}', value: 1 }
          - { labels: '{alertname="ExequaturDown"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionSilent"}', value: 1 }
          - { labels: '{alertname="ExequaturNotReady"}', value: 1 }
          - { labels: '{alertname="ExequaturDegraded"}', value: 1 }
          - { labels: '{alertname="ExequaturAuditRecordsLost"}', value: 1 }
          - { labels: '{alertname="ExequaturTokenForged"}', value: 1 }
          - { labels: '{alertname="ExequaturAuditLogChanged"}', value: 1 }
          - { labels: '{alertname="ExequaturAuditCheckOverdue"}', value: 1 }
          - { labels: '{alertname="ExequaturRequestsFail"}', value: 1 }
          - { labels: '{alertname="ExequaturErrorBudgetBurn"}', value: 1 }
          - { labels: '{alertname="ExequaturLatencyBudgetBurn"}', value: 1 }
          - { labels: '{alertname="ExequaturKeyAccessBudgetBurn"}', value: 1 }
          - { labels: '{alertname="ExequaturConnectionsRefused"}', value: 1 }
          - { labels: '{alertname="ExequaturCacheTooSmall"}', value: 1 }
          - { labels: '{alertname="ExequaturHandlerPanicked"}', value: 1 }
          - { labels: '{alertname="ExequaturInvariantViolated"}', value: 1 }
          - { labels: '{alertname="ExequaturCertificateExpires"}', value: 1 }
          - { labels: '{alertname="ExequaturPeerCertificateExpires"}', value: 1 }
          - { labels: '{alertname="ExequaturAdminCertificateExpires"}', value: 1 }
          - { labels: '{alertname="ExequaturCertificateUnreadable"}', value: 1 }
          - { labels: '{alertname="ExequaturBackupOutdated"}', value: 1 }
          - { labels: '{alertname="ExequaturErasureWaits"}', value: 1 }
          - { labels: '{alertname="ExequaturViewStale"}', value: 1 }
          - { labels: '{alertname="ExequaturRevocationsPending"}', value: 1 }
          - { labels: '{alertname="ExequaturRevocationsRejected"}', value: 1 }
          - { labels: '{alertname="ExequaturStatusListsFail"}', value: 1 }
          - { labels: '{alertname="ExequaturLedgerNearlyFull"}', value: 1 }
          - { labels: '{alertname="ExequaturCheckpointsLate"}', value: 1 }
          - { labels: '{alertname="ExequaturCheckpointsLackCosignatures"}', value: 1 }
          - { labels: '{alertname="ExequaturAuditStreamLate"}', value: 1 }

  - name: slow, failed and throttled signatures each miss the objective for key access, and one in 200 does not
    interval: 1m
    input_series:
      - { series: 'exequatur_sign_seconds_bucket{instance="slow", region="slow", le="0.1024"}', values: "0+980x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="slow", region="slow", le="+Inf"}', values: "0+1000x30" }
      - { series: 'exequatur_sign_failures_total{instance="slow", region="slow"}', values: "0+0x30" }
      - { series: 'exequatur_sign_overloads_total{instance="slow", region="slow"}', values: "0+0x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="failing", region="failing", le="0.1024"}', values: "0+980x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="failing", region="failing", le="+Inf"}', values: "0+980x30" }
      - { series: 'exequatur_sign_failures_total{instance="failing", region="failing"}', values: "0+20x30" }
      - { series: 'exequatur_sign_overloads_total{instance="failing", region="failing"}', values: "0+0x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="throttled", region="throttled", le="0.1024"}', values: "0+980x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="throttled", region="throttled", le="+Inf"}', values: "0+980x30" }
      - { series: 'exequatur_sign_failures_total{instance="throttled", region="throttled"}', values: "0+0x30" }
      - { series: 'exequatur_sign_overloads_total{instance="throttled", region="throttled"}', values: "0+20x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="healthy", region="healthy", le="0.1024"}', values: "0+995x30" }
      - { series: 'exequatur_sign_seconds_bucket{instance="healthy", region="healthy", le="+Inf"}', values: "0+998x30" }
      - { series: 'exequatur_sign_failures_total{instance="healthy", region="healthy"}', values: "0+1x30" }
      - { series: 'exequatur_sign_overloads_total{instance="healthy", region="healthy"}', values: "0+1x30" }
    promql_expr_test:
      - expr: count by (alertname, region) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturKeyAccessBudgetBurn", region="slow"}', value: 1 }
          - { labels: '{alertname="ExequaturKeyAccessBudgetBurn", region="failing"}', value: 1 }
          - { labels: '{alertname="ExequaturKeyAccessBudgetBurn", region="throttled"}', value: 1 }

  - name: a lockout is one alert of its region, and outlasts a restart after which no node recognises the users
    interval: 1m
    input_series:
      - { series: 'exequatur_lockout_users{instance="eu1", region="eu", home="eu", error_id="subject_token_untrusted"}', values: "_x10 40x9 stale" }
      - { series: 'exequatur_lockout_users{instance="eu2", region="eu", home="eu", error_id="subject_token_untrusted"}', values: "_x10 30x9 stale" }
      - { series: 'exequatur_recent_users{instance="eu1", region="eu", home="eu", outcome="served"}', values: "40x9 0x9 stale _x3 0x155 1x9" }
      - { series: 'exequatur_recent_users{instance="eu2", region="eu", home="eu", outcome="served"}', values: "30x9 0x9 stale _x3 0x165" }
      # A lockout that ends at once.
      - { series: 'exequatur_lockout_users{instance="us1", region="us", home="us", error_id="overloaded"}', values: "_x10 9 stale" }
    promql_expr_test:
      - expr: &firing group by (alertname, region, error_id, endpoint) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples: &refused
          - { labels: '{alertname="ExequaturUsersRefused", region="eu", error_id="subject_token_untrusted"}', value: 1 }
      - { expr: *firing, eval_time: 23m, exp_samples: *refused }
      - { expr: *firing, eval_time: 179m, exp_samples: *refused }
      - { expr: *firing, eval_time: 181m, exp_samples: [] }

  - name: successes that stop page within five minutes and until they resume, and strangers and the night do not
    interval: 1m
    input_series:
      # The gateway is locked out after 40 minutes, and the node restarts after an hour.
      - { series: 'exequatur_requests_total{instance="eu1", region="eu", endpoint="verify", outcome="ok"}', values: "0+60x40 2400x18 stale _x2 0x116 1+60x9" }
      - { series: 'exequatur_requests_total{instance="eu1", region="eu", endpoint="token", outcome="ok"}', values: "0+60x190" }
      # The traffic fades, and only strangers go on.
      - { series: 'exequatur_requests_total{instance="us1", region="us", endpoint="verify", outcome="ok"}', values: "0+60x30 1805+5x9 1850x150" }
      - { series: 'exequatur_requests_total{instance="us1", region="us", endpoint="verify", outcome="subject_token_untrusted"}', values: "0+9000x190" }
      # One machine leaves the balancer.
      - { series: 'exequatur_requests_total{instance="ap1", region="ap", endpoint="token", outcome="ok"}', values: "0+60x40 2400x150" }
      - { series: 'exequatur_requests_total{instance="ap2", region="ap", endpoint="token", outcome="ok"}', values: "0+60x190" }
      # A region without users of its own has stood in.
      - { series: 'exequatur_requests_total{instance="ca1", region="ca", endpoint="token", outcome="ok"}', values: "0+60x40 2400x150" }
      - { series: 'exequatur_failover_window_open{instance="ap1", region="ap", home="us", stand_in="ca"}', values: "1x43 stale" }
    promql_expr_test:
      - { expr: *firing, eval_time: 40m, exp_samples: [] }
      - expr: *firing
        eval_time: 44m
        exp_samples: &stopped
          - { labels: '{alertname="ExequaturSuccessesStopped", region="eu", endpoint="verify"}', value: 1 }
      - { expr: *firing, eval_time: 70m, exp_samples: *stopped }
      - { expr: *firing, eval_time: 175m, exp_samples: *stopped }
      - { expr: *firing, eval_time: 185m, exp_samples: [] }

  - name: a node that is down is still known by its name
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu2"}', values: "1x5 0x24" }
      - { series: 'exequatur_machine_info{instance="eu2", machine="eu-2", node_id="178fa89a13ccd1a7"}', values: "1x5 stale" }
    alert_rule_test:
      - alertname: ExequaturDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: { job: exequatur, instance: eu2, severity: critical }
            exp_annotations:
              summary: eu2 does not answer
              description: "It was eu-2, node 178fa89a13ccd1a7."
              runbook: runbooks/down.md

  - name: lost audit records are one alert of the region, which ends when they are acknowledged
    interval: 1m
    input_series:
      - { series: 'exequatur_health_check_degraded{instance="eu1", region="eu-central", check="audit_loss"}', values: "1x20 0x4 1x4" }
      - { series: 'exequatur_health_check_degraded{instance="eu2", region="eu-central", check="audit_loss"}', values: "1x20 0x4 1x4" }
    promql_expr_test:
      - expr: count by (alertname, region) (ALERTS)
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ExequaturAuditRecordsLost", region="eu-central"}', value: 1 }
      - expr: count by (alertname, region) (ALERTS)
        eval_time: 23m
        exp_samples: []
      - expr: count by (alertname, region) (ALERTS)
        eval_time: 28m
        exp_samples:
          - { labels: '{alertname="ExequaturAuditRecordsLost", region="eu-central"}', value: 1 }

  - name: a pass over the log of a year may take weeks, but must not stand still
    interval: 1m
    input_series:
      - { series: 'exequatur_audit_check_age_seconds{instance="eu1"}', values: "5000000+60x30" }
      - { series: 'exequatur_audit_check_records{instance="eu1"}', values: "31000000000x30" }
      - { series: 'exequatur_audit_check_steps_total{instance="eu1"}', values: "0+400x30" }
      - { series: 'exequatur_audit_check_age_seconds{instance="eu2"}', values: "5000000+60x30" }
      - { series: 'exequatur_audit_check_records{instance="eu2"}', values: "31000000000x30" }
      - { series: 'exequatur_audit_check_steps_total{instance="eu2"}', values: "7x30" }
    promql_expr_test:
      - expr: count by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturAuditCheckOverdue", instance="eu2"}', value: 1 }

  - name: an outdated backup raises one alert for its region, and a missing one none
    interval: 1m
    input_series:
      - { series: 'exequatur_backup_lacking_secrets{instance="eu1", region="eu-central"}', values: "1x30" }
      - { series: 'exequatur_backup_lacking_secrets{instance="eu2", region="eu-central"}', values: "1x30" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", region="eu-central", check="backup"}', values: "1x30" }
      - { series: 'exequatur_backup_age_seconds{instance="us1", region="us-east"}', values: "-1x30" }
      - { series: 'exequatur_backup_age_seconds{instance="ap1", region="ap-southeast"}', values: "90000x30" }
    promql_expr_test:
      - expr: count by (alertname, region) (ALERTS)
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturBackupOutdated", region="eu-central"}', value: 1 }

  - name: checkpoints that go on without witnesses raise only the notice
    interval: 1m
    input_series:
      - { series: 'exequatur_audit_checkpoint_wait_seconds{instance="eu1"}', values: "50x25 65 10 65 20 65" }
      - { series: 'exequatur_audit_checkpoint_lacking_cosignatures{instance="eu1"}', values: "1x30" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="audit_checkpoints"}', values: "1x30" }
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturCheckpointsLackCosignatures", severity="info"}', value: 1 }

  - name: evictions that go on are a warning, and those of a burst are none
    interval: 1m
    input_series:
      - { series: 'exequatur_token_cache_evictions_total{instance="small"}', values: "0+500x30" }
      - { series: 'exequatur_token_cache_evictions_total{instance="burst"}', values: "0x26 90000x3" }
      - { series: 'exequatur_token_cache_evictions_total{instance="restarted"}', values: "0+500x20 0x9" }
    promql_expr_test:
      - expr: count by (alertname, instance, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturCacheTooSmall", instance="small", severity="warning"}', value: 1 }

  - name: a healthy node
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu1"}', values: "1x30" }
      - { series: 'exequatur_region_silent_seconds{instance="eu1", other_region="us-east"}', values: "0x30" }
      - { series: 'exequatur_health_check_ready{instance="eu1", check="key_store"}', values: "1x30" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="issuer_keys"}', values: "0x30" }
      - { series: 'exequatur_requests_total{instance="eu1", endpoint="token", outcome="ok"}', values: "0+7x30" }
      # Clients cause this refusal.
      - { series: 'exequatur_requests_total{instance="eu1", endpoint="token", outcome="subject_token_expired"}', values: "0+7x30" }
      - { series: 'exequatur_request_seconds_bucket{instance="eu1", endpoint="token", le="0.2048"}', values: "0+7x30" }
      - { series: 'exequatur_request_seconds_bucket{instance="eu1", endpoint="token", le="+Inf"}', values: "0+7x30" }
      - { series: 'exequatur_connections_refused_total{instance="eu1", listener="public"}', values: "0x30" }
      - { series: 'exequatur_handler_panics_total{instance="eu1"}', values: "0x30" }
      - { series: 'exequatur_certificate_not_after_seconds{instance="eu1"}', values: "7776000x30" }
      # The node has no certificate for other nodes.
      - { series: 'exequatur_peer_certificate_not_after_seconds{instance="eu1"}', values: "0x30" }
      - { series: 'exequatur_view_state{instance="eu1", state="local"}', values: "0x30" }
      - { series: 'exequatur_view_state{instance="eu1", state="fresh"}', values: "1x30" }
      - { series: 'exequatur_revocations_pending{instance="eu1"}', values: "0 3 0x28" }
      - { series: 'exequatur_revocations_rejected_total{instance="eu1"}', values: "0x30" }
      - { series: 'exequatur_ledger_logouts_used_ratio{instance="eu1"}', values: "0.1x30" }
      - { series: 'exequatur_audit_stream_lag_seconds{instance="eu1", stream="soc"}', values: "0 1 0x28" }
      - { series: 'exequatur_evacuation_needed{instance="eu1", home="eu-central", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_stand_in_ready{instance="eu1", home="eu-central", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_stand_in_older_copy{instance="eu1", home="eu-central", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_border_not_after_seconds{instance="eu1", rule="support", home="eu-central", to="us-east"}', values: "7776000x30" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS)
        eval_time: 30m
        exp_samples: []

  - name: the rate at which a region uses its budget decides the severity
    interval: 1m
    input_series:
      - { series: 'exequatur_requests_total{region="within-budget", endpoint="token", outcome="ok"}', values: "0+10000x90" }
      - { series: 'exequatur_request_failures_total{region="within-budget", endpoint="token"}', values: "0+5x90" }
      - { series: 'exequatur_requests_total{region="slow-burn", endpoint="token", outcome="ok"}', values: "0+10000x90" }
      - { series: 'exequatur_request_failures_total{region="slow-burn", endpoint="token"}', values: "0+30x90" }
      - { series: 'exequatur_requests_total{region="fast-burn", endpoint="token", outcome="ok"}', values: "0+10000x90" }
      - { series: 'exequatur_request_failures_total{region="fast-burn", endpoint="token"}', values: "0+70x90" }
    promql_expr_test:
      - expr: group by (region, severity) (ALERTS{alertstate="firing"})
        eval_time: 90m
        exp_samples:
          - { labels: '{region="slow-burn", severity="warning"}', value: 1 }
          - { labels: '{region="fast-burn", severity="warning"}', value: 1 }
          - { labels: '{region="fast-burn", severity="critical"}', value: 1 }
