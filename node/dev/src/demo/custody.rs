//! The story `keys`: a region revokes a signing key that may have been stolen, and continues with
//! the spare key, while clients continue to request tokens.

use std::{cell::Cell, io};

use serde_json::{Value, json};

use super::{
    journey::{JourneyContext, JourneyError},
    page::{Cell as Column, Page, Tone},
    stolen::KeyReplacement,
};

/// Widths of the columns for a key's purpose, id and state.
const KEY: [usize; 3] = [20, 45, 12];

/// The results of the story.
pub(crate) struct Custody {
    /// The region's keys before the revocation, each with `purpose`, `kid` and `state`.
    before: Vec<Value>,
    after: Vec<Value>,
    ended: KeyReplacement,
    /// Number of tokens that clients received in the meantime, without a retry.
    exchanged: u32,
}

impl JourneyContext<'_> {
    /// Revokes the signing key of the region, while a client requests one token after the other.
    ///
    /// # Errors
    /// A request or a command failed.
    pub(crate) async fn keep_keys(&self) -> Result<Custody, JourneyError> {
        let at = self.discover().await?;
        let before = self.keys().await?;
        let ended = Cell::new(false);
        let exchanged = Cell::new(0);
        let client = async {
            while !ended.get() {
                self.exchange(&at, &self.mint(&[]).await?).await?;
                exchanged.set(exchanged.get() + 1);
            }
            Ok::<_, JourneyError>(())
        };
        let operator = async {
            let acted = self.lose_key(&at).await;
            ended.set(true);
            acted
        };
        let (acted, served) = tokio::join!(operator, client);
        served?;
        Ok(Custody { before, after: self.keys().await?, ended: acted?, exchanged: exchanged.get() })
    }

    async fn keys(&self) -> Result<Vec<Value>, JourneyError> {
        let listing = self.program.run(&["keys", "list", "--output", "json"]).await?;
        let mut keys: Vec<Value> = serde_json::from_str(&listing).unwrap_or_default();
        keys.retain(|key| key.get("region").is_some_and(|of| of == self.layout.site.name));
        Ok(keys)
    }
}

impl Custody {
    /// Returns the results as a JSON object.
    pub(super) fn report(&self) -> Value {
        json!({
            "before": self.before,
            "revoked": self.ended.kid,
            "successor": self.ended.successor,
            "after": self.after,
            "exchanged_meanwhile": self.exchanged,
        })
    }

    /// Prints the story.
    pub(super) fn print(&self, page: &mut Page<'_>) -> io::Result<()> {
        page.heading("1  The region has these keys")?;
        page.note("exequatur keys list")?;
        page.gap()?;
        keys(page, &self.before)?;
        page.gap()?;
        let words = "One key signs access tokens. The region also publishes a spare one, so that all \
                     verifiers have it before it signs.";
        page.paragraph(words, Tone::Plain)?;
        page.heading("2  An operator revokes a possibly stolen signing key")?;
        page.note("exequatur keys revoke KID")?;
        page.gap()?;
        page.paragraph(
            &format!(
                "{} is revoked. All regions refuse the tokens that it signed.",
                self.ended.kid
            ),
            Tone::Bad,
        )?;
        let words = format!("{}, the spare key, signs new tokens.", self.ended.successor);
        page.paragraph(&words, Tone::Good)?;
        let took = self.ended.took.as_secs_f64();
        page.paragraph(
            &format!("Both changes took effect in every region after {took:.1} s."),
            Tone::Plain,
        )?;
        page.heading("3  The region now has these keys")?;
        page.note("exequatur keys list")?;
        page.gap()?;
        keys(page, &self.after)?;
        page.gap()?;
        let words = format!(
            "Meanwhile, clients received {} tokens. The region refused no request.",
            self.exchanged
        );
        page.paragraph(&words, Tone::Good)
    }
}

fn keys(page: &mut Page<'_>, keys: &[Value]) -> io::Result<()> {
    for key in keys {
        let text = |name| key.get(name).and_then(Value::as_str).unwrap_or_default();
        let [purpose, kid, state] = KEY;
        let tone = match text("state") {
            "active" => Tone::Good,
            "revoked" => Tone::Bad,
            _ => Tone::Plain,
        };
        page.row(&[
            Column::new(text("purpose"), Tone::Dim, purpose),
            Column::new(text("kid"), Tone::Plain, kid),
            Column::new(text("state"), tone, state),
        ])?;
    }
    Ok(())
}
