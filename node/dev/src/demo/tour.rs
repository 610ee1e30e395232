//! The story `tour`: what each region sees of a user, a revocation, and the loss of a region. It fits
//! in 70 lines, with those of the start.

use std::{collections::BTreeSet, io, time::Duration};

use exequatur_policy::residency::is_protocol_claim;
use http::StatusCode;
use serde_json::{Map, Value, json};

use super::{
    DemoError,
    configuration::{OTHER_REGION, REGION, SITES},
    federation::Regions,
    files::FAILOVER_AFTER,
    journey::{Endpoints, JourneyContext, JourneyError, LEAVER},
    page::{Cell, Page, Tone, cut},
    program::Program,
    propagation::{Spread, ready_within},
    report::milliseconds,
    requests::unverified_claims,
    story::{fact, text},
};
use crate::kit::{Node, PATIENCE, REGION_FILE};

/// Widths of a claim's name, and of its value in each of three tokens.
const WIDTHS: [usize; 4] = [18, 23, 21, 21];

/// The interval between two looks at the status.
const LOOK_EVERY: Duration = Duration::from_millis(250);

type Claims = Map<String, Value>;

/// The results of the tour.
pub(super) struct Tour {
    /// The claims of one user's tokens: the provider's, at home, and in the other region.
    claims: [Claims; 3],
    /// The error of a request for a border grant to the third region.
    no_border: String,
    logout: Spread,
    stand_in: StandIn,
    status_page: String,
    /// The command that brings the lost region back into service.
    next: String,
}

/// What the stand-in has answered.
struct StandIn {
    /// The time from the loss until its first token.
    took: Duration,
    claims: Claims,
    /// The error for the login that was revoked before.
    refusal: String,
}

impl JourneyContext<'_> {
    pub(super) async fn tour(
        &self,
        nodes: &[Node],
        regions: &mut Regions<'_>,
    ) -> Result<Tour, DemoError> {
        let [_, other, third] = nodes else { return Err(DemoError::NoRegion) };
        let endpoints = self.discover().await?;
        let login = self.mint(&[]).await?;
        let border = self.cross(&endpoints).await?;
        let token = self.exchange(&endpoints, &login).await?.access_token;
        let at_home = self.verify(&endpoints, &token).await?.claims;
        let no_border = self.refused_grant(&endpoints, &login, &third.file.issuer).await?;
        let ended = self.mint(&[("sub", LEAVER)]).await?;
        let logout = self.log_out(&endpoints).await?;
        let token = format!("{}/for/{REGION}/token", other.file.issuer);
        let there = Endpoints { token, ..endpoints };
        self.wait_until_protected(third).await;
        let failover = async { Ok(self.fail_over(&there, [&login, &ended]).await?) };
        let program = other.program.display();
        let config = other.path(REGION_FILE);
        Ok(Tour {
            claims: [border.global_claims, at_home, border.regional_claims],
            no_border,
            logout,
            stand_in: regions.without_first(failover).await?,
            status_page: format!("http://{}/", other.file.operations),
            next: format!(
                "{program} region return {REGION} --operator demo --config {}",
                config.display()
            ),
        })
    }

    /// Waits until a node's status says that the first region would fail over by itself. The regions have
    /// only just approved that. If it never does, the loss of the region shows why.
    async fn wait_until_protected(&self, node: &Node) {
        let program = Program(node.clone());
        let started = self.seams.clock.monotonic();
        while self.seams.clock.monotonic().saturating_sub(started) < PATIENCE
            && !program
                .run(&["status"])
                .await
                .is_ok_and(|said| said.contains("automatically after"))
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until the stand-in serves the users of the region that has just been killed.
    async fn fail_over(
        &self,
        at: &Endpoints,
        [login, ended]: [&str; 2],
    ) -> Result<StandIn, JourneyError> {
        let lost = self.seams.clock.monotonic();
        let ask = async || self.ask_for_token(at, login).await;
        ready_within(self.seams, ask, |answer| answer.status != StatusCode::SERVICE_UNAVAILABLE)
            .await?;
        let token = self.exchange(at, login).await?.access_token;
        Ok(StandIn {
            took: self.seams.clock.monotonic().saturating_sub(lost),
            claims: unverified_claims("regional", &token)?,
            refusal: self.refused(at, ended).await?.error_id,
        })
    }
}

impl Tour {
    /// Prints the story. If the regions keep running, it ends with what to do with them.
    pub(super) fn print(&self, page: &mut Page<'_>, keeps_running: bool) -> io::Result<()> {
        self.print_claims(page)?;
        page.heading(&format!("2  An operator in {REGION} revokes a second user"))?;
        page.note("exequatur revoke subject --upstream global --from FILE")?;
        page.gap()?;
        for (region, took) in &self.logout.refused {
            let refuses = format!("refuses the user's token after {} ms", took.as_millis());
            fact(page, region, &refuses, Tone::Bad)?;
        }

        let StandIn { took, claims, refusal } = &self.stand_in;
        page.heading(&format!("3  {REGION} is lost, and {OTHER_REGION} stands in"))?;
        let after = FAILOVER_AFTER.as_secs();
        page.note(&format!("no command: its file has failover = {{ after = \"{after}s\" }}"))?;
        page.gap()?;
        let served = format!("gets a token {:.0} s after the loss", took.as_secs_f64());
        fact(page, "the first user", &served, Tone::Good)?;
        for name in ["iss", "sub"] {
            let value = claims.get(name).map(text).unwrap_or_default();
            let is_same = claims.get(name) == self.claims[1].get(name);
            let note = if is_same { ", as at home" } else { "" };
            fact(page, &format!("  {name}"), &format!("{value}{note}"), Tone::Plain)?;
        }
        fact(page, "the second user", &format!("is still refused: {refusal}"), Tone::Bad)?;
        if keeps_running {
            page.heading(&format!("Status page, until you press Ctrl-C: {}", self.status_page))?;
            page.heading(&format!(
                "Next: {REGION} runs again. Return it to service, and watch the page:"
            ))?;
            page.verbatim(&self.next)?;
        }
        page.flush()
    }

    fn print_claims(&self, page: &mut Page<'_>) -> io::Result<()> {
        page.heading("1  What the services of each region see of one user")?;
        page.gap()?;
        let mut row = |texts: [String; 4], tone: Tone| {
            let texts: Vec<_> =
                texts.iter().zip(WIDTHS).map(|(text, to)| (cut(text, to), to)).collect();
            let tone = |text: &str| if text == "-" { Tone::Dim } else { tone };
            page.row(
                &texts
                    .iter()
                    .map(|(text, to)| Cell::new(text, tone(text), *to))
                    .collect::<Vec<_>>(),
            )
        };
        let home = format!("{REGION} (home)");
        let abroad = format!("{OTHER_REGION} (border)");
        row([String::new(), "provider's token".to_owned(), home, abroad], Tone::Bold)?;
        let mut shown = BTreeSet::new();
        let names = self.claims.iter().flat_map(Map::keys);
        let names = names.filter(|name| !is_protocol_claim(name) && shown.insert(*name));
        for name in std::iter::once("sub").chain(names.map(String::as_str)) {
            let value = |claims: &Claims| claims.get(name).map_or_else(|| "-".to_owned(), text);
            let [global, home, abroad] = self.claims.each_ref().map(value);
            row([name.to_owned(), global, home, abroad], Tone::Plain)?;
        }
        page.gap()?;
        page.note(&format!(
            "Claims cross a border only by a rule. None leads to {}: {}",
            SITES[2].name, self.no_border
        ))
    }

    pub(super) fn report(&self) -> Value {
        let [global, home, abroad] = &self.claims;
        let stand_in = &self.stand_in;
        json!({
            "claims": { "global": global, "home": home, "abroad": abroad, "stand_in": stand_in.claims },
            "revocation_ms": milliseconds(self.logout.acknowledged),
            "failover_ms": milliseconds(stand_in.took),
            "status_page": self.status_page,
            "next": self.next,
        })
    }
}
