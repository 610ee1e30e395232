//! The report as text: Markdown, HTML, and the XML of JUnit.

use exequatur_core::time::UnixTime;
use exequatur_platform::text::markdown;
use serde_json::json;

use super::{
    Availability, Charts, ClientFigures, Criterion, GatewayFigures, InterruptedFeature, Line,
    LiveReport, NODE_LOST, Percentiles, ProbeFigures, Report, date,
    document::{Block, render},
};

/// Returns a table with its heading, or nothing if it has no rows.
fn section(
    heading: &'static str,
    head: &[&'static str],
    rows: impl Iterator<Item = Vec<String>>,
) -> Vec<Block> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        Vec::new()
    } else {
        vec![Block::Heading(heading), Block::Table(head.to_vec(), rows)]
    }
}

fn time(at: UnixTime) -> String {
    date(at).replace('T', " ").replace('Z', " UTC")
}

/// Returns the name of an operator in the audit log, with how the node knows it.
fn operator(name: &str) -> String {
    match name.split_once(':') {
        Some(("login", name)) => format!("{name} (login on the machine)"),
        Some(("unverified", name)) => format!("{name} (as stated, not verified)"),
        Some(_) | None => name.to_owned(),
    }
}

impl LiveReport {
    fn head(&self, report: &Report) -> Block {
        let mut facts =
            vec![("Federation", self.federation.clone()), ("Region", self.region.clone())];
        facts.extend(self.stand_in.clone().map(|region| ("Stand-in", region)));
        let signer = self
            .signed_by
            .as_ref()
            .map(|region| format!("{region}, a region that stayed in service"));
        facts.extend([
            ("Date", format!("{}, planned for {} s", time(self.began_at), self.planned_s)),
            ("End", self.ending(report.seconds)),
            ("Operator", operator(&self.began_by)),
            ("Signed by", signer.unwrap_or_else(|| "not signed".to_owned())),
            ("Promise", report.hypothesis.clone()),
        ]);
        Block::Facts(facts)
    }

    fn details(&self) -> Vec<Block> {
        let probe = self.probe.iter().map(
            |ProbeFigures { url, client, calls, failed, last_fault, .. }| {
                let fault = last_fault.clone().unwrap_or_else(|| "none".to_owned());
                vec![
                    format!("`{url}`"),
                    format!("`{client}`"),
                    calls.to_string(),
                    failed.to_string(),
                    fault,
                ]
            },
        );
        let gateways = self.gateways.iter().map(|figures| {
            let GatewayFigures { gateway, asked_at_home, allowed, denied, undecided, lost } =
                figures;
            let counts = [asked_at_home, allowed, denied, undecided, lost].map(ToString::to_string);
            [format!("`{gateway}`")].into_iter().chain(counts).collect()
        });
        let clients = self.clients.iter().filter(|client| client.has_asked()).map(|figures| {
            let ClientFigures { client, waited_s, observed_s, tokens, failed, rejected } = figures;
            let seconds = |time: &Option<f64>, absent: &str| {
                time.map_or_else(|| absent.to_owned(), |time| format!("{time:.1} s"))
            };
            vec![
                format!("`{client}`"),
                seconds(waited_s, "not measured"),
                seconds(observed_s, "no log"),
                tokens.to_string(),
                failed.to_string(),
                rejected.to_string(),
            ]
        });
        let interrupted =
            self.did_not_survive.iter().map(|InterruptedFeature { what, affected, requests }| {
                let requests =
                    requests.map_or_else(|| "not counted".to_owned(), |count| count.to_string());
                vec![what.clone(), affected.join(", "), requests]
            });
        let machines =
            self.machines.iter().filter(|machine| !machine.is_of_stand_in).map(|machine| {
                let out = machine
                    .out_s
                    .map_or_else(|| "not seen".to_owned(), |out| format!("{out:.0} s"));
                let figures = machine.gap.map(|gap| format!("incomplete: it {}", gap.as_str()));
                vec![
                    format!("`{}`", machine.machine),
                    out,
                    machine.refused.to_string(),
                    machine.served.to_string(),
                    figures.unwrap_or_else(|| "complete".to_owned()),
                ]
            });
        let of_machines =
            ["Machine", "Out of service", "Token requests refused", "Served", "Figures"];
        let of_gateways = [
            "Gateway",
            "Asked at home",
            "Allowed by the stand-in",
            "Denied there",
            "Undecided there",
            "Lost",
        ];
        let of_clients = [
            "Client",
            "Waited",
            "Waited, by its own log",
            "Tokens of the stand-in",
            "Failures there",
            "Rejected there",
        ];
        let sections = [
            section(
                "Calls of the service",
                &["Address", "Client", "Calls", "Failed", "Last failure"],
                probe,
            ),
            section("Requests at gateways", &of_gateways, gateways),
            section("Clients", &of_clients, clients),
            section("Machines of the region", &of_machines, machines),
            section(
                "What a stand-in cannot do",
                &["Function", "Affects", "Refused requests"],
                interrupted,
            ),
        ];
        sections.into_iter().flatten().collect()
    }

    fn signature(&self) -> Vec<Block> {
        let Some(signer) = &self.signed_by else { return Vec::new() };
        vec![
            Block::Heading("How to check the signature"),
            Block::Paragraph(format!(
                "Keep `report.html`, `report.json` and `report.jwt` together, and run these commands where the region \
                 file of any node of the federation is. `REPORT` is the directory of the three files. The first must print \"signed by {signer}\". The second must print \
                 the value of `html_sha256` in `report.json`."
            )),
            Block::Code(
                "exequatur audit verify REPORT/report.jwt --file REPORT/report.json\nsha256sum REPORT/report.html",
            ),
            Block::Paragraph(format!(
                "The signature shows that the files have not changed since {signer} recorded their digest in its \
                 audit log. It does not vouch for the figures. Compare them with the record `drill_ended` in the \
                 audit log of {}.",
                self.region
            )),
        ]
    }
}

impl Report {
    /// Returns the title without the verdict.
    fn title(&self) -> String {
        let Some(live) = &self.live else { return self.drill.clone() };
        let began = date(live.began_at);
        format!(
            "Drill {} of {}, {}",
            self.drill,
            live.region,
            began.split('T').next().unwrap_or_default()
        )
    }

    fn blocks(&self) -> Vec<Block> {
        let live = self.live.as_ref();
        let mut blocks = vec![
            live.map_or_else(|| Block::Paragraph(self.hypothesis.clone()), |live| live.head(self)),
        ];
        let invalid = self.invalid_because.iter();
        blocks.extend(
            invalid.map(|reason| Block::Paragraph(format!("The result is invalid: {reason}."))),
        );
        let criteria =
            self.criteria.iter().map(|Criterion { requirement, finding, ok, tested, .. }| {
                let result = match (ok, tested) {
                    (false, _) => "not met",
                    (true, false) => "not tested",
                    (true, true) => "met",
                };
                vec![requirement.clone(), finding.clone(), result.to_owned()]
            });
        blocks.extend(section("Criteria", &["Requirement", "Found", "Result"], criteria));
        blocks.push(Block::Charts);
        if !self.not_tested.is_empty() {
            blocks.extend([
                Block::Heading("What was not tested"),
                Block::List(self.not_tested.clone()),
            ]);
        }
        if let Some(live) = live {
            blocks.extend(live.details());
        } else {
            let faults = self.timeline.iter().map(|Line { from, until, what }| {
                vec![format!("{from:.1} s"), format!("{until:.1} s"), what.clone()]
            });
            blocks.extend(section("Faults", &["Since", "Until", "Fault"], faults));
            blocks.push(Block::Paragraph(self.summary()));
        }
        let requests = self.availability.iter().map(|availability| {
            let Availability { region, class, requests, failed, error_budget_used, .. } =
                availability;
            let used = format!("{:.1} %", error_budget_used * 100.0);
            vec![
                region.clone(),
                class.plural().to_owned(),
                requests.to_string(),
                failed.to_string(),
                used,
            ]
        });
        let head = [
            "Region",
            "Kind",
            "Requests",
            "Not served",
            "Share of a month's error budget (99.9 %)",
        ];
        blocks.extend(section("Requests by region", &head, requests));
        if live.is_none_or(|live| live.ended_because != NODE_LOST) {
            blocks.extend([
                Block::Heading("Sources of the figures"),
                Block::Paragraph(self.limits.clone()),
            ]);
        }
        blocks.extend(live.into_iter().flat_map(LiveReport::signature));
        blocks
    }

    /// Returns the report in Markdown.
    #[must_use]
    pub fn markdown(&self) -> String {
        let body: String = self.blocks().iter().map(Block::markdown).collect();
        format!("# {}: {}\n{body}", markdown(&self.title()), self.verdict.word())
    }

    pub(super) fn html(&self, charts: &Charts<'_>) -> Result<String, minijinja::Error> {
        let values = json!({
            "title": self.title(),
            "verdict": self.verdict.word(),
            "blocks": self.blocks(),
            "charts": charts.template_values(),
        });
        render("report.html", include_str!("report.html"), &values)
    }

    fn summary(&self) -> String {
        let most = |times: &[f64]| times.iter().copied().fold(0.0, f64::max);
        let [noticed, elected] = [&self.noticed_s, &self.elected_s].map(|times| most(times));
        let election = match (self.noticed_s.is_empty(), self.elected_s.is_empty()) {
            (_, true) => String::new(),
            (true, false) => format!("A new leader was elected within {elected} s. "),
            (false, false) => format!(
                "The loss of a leader was detected within {noticed} s, and a new leader elected within {elected} s. "
            ),
        };
        let recovered = if self.recovery_s.is_empty() {
            String::new()
        } else {
            format!("Clients were served again within {} s. ", most(&self.recovery_s))
        };
        let visible = self.visible_ms.map_or_else(String::new, |times| {
            let Percentiles { p50, p99, p99_9, max } = times;
            format!(
                "Revocations reached the other regions after {p50} ms at p50, {p99} ms at p99, {p99_9} ms at p99.9, \
                 {max} ms at most. "
            )
        });
        format!(
            "{} requests in {:.0} s. {election}{recovered}{visible}Acknowledged but lost: {} revocations, {} s.",
            self.operations, self.seconds, self.lost.revocations, self.lost.seconds
        )
    }

    pub(super) fn junit(&self) -> Result<String, minijinja::Error> {
        let values = json!({
            "drill": self.drill,
            "seconds": self.seconds,
            "criteria": self.criteria,
            "errors": self.invalid_because,
        });
        render("junit.xml", include_str!("junit.xml"), &values)
    }
}
