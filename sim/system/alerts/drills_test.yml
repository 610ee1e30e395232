# What each drill does to the metrics, in its region (eu) and in another one (us):
#   promtool test rules sim/system/alerts/drills_test.yml
rule_files: [../../../node/docs/alerts.yml]
evaluation_interval: 1m

tests:
  - name: a silent region pages only when it stays silent after its drill
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="eu1", drill="silent_region_loss"}', values: "1500-60x60" }
      - { series: 'exequatur_region_silent_seconds{instance="eu1", other_region="us-east"}', values: "0+60x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="consensus"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="regions"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="revocation_view"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="stand_ins"}', values: "1x60" }
      - { series: 'exequatur_view_state{instance="eu1", state="local"}', values: "1x60" }
      # This machine refuses requests when its view is stale.
      - { series: 'exequatur_drill_seconds_left{instance="eu2", drill="silent_region_loss"}', values: "1500-60x60" }
      - { series: 'exequatur_health_check_ready{instance="eu2", check="revocation_view"}', values: "0x60" }
      - { series: 'exequatur_view_state{instance="eu2", state="stale"}', values: "1x60" }
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="silent_region_loss", other_region="eu-central"}', values: "1500-60x60" }
      - { series: 'exequatur_region_silent_seconds{instance="us1", other_region="eu-central"}', values: "0+60x60" }
      - { series: 'exequatur_health_check_degraded{instance="us1", check="consensus"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="us1", check="regions"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="us1", check="stand_ins"}', values: "1x60" }
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 26m
        exp_samples: []
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ExequaturDrillOverdue", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturDrillOverdue", instance="eu2"}', value: 1 }
          - { labels: '{alertname="ExequaturDrillOverdue", instance="us1"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionSilent", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionSilent", instance="us1"}', value: 1 }
          - { labels: '{alertname="ExequaturViewStale", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturViewStale", instance="eu2"}', value: 1 }
          - { labels: '{alertname="ExequaturNotReady", instance="eu2"}', value: 1 }

  - name: real faults page during a silent drill
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="eu1", drill="silent_region_loss"}', values: "1500-60x60" }
      - { series: 'exequatur_health_check_ready{instance="eu1", check="audit_log"}', values: "0x60" }
      - { series: 'exequatur_revocations_pending{instance="eu1"}', values: "1x60" }
      - { series: 'up{job="exequatur", instance="eu2"}', values: "0x60" }
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="silent_region_loss", other_region="eu-central"}', values: "1500-60x60" }
      - { series: 'exequatur_region_silent_seconds{instance="us1", other_region="eu-central"}', values: "0+60x60" }
      - { series: 'exequatur_region_silent_seconds{instance="us1", other_region="ap-southeast"}', values: "0+60x60" }
      - { series: 'exequatur_view_state{instance="us1", state="local"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="us1", check="issuance"}', values: "1x60" }
    promql_expr_test:
      - expr: group by (alertname, instance, other_region) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples:
          - { labels: '{alertname="ExequaturNotReady", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturRevocationsPending", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturDown", instance="eu2"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionSilent", instance="us1", other_region="ap-southeast"}', value: 1 }
          - { labels: '{alertname="ExequaturViewStale", instance="us1"}', value: 1 }
          - { labels: '{alertname="ExequaturDegraded", instance="us1"}', value: 1 }

  - name: a region that leaves service pages only when it does not return
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="eu1", drill="region_loss"}', values: "1500-60x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="issuance"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="stand_ins"}', values: "1x60" }
      # The refusals of a drill are no failures.
      - { series: 'exequatur_requests_total{instance="eu1", endpoint="verify", outcome="region_out_of_service"}', values: "0+6000x60" }
      - { series: 'exequatur_request_failures_total{instance="eu1", endpoint="verify"}', values: "0x60" }
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="region_loss", other_region="eu-central"}', values: "1500-60x60" }
      - { series: 'exequatur_health_check_degraded{instance="us1", check="stand_ins"}', values: "1x60" }
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 26m
        exp_samples: []
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 27m
        exp_samples:
          - { labels: '{alertname="ExequaturDrillOverdue", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturDrillOverdue", instance="us1"}', value: 1 }

  - name: an evacuation excuses no fault of consensus
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="eu1", drill="evacuation"}', values: "3600-60x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="issuance"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu1", check="stand_ins"}', values: "1x60" }
      - { series: 'exequatur_drill_seconds_left{instance="eu2", drill="evacuation"}', values: "3600-60x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu2", check="issuance"}', values: "1x60" }
      - { series: 'exequatur_health_check_degraded{instance="eu2", check="consensus"}', values: "1x60" }
    promql_expr_test:
      - expr: group by (alertname, instance, check) (ALERTS{alertstate="firing"})
        eval_time: 59m
        exp_samples:
          - { labels: '{alertname="ExequaturDegraded", instance="eu2", check="consensus"}', value: 1 }

  - name: a leader that is back in time pages no one
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu1"}', values: "1 0 0 1x10" }
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="leader_loss", other_region="eu-central"}', values: "_ 50 -10 stale" }
      - { series: 'exequatur_region_silent_seconds{instance="us1", other_region="eu-central"}', values: "0 12 72 0x10" }
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 2m
        exp_samples: []
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples: []

  - name: a leader that does not come back pages
    interval: 1m
    input_series:
      - { series: 'up{job="exequatur", instance="eu1"}', values: "1 0x10" }
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="leader_loss", other_region="eu-central"}', values: "_ 50-60x10" }
      - { series: 'exequatur_region_silent_seconds{instance="us1", other_region="eu-central"}', values: "0 12+60x10" }
    promql_expr_test:
      - expr: group by (alertname, instance) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples:
          - { labels: '{alertname="ExequaturDown", instance="eu1"}', value: 1 }
          - { labels: '{alertname="ExequaturRegionSilent", instance="us1"}', value: 1 }
          - { labels: '{alertname="ExequaturDrillOverdue", instance="us1"}', value: 1 }

  - name: the evacuation in a silent drill is no alert, and hides no fault of the region
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="silent_region_loss", other_region="eu-central"}', values: "1500-60x60" }
      - { series: 'exequatur_evacuation_needed{instance="us1", home="eu-central", stand_in="us-east"}', values: "1x4 0x55" }
      - { series: 'exequatur_region_out_of_service{instance="us1", home="eu-central", stand_in="us-east", automatic="true"}', values: "_x5 1x55" }
      - { series: 'exequatur_stand_in_ready{instance="us1", home="eu-central", stand_in="us-east"}', values: "1x60" }
      # Without eu-central, no second region could confirm the loss of ap-southeast.
      - { series: 'exequatur_stand_in_ready{instance="us1", home="ap-southeast", stand_in="us-east"}', values: "0x60" }
      - { series: 'exequatur_health_check_ready{instance="eu1", region="eu-central", check="key_store"}', values: "1x20 0x40" }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 20m
        exp_samples: []
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - { labels: '{alertname="ExequaturNotReady"}', value: 1 }

  - name: a stand-in that fails during a drill pages
    interval: 1m
    input_series:
      - { series: 'exequatur_drill_seconds_left{instance="us1", drill="region_loss", other_region="eu-central"}', values: "1500-60x10" }
      - { series: 'exequatur_region_out_of_service{instance="us1", home="eu-central", stand_in="us-east", automatic="false"}', values: "1x10" }
      - { series: 'exequatur_stand_in_ready{instance="us1", home="eu-central", stand_in="us-east"}', values: "0x10" }
    promql_expr_test:
      - expr: group by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - { labels: '{alertname="ExequaturStandInFails"}', value: 1 }
