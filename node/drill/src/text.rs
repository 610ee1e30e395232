//! The report as text: Markdown, HTML, and the XML of JUnit.

use std::fmt::Write as _;

use super::{
    Availability, Charts, ClientFigures, Criterion, InterruptedFeature, Line, LiveReport,
    Percentiles, Report, Verdict, date,
};

/// Returns a text for HTML and XML.
pub(super) fn escape_markup(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").replace('"', "&quot;")
}

impl LiveReport {
    /// Returns the tables about clients, and about what did not survive: for each table its head
    /// and its rows.
    fn tables(&self) -> [(Vec<&'static str>, Vec<Vec<String>>); 2] {
        let seconds = |time: Option<f64>| time.map_or_else(String::new, |time| format!("{time} s"));
        let client = |of: &ClientFigures| {
            let ClientFigures { client, waited_s, observed_s, tokens, failed } = of;
            let [waited, observed] = [waited_s, observed_s].map(|time| seconds(*time));
            vec![client.clone(), waited, observed, tokens.to_string(), failed.to_string()]
        };
        let interrupted = |of: &InterruptedFeature| {
            let InterruptedFeature { what, affected, requests } = of;
            let requests = requests.map_or_else(|| "not counted".to_owned(), |it| it.to_string());
            vec![what.clone(), affected.join(", "), requests]
        };
        [
            (
                vec!["client", "waited", "waited, by its own log", "tokens", "failed"],
                self.clients.iter().map(client).collect(),
            ),
            (
                vec!["did not survive", "affects", "refused requests"],
                self.did_not_survive.iter().map(interrupted).collect(),
            ),
        ]
    }

    fn beginning(&self) -> String {
        let Self { began_by, began_at, planned_s, ended_because, .. } = self;
        let began_at = date(*began_at);
        format!("Begun by {began_by} at {began_at}, for {planned_s} s. It ended: {ended_because}.")
    }

    fn markdown(&self) -> String {
        let mut text = format!("\n{}\n", self.beginning());
        for (head, rows) in self.tables() {
            let line = "---|".repeat(head.len());
            let _written = writeln!(text, "\n| {} |\n|{line}", head.join(" | "));
            for row in rows {
                let _written = writeln!(text, "| {} |", row.join(" | "));
            }
        }
        text
    }

    fn html(&self) -> String {
        let mut text = format!("<p>{}</p>\n", escape_markup(&self.beginning()));
        for (head, rows) in self.tables() {
            let _written = writeln!(text, "<table><tr><th>{}</tr>", head.join("<th>"));
            for row in rows {
                let cells: String =
                    row.iter().map(|cell| format!("<td>{}</td>", escape_markup(cell))).collect();
                let _written = writeln!(text, "<tr>{cells}</tr>");
            }
            text.push_str("</table>\n");
        }
        text
    }
}

impl Report {
    /// Returns the report in Markdown.
    #[must_use]
    pub fn markdown(&self) -> String {
        let mut text = format!(
            "# {}: {}\n\n{}\n\n| criterion | value | limit | |\n|---|--:|--:|---|\n",
            self.drill,
            self.verdict.word(),
            self.hypothesis
        );
        for Criterion { name, limit, value, ok } in &self.criteria {
            let word = if *ok { "holds" } else { "**does not hold**" };
            let _written = writeln!(text, "| {name} | {value} | {limit} | {word} |");
        }
        for reason in &self.invalid_because {
            let _written = writeln!(text, "\n**The result is invalid**: {reason}.");
        }
        text.push_str("\n| since | until | |\n|--:|--:|---|\n");
        for Line { from, until, what } in &self.timeline {
            let _written = writeln!(text, "| {from:.1} s | {until:.1} s | {what} |");
        }
        text.push_str(
            "\n| region | requests | served | of a month's error budget |\n|---|---|--:|--:|\n",
        );
        for Availability { region, class, served, error_budget_used } in &self.availability {
            let [served, used] = [served, error_budget_used].map(|share| share * 100.0);
            let _written =
                writeln!(text, "| {region} | {} | {served:.1} % | {used:.1} % |", class.word());
        }
        text.push_str(&self.live.as_ref().map_or_else(String::new, LiveReport::markdown));
        let _written = writeln!(text, "\n{}\n\nLimits: {}", self.summary(), self.limits);
        text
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
        let recovered = most(&self.recovery_s);
        let visible = self.visible_ms.map_or_else(String::new, |times| {
            let Percentiles { p50, p99, p99_9, max } = times;
            format!(
                "Revocations reached the other regions after {p50} ms at p50, {p99} ms at p99, {p99_9} ms at p99.9, \
                 {max} ms at most. "
            )
        });
        format!(
            "{} requests in {:.0} s. {election}Clients were served again within {recovered} s. {visible}Acknowledged \
             but lost: {} revocations, {} s.",
            self.operations, self.seconds, self.lost.revocations, self.lost.seconds
        )
    }

    pub(super) fn junit(&self) -> String {
        let failures = self.criteria.iter().filter(|criterion| !criterion.ok).count();
        let (name, tests) = (&self.drill, self.criteria.len());
        let errors = self.invalid_because.len();
        let mut xml = format!(
            "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuite name=\"{name}\" tests=\"{}\" \
             failures=\"{failures}\" errors=\"{errors}\" time=\"{}\">\n",
            tests + errors,
            self.seconds
        );
        for Criterion { name: criterion, limit, value, ok } in &self.criteria {
            let found = if *ok {
                String::new()
            } else {
                format!("<failure>{value}, not {limit}</failure>")
            };
            let _written = writeln!(
                xml,
                "  <testcase classname=\"{name}\" name=\"{criterion}\">{found}</testcase>"
            );
        }
        for reason in &self.invalid_because {
            let reason = escape_markup(reason);
            let _written = writeln!(
                xml,
                "  <testcase classname=\"{name}\" name=\"validity\"><error>{reason}</error></testcase>"
            );
        }
        xml + "</testsuite>\n"
    }

    pub(super) fn html(&self, charts: &Charts<'_>) -> String {
        let mut rows = String::new();
        for Criterion { name, limit, value, ok } in &self.criteria {
            let (class, word) = if *ok { ("ok", "holds") } else { ("bad", "does not hold") };
            let _written = writeln!(
                rows,
                "<tr><td>{name}</td><td>{value}</td><td>{limit}</td><td class=\"{class}\">{word}</td></tr>"
            );
        }
        let reasons = self.invalid_because.iter();
        let reasons: String = reasons
            .map(|reason| format!("<p class=\"bad\">{}</p>", escape_markup(reason)))
            .collect();
        let mut served_rows = String::new();
        for Availability { region, class, served, error_budget_used } in &self.availability {
            let [served, used] = [served, error_budget_used].map(|share| share * 100.0);
            let _written = writeln!(
                served_rows,
                "<tr><td>{}</td><td>{}</td><td>{served:.1} %</td><td>{used:.1} %</td></tr>",
                escape_markup(region),
                class.word()
            );
        }
        format!(
            include_str!("report.html"),
            drill = self.drill,
            verdict = self.verdict.word(),
            class = if self.verdict == Verdict::Pass { "ok" } else { "bad" },
            hypothesis = escape_markup(&self.hypothesis),
            reasons = reasons,
            rows = rows,
            charts = charts.all(),
            live = self.live.as_ref().map_or_else(String::new, LiveReport::html),
            served = served_rows,
            summary = self.summary(),
            limits = escape_markup(&self.limits),
        )
    }
}
