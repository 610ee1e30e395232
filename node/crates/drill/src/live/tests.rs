//! The verdict and the report for the figures of a drill.

use super::*;

fn figures() -> Figures {
    let client = |name: &str, waited_s, tokens| ClientFigures {
        client: name.to_owned(),
        waited_s,
        tokens,
        ..ClientFigures::default()
    };
    let requests = |region: &str, answered, failed| RequestFigures {
        region: region.to_owned(),
        class: Class::Issue,
        answered,
        failed,
    };
    Figures {
        drill: "region-loss".to_owned(),
        region: "eu-central".to_owned(),
        stand_in: Some("us-east".to_owned()),
        began_by: "login:ops-1".to_owned(),
        began_at: UnixTime::from_seconds(1_800_000_000),
        planned_s: 900,
        seconds: 900.0,
        why: "over".to_owned(),
        back_after_s: Some(0.8),
        clients: vec![client("orders", Some(1.5), 40), client("nightly", None, 0)],
        requests: vec![requests("eu-central", 100, 10), requests("us-east", 400, 0)],
        revocations_lost: Some(0),
        view_age_s: 0.4,
        view_age_max_s: 10,
        every_s: 3,
        issued: vec![[5, 4, 0, 0], [3, 0, 9, 9]],
        gateways: vec![GatewayFigures {
            gateway: "nginx".to_owned(),
            allowed: 9,
            ..GatewayFigures::default()
        }],
        probe: Some(ProbeFigures {
            url: "https://api.example.com/<orders>".to_owned(),
            calls: 900,
            served_by_stand_in: 890,
            calls_after_switch: 890,
            outage_s: 2.0,
            back_after_s: Some(1.5),
            periods: vec![[2, 1], [3, 0]],
            ..ProbeFigures::default()
        }),
        interrupted: vec![InterruptedFeature {
            what: "introspection in other regions".to_owned(),
            affected: vec!["https://api.example.com/orders".to_owned()],
            requests: None,
        }],
        ..Figures::default()
    }
}

fn failing(change: impl FnOnce(&mut Figures)) -> (Verdict, Vec<&'static str>) {
    let mut figures = figures();
    change(&mut figures);
    let report = figures.report("acme", Some("us-east"));
    let failed = report.criteria.iter().filter(|criterion| !criterion.ok);
    (report.verdict, failed.map(|criterion| criterion.name).collect())
}

#[test]
fn each_promise_has_its_criterion() {
    assert_eq!(failing(|_| {}), (Verdict::Pass, vec![]));
    let fails = |name| (Verdict::Fail, vec![name]);
    assert_eq!(
        failing(|f| f.why = "stand_in_silent".to_owned()),
        (Verdict::Aborted, vec!["ended_as_planned"])
    );
    assert_eq!(failing(|f| f.clients[1].waited_s = Some(2.0)), fails("served_again_s"));
    assert_eq!(failing(|f| f.gateways[0].lost = 1), fails("gateway_requests_lost"));
    let probed = |change: fn(&mut ProbeFigures)| failing(|f| change(f.probe.as_mut().unwrap()));
    assert_eq!(probed(|probe| probe.outage_s = 10.1), fails("api_outage_s"));
    assert_eq!(probed(|probe| probe.served_by_stand_in = 0), fails("api_calls_by_stand_in"));
    assert_eq!(probed(|probe| probe.failed_after_switch = 1), fails("api_calls_failed"));
    assert_eq!(probed(|probe| probe.back_after_s = None), fails("api_back_s"));
    assert_eq!(failing(|f| f.revocations_lost = Some(1)), fails("acknowledged_revocations_lost"));
    assert_eq!(failing(|f| f.revocations_lost = None), fails("acknowledged_revocations_lost"));
    assert_eq!(failing(|f| f.clients[0].waited_s = Some(31.0)), fails("served_again_s"));
    assert_eq!(failing(|f| f.clients[0].observed_s = Some(31.0)), fails("served_again_s"));
    assert_eq!(failing(|f| f.back_after_s = None), fails("back_s"));
    assert_eq!(failing(|f| f.view_age_s = 10.1), fails("revocation_age_s"));
}

#[test]
fn markup_in_a_name_stays_text() {
    let mut figures = figures();
    figures.clients[0].client = "a`<b>|\n# [x](y)".to_owned();
    let text = figures.report("<!-- *acme*\n## b", None).markdown();
    for part in ["<b>", "<!--", "*acme*", "[x](y)", "\n# ", "\n## b"] {
        assert!(!text.contains(part), "{part}: {text}");
    }
}

#[test]
fn a_client_that_was_only_rejected_fails_the_drill_and_is_named() {
    assert_eq!(failing(|figures| figures.clients[0].rejected = 3), (Verdict::Pass, vec![]));

    let mut figures = figures();
    figures.clients[1].rejected = 16;
    let report = figures.report("acme", None);
    assert_eq!(report.verdict, Verdict::Fail);
    let text = report.markdown();
    for part in
        ["`nightly` asked, and got none", "| `nightly` | not measured | no log | 0 | 0 | 16 |"]
    {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    assert!(!text.contains("asked for no token"), "{text}");
}

#[test]
fn an_abort_names_the_error_ids_that_it_counted() {
    let failed = FailedRequests::from_iter([("audit_unavailable", 7), ("overloaded", 3)]);
    let failures = FailureFigures::list(&RegionId::new("eu-central").unwrap(), &failed);
    let report = Figures { why: "failures".to_owned(), failures, ..figures() }.report("acme", None);
    let expected = "Aborted after 900 s, because requests failed for other reasons than the drill: 7 with \
                    `audit_unavailable` in eu-central, 3 with `overloaded` in eu-central.";
    assert_eq!(report.criteria[0].finding, expected);
    assert_eq!(report.live.unwrap().failures.len(), 2);
}

#[test]
fn a_silent_region_must_be_noticed_evacuated_and_served_in_time() {
    let with = |change: fn(&mut SilenceFigures)| {
        failing(|figures| {
            let mut silence = SilenceFigures {
                failover_after_s: Some(60),
                noticed_s: Some(12.0),
                evacuated_s: Some(63.0),
                served_s: Some(63.0),
            };
            change(&mut silence);
            figures.silence = Some(silence);
            // Clients and the service wait for the evacuation.
            figures.clients[0].waited_s = Some(64.0);
            figures.probe.as_mut().unwrap().outage_s = 64.0;
        })
    };
    assert_eq!(with(|_| {}), (Verdict::Pass, vec![]));
    let fails = |name| (Verdict::Fail, vec![name]);
    assert_eq!(with(|silence| silence.noticed_s = Some(20.1)), fails("noticed_s"));
    assert_eq!(with(|silence| silence.failover_after_s = Some(15)), fails("evacuated_s"));
    assert_eq!(with(|silence| silence.failover_after_s = None), (Verdict::Pass, vec![]));
    assert_eq!(with(|silence| silence.served_s = Some(73.1)), fails("served_s"));
    let (verdict, unmet) = failing(|figures| {
        figures.silence = Some(SilenceFigures::default());
        figures.clients[0].tokens = 0;
    });
    assert_eq!(verdict, Verdict::Fail, "a loss that no region notices is no invalid drill");
    assert_eq!(unmet, ["noticed_s", "evacuated_s", "served_s", "served_again_s"]);
}

#[test]
fn after_the_loss_of_the_leader_another_one_must_be_elected_in_time() {
    let with = |change: fn(&mut Figures)| {
        failing(|figures| {
            *figures = Figures {
                drill: LEADER_LOSS.to_owned(),
                planned_s: 30,
                seconds: 30.0,
                why: "over".to_owned(),
                back_after_s: Some(0.8),
                elected_s: Some(1.2),
                elected_max_s: 5.0,
                revocations_lost: Some(0),
                ..Figures::default()
            };
            change(figures);
        })
    };
    assert_eq!(with(|_| {}), (Verdict::Pass, vec![]));
    let fails = |name| (Verdict::Fail, vec![name]);
    assert_eq!(with(|f| f.elected_s = Some(5.1)), fails("elected_s"));
    assert_eq!(with(|f| f.elected_s = None), fails("elected_s"));
    assert_eq!(with(|f| f.back_after_s = None), fails("back_s"));
    assert_eq!(with(|f| f.revocations_lost = Some(1)), fails("acknowledged_revocations_lost"));
}

#[test]
fn an_evacuated_region_must_have_introspected_and_revoked_tokens() {
    let with = |introspections: (u64, u64), revocations: (u64, u64)| {
        let requests = |class, (answered, failed)| RequestFigures {
            region: "eu-central".to_owned(),
            class,
            answered,
            failed,
        };
        failing(|figures| {
            figures.drill = EVACUATION.to_owned();
            figures.stand_in = None;
            figures.requests = vec![
                requests(Class::Issue, (7, 7)),
                requests(Class::Introspect, introspections),
                requests(Class::Revoke, revocations),
            ];
        })
    };
    assert_eq!(with((5, 0), (1, 0)), (Verdict::Pass, vec![]));
    assert_eq!(with((0, 0), (1, 0)).0, Verdict::Invalid);
    assert_eq!(with((5, 0), (0, 0)).0, Verdict::Invalid);
    let fails = (Verdict::Fail, vec!["introspections_and_revocations_failed"]);
    assert_eq!(with((5, 1), (1, 0)), fails);
    assert_eq!(with((5, 0), (1, 1)), fails);
}

#[test]
fn a_drill_without_effect_proves_nothing() {
    assert_eq!(failing(|f| f.clients[0].tokens = 0).0, Verdict::Invalid);
    assert_eq!(failing(|f| f.issued[1] = [3, 1, 9, 9]).0, Verdict::Invalid);
}

#[test]
fn the_loss_of_a_region_does_not_pass_without_a_service() {
    let report = Figures { probe: None, ..figures() }.report("acme", None);
    assert_eq!(
        (report.verdict, report.invalid_because),
        (Verdict::Invalid, vec![NO_PROBE.to_owned()])
    );
    let late = failing(|figures| {
        figures.probe = None;
        figures.back_after_s = None;
    });
    assert_eq!(late, (Verdict::Fail, vec!["back_s"]));
}

#[test]
fn client_observations_are_added_and_labelled() {
    let mut figures = figures();
    let seen = |at: f64, served| Observation {
        client: "orders".to_owned(),
        at: 1_800_000_000.0 + at,
        served,
    };
    // The first request was before the drill. The last one got no token.
    let all = [seen(-5.0, false), seen(1.0, false), seen(2.0, false), seen(4.5, true)];
    figures.add(&all);
    assert_eq!(figures.clients[0].observed_s, Some(3.5));
    assert_eq!(figures.clients[1].observed_s, None);
    assert!(
        figures.report("acme", Some("us-east")).limits.contains("logs of the clients `orders`.")
    );
    figures.add(&[seen(1.0, true), seen(7.0, false), seen(17.0, false)]);
    assert_eq!(figures.clients[0].observed_s, Some(10.0));
}

#[test]
fn the_page_says_who_did_what_in_words() {
    let figures = figures();
    let charts = figures.charts();
    assert_eq!(charts.timeline.as_ref().unwrap().requests, [[4, 0, 1], [0, 9, 3]]);
    let page = figures.report("acme", Some("us-east")).html(&charts).unwrap();
    let page = page.replace("&#x2f;", "/");
    for text in [
        "<title>Drill region-loss of eu-central, 2027-01-15: pass</title>",
        "<th>Federation<td>acme",
        "<th>Operator<td>ops-1 (login on the machine)",
        "<th>Signed by<td>us-east",
        "2027-01-15 08:00:00 UTC",
        "Ended as planned after 900 s.",
        "After the drill, the region serves again within 30 s.",
        "served by the stand-in",
        "Clients that asked for no token: <code>nightly</code>.",
        "exequatur audit verify REPORT/report.jwt --file REPORT/report.json",
        "/&lt;orders&gt;",
    ] {
        assert!(page.contains(text), "{text} is missing in\n{page}");
    }
    assert!(!page.contains('`') && !page.contains("back_s"), "{page}");
    let unsigned = figures.report("acme", None).html(&charts).unwrap();
    assert!(unsigned.contains("not signed") && !unsigned.contains("report.jwt"), "{unsigned}");
}

#[test]
fn every_chart_is_drawn_and_no_text_becomes_markup() {
    const MARKUP: &str = "<script>\"";
    let figures = figures();
    let traffic = crate::Traffic {
        region: MARKUP.to_owned(),
        issued: vec![(0, 0), (4, 4), (4, 1), (4, 0)],
        slowest_ms: vec![0.2, 10.0, 100.0, 1.0],
    };
    let visible = [1, 1, 40].map(Duration::from_millis);
    let charts = Charts {
        traffic: vec![traffic],
        seconds: 4.0,
        faults: vec![(1.0, 2.0, MARKUP)],
        visible: Some(&visible),
        timeline: figures.charts().timeline,
    };
    let mut report = figures.report(MARKUP, None);
    report.drill = MARKUP.to_owned();
    report.invalid_because.push(MARKUP.to_owned());
    let page = report.html(&charts).unwrap();
    assert_eq!(page.matches("<svg").count(), 4, "{page}");
    for drawn in [
        r#"<rect class="served" x="307.5" y="5" width="197.0" height="12"/>"#,
        r#"<rect class="part" x="505.0""#,
        r#"<rect class="none" x="702.5""#,
        ",90.0 603.8,0.0 ",
        ">2 tokens<",
    ] {
        assert!(page.contains(drawn), "{drawn} is missing in\n{page}");
    }
    for text in [page, report.junit().unwrap()] {
        assert!(text.contains("&lt;script&gt;&quot;") && !text.contains("<script"), "{text}");
    }
}

#[test]
fn what_was_not_called_is_not_tested() {
    let mut figures = Figures { probe: None, gateways: Vec::new(), ..figures() };
    let region = "eu-central".to_owned();
    let class = Class::Revoke;
    figures.requests.push(RequestFigures { region, class, answered: 0, failed: 0 });
    let report = figures.report("acme", None);
    let untested = report
        .criteria
        .iter()
        .filter(|criterion| !criterion.tested)
        .map(|criterion| criterion.name);
    let expected = ["acknowledged_revocations_lost", "gateway_requests_lost", "api_outage_s"];
    assert_eq!(
        (report.verdict, untested.collect::<Vec<_>>()),
        (Verdict::Invalid, expected.to_vec())
    );
    assert!(report.availability.iter().all(|share| share.class != class));
    let text = report.markdown();
    for part in [
        "Revocations at eu-central: there were none during the drill.",
        "the drill called none",
        "| not tested |",
    ] {
        assert!(text.contains(part), "{part} is missing in\n{text}");
    }
    assert_eq!(report.junit().unwrap().matches("<skipped/>").count(), 3);
}

#[test]
fn a_drill_without_figures_is_aborted() {
    let Figures { drill, region, stand_in, .. } = figures();
    let figures =
        Figures { drill, region, stand_in, why: NODE_LOST.to_owned(), ..Figures::default() };
    let report = figures.report("acme", None);
    assert_eq!((report.verdict, report.criteria.len()), (Verdict::Aborted, 1));
    let page = report.html(&figures.charts()).unwrap();
    assert!(
        page.contains("Aborted: the node that ran the drill stopped") && !page.contains("<svg")
    );
}

#[test]
fn the_figures_are_stored_as_json() {
    let stored = serde_json::to_string(&figures()).unwrap();
    assert_eq!(serde_json::from_str::<Figures>(&stored).unwrap(), figures());
}

fn machine(name: &str) -> MachineFigures {
    MachineFigures { machine: name.to_owned(), out_s: Some(899.0), ..MachineFigures::default() }
}

#[test]
fn a_report_names_the_machines_whose_figures_are_missing() {
    let silent = MachineFigures { out_s: None, gap: Some(FigureGap::Silent), ..machine("eu-3") };
    let machines = vec![machine("eu-1"), machine("eu-2"), silent];
    let report = Figures { machines, ..figures() }.report("acme", None);
    assert_eq!(report.verdict, Verdict::Pass);
    let sentence = "Some or all requests to eu-3: it did not answer, so the figures lack them.";
    assert_eq!(report.not_tested[0], sentence);
    let marked = report.criteria.iter().filter(|criterion| criterion.finding.contains("eu-3"));
    let marked: Vec<_> = marked.map(|criterion| criterion.name).collect();
    assert_eq!(marked, ["served_again_s", "gateway_requests_lost"]);
    assert!(
        report.markdown().contains("| `eu-3` | not seen | 0 | 0 | incomplete: it did not answer |")
    );
}

#[test]
fn a_drill_is_invalid_if_any_machine_goes_on_issuing_tokens() {
    let with = |second: MachineFigures| {
        // The second machine serves until it is in the drill.
        let issued = vec![[5, 4, 0, 0], [3, 3, 9, 9]];
        let machines = vec![machine("eu-1"), second];
        Figures { machines, issued, ..figures() }.report("acme", None)
    };
    assert_eq!(with(MachineFigures { served: 7, ..machine("eu-2") }).verdict, Verdict::Pass);
    let issuing = with(MachineFigures { issued_while_out: 1, ..machine("eu-2") });
    assert_eq!(issuing.verdict, Verdict::Invalid);
    let absent = with(MachineFigures { out_s: None, ..machine("eu-2") });
    assert_eq!(absent.verdict, Verdict::Invalid);
    assert_eq!(absent.not_tested[0], "eu-2: it was not in the drill.");
    let brief = with(MachineFigures { out_s: Some(60.0), ..machine("eu-2") });
    assert_eq!(brief.not_tested[0], "eu-2 for the whole time: it was in the drill for 60 s.");
}
