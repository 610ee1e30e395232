//! The story `tour`: what each region sees of a user, a revocation, and the loss of a region. It fits
//! in 70 lines, with those of the start.

use std::{collections::BTreeSet, io, time::Duration};

use exequatur_policy::residency::is_protocol_claim;
use serde_json::{Map, Value, json};
use tokio::task::block_in_place;

use super::{
    DemoError,
    configuration::{OTHER_REGION, REGION, SITES, STAND_IN},
    federation::Regions,
    files::FAILOVER_AFTER,
    journey::{Endpoints, JourneyContext, JourneyError, LEAVER},
    page::{Cell, Page, Tone, cut},
    propagation::{Spread, ready_within},
    report::milliseconds,
    story::{fact, text},
};
use crate::kit::{Balancer, KitError, Node, REGION_FILE, wait_for};

/// Widths of a claim's name, and of its value in each of three tokens.
const WIDTHS: [usize; 4] = [18, 23, 21, 21];

type Claims = Map<String, Value>;

/// The results of the tour.
pub(super) struct Tour {
    /// The claims of one user's tokens: the provider's, at home, and in the other region.
    claims: [Claims; 3],
    /// The error of a request for a border grant to the stand-in.
    no_border: String,
    logout: Spread,
    failover: Failover,
    status_page: String,
    /// The command that brings the lost region back into service.
    next: String,
}

/// What the lost region's address has answered, with the stand-in behind it.
struct Failover {
    /// The time from the loss until the first token.
    took: Duration,
    /// The claims of that token, verified with the keys at the same address.
    claims: Claims,
    /// The error for the login that was revoked before.
    refusal: String,
    /// The numbers of requests that the balancer has sent to the stand-in: before the loss, and in all.
    requests: [u64; 2],
}

/// The tokens that the clients have got before the loss.
#[derive(Clone, Copy)]
struct EarlierTokens<'t> {
    /// The provider's token of the first user.
    login: &'t str,
    /// The first user's token of the home region.
    regional: &'t str,
    /// The provider's token of the user who was revoked.
    ended: &'t str,
}

impl JourneyContext<'_> {
    pub(super) async fn tour(
        &self,
        nodes: &[Node],
        balancer: &Balancer,
        regions: &mut Regions<'_>,
    ) -> Result<Tour, DemoError> {
        let [_, other, stand_in] = nodes else { return Err(DemoError::NoRegion) };
        block_in_place(|| balancer.wait_for_home())?;
        let endpoints = self.discover().await?;
        let login = self.mint(&[]).await?;
        let border = self.cross(&endpoints).await?;
        let token = self.exchange(&endpoints, &login).await?.access_token;
        let at_home = self.verify(&endpoints, &token).await?.claims;
        let no_border = self.refused_grant(&endpoints, &login, &stand_in.file.issuer).await?;
        let ended = self.mint(&[("sub", LEAVER)]).await?;
        let logout = self.log_out(&endpoints).await?;
        block_in_place(|| wait_until_protected(other))?;
        let earlier = EarlierTokens { login: &login, regional: &token, ended: &ended };
        let before = balancer.requests_to_stand_ins();
        let failover = async { Ok(self.fail_over(&endpoints, earlier, balancer, before).await?) };
        let program = other.program.display();
        let config = other.path(REGION_FILE);
        Ok(Tour {
            claims: [border.global_claims, at_home, border.regional_claims],
            no_border,
            logout,
            failover: regions.without_first(failover).await?,
            // This region's page shows both the border and the failover.
            status_page: format!("http://{}/", other.file.operations),
            next: format!(
                "{program} region return {REGION} --operator demo --config {}",
                config.display()
            ),
        })
    }

    /// Waits until the address of the region that has just been killed issues tokens again. The client and
    /// the service use the same endpoints as before, and know nothing of the stand-in.
    async fn fail_over(
        &self,
        at: &Endpoints,
        earlier: EarlierTokens<'_>,
        balancer: &Balancer,
        requests_before: u64,
    ) -> Result<Failover, JourneyError> {
        let lost = self.seams.clock.monotonic();
        let ask = async || self.ask_for_token(at, earlier.login).await;
        // The balancer answers 502 until it has noticed the loss, and then 503.
        ready_within(self.seams, ask, |answer| !answer.status.is_server_error()).await?;
        let token = self.exchange(at, earlier.login).await?.access_token;
        let took = self.seams.clock.monotonic().saturating_sub(lost);
        let claims = self.verify(at, &token).await?.claims;
        self.introspect(at, earlier.regional, true, "at the stand-in").await?;
        let refusal = self.refused(at, earlier.ended).await?.error_id;
        let requests = [requests_before, balancer.requests_to_stand_ins()];
        Ok(Failover { took, claims, refusal, requests })
    }
}

/// Waits until a node's status says that the first region would fail over by itself. The regions have
/// only just approved that.
fn wait_until_protected(node: &Node) -> Result<(), KitError> {
    wait_for("an automatic failover in `exequatur status`", || match node.output(&["status"]) {
        Ok(status) if !status.out.contains("automatically after") => Err(status.out),
        result => Ok(result.map(drop)),
    })?
}

impl Tour {
    /// Prints the story. If the regions keep running, it ends with what to do with them.
    pub(super) fn print(&self, page: &mut Page<'_>, keeps_running: bool) -> io::Result<()> {
        self.print_claims(page)?;
        page.heading(&format!("2  An operator in {REGION} revokes a second user"))?;
        page.note("exequatur revoke subject --provider global --from FILE")?;
        page.gap()?;
        for (region, took) in &self.logout.refused {
            let refuses = format!("refuses the user's token after {} ms", took.as_millis());
            fact(page, region, &refuses, Tone::Bad)?;
        }

        self.print_failover(page)?;
        if keeps_running {
            page.heading(&format!("Status page, until you press Ctrl-C: {}", self.status_page))?;
            page.heading(&format!(
                "Next: {REGION} runs again. Return it to service, and watch the page:"
            ))?;
            page.verbatim(&self.next)?;
        }
        page.flush()
    }

    fn print_failover(&self, page: &mut Page<'_>) -> io::Result<()> {
        let Failover { took, claims, refusal, requests: [before, all] } = &self.failover;
        let jurisdiction = SITES[2].jurisdiction;
        page.heading(&format!("3  {REGION} is lost, and {STAND_IN} ({jurisdiction}) stands in"))?;
        let after = FAILOVER_AFTER.as_secs();
        page.note(&format!("no command: its file has failover = {{ after = \"{after}s\" }}"))?;
        page.note("Its balancer keeps its address, so clients and services change nothing.")?;
        page.gap()?;
        let served = format!("gets a token {:.0} s after the loss", took.as_secs_f64());
        fact(page, "the first user", &served, Tone::Good)?;
        for name in ["iss", "sub"] {
            let value = claims.get(name).map(text).unwrap_or_default();
            let is_same = claims.get(name) == self.claims[1].get(name);
            let note = if is_same { ", as at home" } else { "" };
            fact(page, &format!("  {name}"), &format!("{value}{note}"), Tone::Plain)?;
        }
        fact(page, "a service", "accepts it, and knows only the issuer and its /jwks", Tone::Good)?;
        fact(page, "an earlier token", "is still active", Tone::Good)?;
        fact(page, "the second user", &format!("is still refused: {refusal}"), Tone::Bad)?;
        page.gap()?;
        let seen = format!(
            "The price: {STAND_IN} has the rules of {REGION} and its secret for pseudonyms. It got \
             {before} requests of clients before the loss, and {} since. Those show it the provider's \
             whole token and the clients' secrets.",
            all.saturating_sub(*before)
        );
        page.paragraph(&seen, Tone::Dim)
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
            "Services elsewhere get claims only by a rule. None leads to {STAND_IN}: {}",
            self.no_border
        ))
    }

    pub(super) fn report(&self) -> Value {
        let [global, home, abroad] = &self.claims;
        let failover = &self.failover;
        json!({
            "claims": { "global": global, "home": home, "abroad": abroad, "stand_in": failover.claims },
            "revocation_ms": milliseconds(self.logout.acknowledged),
            "failover_ms": milliseconds(failover.took),
            "status_page": self.status_page,
            "next": self.next,
        })
    }
}
