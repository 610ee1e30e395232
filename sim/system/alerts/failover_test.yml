# The alerts of a failover, in which us-east stands in for eu-central:
#   promtool test rules sim/system/alerts/failover_test.yml
rule_files: [../../../node/docs/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a region that cannot issue pages once, with the command
    interval: 1m
    input_series:
      - { series: 'exequatur_evacuation_needed{instance="us1", home="eu-central", stand_in="us-east"}', values: "0x4 1x25" }
      - { series: 'exequatur_evacuation_needed{instance="ap1", home="eu-central", stand_in="us-east"}', values: "0x4 1x25" }
    alert_rule_test:
      - alertname: ExequaturEvacuationNeeded
        eval_time: 7m
        exp_alerts:
          - exp_labels: { home: eu-central, stand_in: us-east, severity: critical }
            exp_annotations:
              summary: eu-central issues no tokens, and us-east would serve some or all of its users
              description: "One operator of us-east, or of another region in service, runs: exequatur region evacuate eu-central"
              runbook: runbooks/evacuation-needed.md

  - name: an automatic evacuation is a ticket, until the stand-in fails too
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu1", region="eu-central"}', values: "0x40" }
      - { series: 'exequatur_health_check_ready{instance="eu2", region="eu-central", check="audit_log"}', values: "0x40" }
      - { series: 'exequatur_view_state{instance="eu2", region="eu-central", state="local"}', values: "1x40" }
      - { series: 'exequatur_requests_total{instance="eu2", region="eu-central", endpoint="token", outcome="audit_unavailable"}', values: "0+7x40" }
      - { series: 'exequatur_request_failures_total{instance="eu2", region="eu-central", endpoint="token"}', values: "0+7x40" }
      - { series: 'exequatur_region_out_of_service{instance="us1", region="us-east", home="eu-central", stand_in="us-east", automatic="true"}', values: "1x40" }
      - { series: 'exequatur_stand_in_ready{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x20 0x19" }
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ExequaturRegionOutOfService", severity="warning"}', value: 1 }
      - expr: group by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturStandInFails"}', value: 1 }
          - { labels: '{alertname="ExequaturDown"}', value: 1 }
          - { labels: '{alertname="ExequaturNotReady"}', value: 1 }
          - { labels: '{alertname="ExequaturViewStale"}', value: 1 }
          - { labels: '{alertname="ExequaturRequestsFail"}', value: 1 }
          - { labels: '{alertname="ExequaturErrorBudgetBurn"}', value: 1 }

  - name: an automatic evacuation excuses no other region
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="ap1", region="ap-southeast"}', values: "0x30" }
      - { series: 'exequatur_region_out_of_service{instance="us1", region="us-east", home="eu-central", stand_in="us-east", automatic="true"}', values: "1x30" }
      - { series: 'exequatur_stand_in_ready{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing", severity="critical"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturDown"}', value: 1 }

  - name: a silent drill excuses the failover of its own region only
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="silent_region_loss", other_region="eu-central"}', values: "1500-60x30" }
      - { series: 'exequatur_evacuation_needed{instance="us1", home="eu-central", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_region_out_of_service{instance="us1", home="eu-central", stand_in="us-east", automatic="true"}', values: "1x30" }
      - { series: 'exequatur_stand_in_ready{instance="us1", home="us-east", stand_in="eu-central"}', values: "0x30" }
      - { series: 'exequatur_evacuation_needed{instance="us1", home="ap-southeast", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - expr: group by (alertname, home) (ALERTS{alertstate="firing"})
        eval_time: 24m
        exp_samples:
          - { labels: '{alertname="ExequaturEvacuationNeeded", home="ap-southeast"}', value: 1 }

  - name: a node that is cut off does not make a stand-in unready
    interval: 1m
    input_series:
      - { series: 'exequatur_stand_in_ready{instance="eu1", home="eu-central", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_stand_in_ready{instance="us1", home="eu-central", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - { expr: count(ALERTS), eval_time: 30m, exp_samples: [] }

  - name: a border warns from 30 days before its end
    interval: 1m
    input_series:
      - { series: 'exequatur_border_not_after_seconds{instance="eu1", rule="in-29-days", home="eu-central", to="us-east"}', values: "2505600x30" }
      - { series: 'exequatur_border_not_after_seconds{instance="eu1", rule="in-31-days", home="eu-central", to="us-east"}', values: "2678400x30" }
      - { series: 'exequatur_border_not_after_seconds{instance="eu1", rule="just-expired", home="eu-central", to="us-east"}', values: "60x30" }
    promql_expr_test:
      - expr: group by (rule) (ALERTS{alertname="ExequaturBorderExpires", alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{rule="in-29-days"}', value: 1 }
          - { labels: '{rule="just-expired"}', value: 1 }

  - name: an operator's evacuation is a ticket too, also while the stand-in serves
    interval: 1m
    input_series:
      - { series: 'exequatur_region_out_of_service{instance="us1", region="us-east", home="eu-central", stand_in="us-east", automatic="false"}', values: "1x30" }
      - { series: 'exequatur_stand_in_ready{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_stand_in_gets_requests{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_stand_in_gets_checks{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturRegionOutOfService", severity="warning"}', value: 1 }
    alert_rule_test:
      - alertname: ExequaturRegionOutOfService
        eval_time: 30m
        exp_alerts:
          - exp_labels: { home: eu-central, stand_in: us-east, automatic: "false", severity: warning }
            exp_annotations:
              summary: eu-central is out of service, and its stand-in is us-east
              description: "Repair it, and run in another region: exequatur region return eu-central"
              runbook: runbooks/region-out-of-service.md

  - name: a region's own report of its drill is enough
    interval: 1m
    input_series:
      - { series: 'exequatur_region_out_of_service{instance="eu1", region="eu-central", home="eu-central", stand_in="us-east", automatic="false"}', values: "1x30" }
      - { series: 'exequatur_drill_seconds_left{instance="eu1", region="eu-central", drill="region_loss"}', values: "900-60x30" }
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ExequaturDrillOverdue"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionOutOfService"}', value: 1 }

  - name: a stand-in without requests is a ticket, and pages when the checks end too
    interval: 1m
    input_series:
      - { series: 'exequatur_region_out_of_service{instance="us1", region="us-east", home="eu-central", stand_in="us-east", automatic="true"}', values: "1x40" }
      - { series: 'exequatur_stand_in_ready{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x40" }
      - { series: 'exequatur_stand_in_gets_requests{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x4 0x35" }
      - { series: 'exequatur_stand_in_gets_checks{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x20 0x19" }
      # This node does not reach the stand-in.
      - { series: 'exequatur_stand_in_gets_requests{instance="ap1", region="ap-southeast", home="eu-central", stand_in="us-east"}', values: "0x40" }
      - { series: 'exequatur_stand_in_gets_checks{instance="ap1", region="ap-southeast", home="eu-central", stand_in="us-east"}', values: "0x40" }
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - { labels: '{alertname="ExequaturRegionOutOfService", severity="warning"}', value: 1 }
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ExequaturRegionOutOfService", severity="warning"}', value: 1 }
          - { labels: '{alertname="ExequaturStandInNotReached", severity="warning"}', value: 1 }
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 24m
        exp_samples:
          - { labels: '{alertname="ExequaturRegionOutOfService", severity="warning"}', value: 1 }
          - { labels: '{alertname="ExequaturStandInNotReached", severity="critical"}', value: 1 }

  - name: a stand-in that waits needs no requests
    interval: 1m
    input_series:
      - { series: 'exequatur_stand_in_ready{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
      - { series: 'exequatur_stand_in_gets_requests{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "0x30" }
      - { series: 'exequatur_stand_in_gets_checks{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "0x30" }
    promql_expr_test:
      - expr: group by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: one request to a stand-in without an evacuation pages for an hour
    interval: 1m
    input_series:
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "0x10 1x80" }
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="home"}', values: "0+100x90" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 12m
        exp_samples: []
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 13m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="us-east"}', value: 1 }
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 70m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="us-east"}', value: 1 }
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 80m
        exp_samples: []

  - name: the switch is found although neither the nodes nor the balancer could be reached meanwhile
    interval: 1m
    input_series:
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "40x10 stale _x19 55x20" }
      - { series: 'up{job="exequatur", instance="eu1", region="eu-central"}', values: "1x10 0x20 1x20" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 30m
        exp_samples: []
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="us-east"}', value: 1 }

  - name: a stand-in cannot hide the switch with a window of its own
    interval: 1m
    input_series:
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "0x10 1+50x20" }
      - { series: 'exequatur_failover_window_open{instance="us1", region="us-east", home="eu-central", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="us-east"}', value: 1 }

  - name: the window of one stand-in excuses no other one
    interval: 1m
    input_series:
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_ap-southeast"}', values: "0x10 1+50x20" }
      - { series: 'exequatur_failover_window_open{instance="eu1", region="eu-central", home="eu-central", stand_in="us-east"}', values: "1x30" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="ap-southeast"}', value: 1 }

  - name: a failover, its return, a short drill and a restart of the balancer are no such switch
    interval: 1m
    input_series:
      # The nodes report a minute later than the balancer. The return is in minute 20, and the drill in minute 41.
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "0x9 100+100x10 1100x19 1105x9 0x20" }
      - { series: 'exequatur_failover_window_open{instance="ap1", region="ap-southeast", home="eu-central", stand_in="us-east"}', values: "_x11 1x12 stale _x17 1x1 stale" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 70m
        exp_samples: []

  - name: a switch soon after a failover is found
    interval: 1m
    input_series:
      - { series: 'haproxy_backend_http_requests_total{job="exequatur-balancer", instance="lb1", region="eu-central", proxy="stand_in_us-east"}', values: "0x4 100+100x5 600x9 601x20" }
      - { series: 'exequatur_failover_window_open{instance="eu1", region="eu-central", home="eu-central", stand_in="us-east"}', values: "_x5 1x8 stale" }
    promql_expr_test:
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (home, stand_in) (ALERTS{alertname="ExequaturSwitchWithoutEvacuation", alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{home="eu-central", stand_in="us-east"}', value: 1 }
