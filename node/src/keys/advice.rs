//! `exequatur keys advice`: shows what services may lack after a change of keys, and the tokens that
//! make them fetch the JWK set.

use std::io::{self, Write};

use clap::Args;
use exequatur_server::admin::keys::{GetKeyAdvice, KeyAdvice, RefetchToken, YoungKey};

use crate::{CliError, Output, connection::Connection};

#[derive(Debug, Args)]
#[command(after_help = "\
`exequatur keys revoke` prints the same. The command asks a running node, and changes nothing.

It names each key that signs access tokens although it was published less than 17 minutes ago.
Verifiers that fetch the JWK set only by a timer, such as jwx, may refuse its tokens until the time
shown. Restart them to end that earlier.

It also prints tokens with an unknown `kid`. Services that fetch the JWK set only for such a token,
such as go-oidc, Kubernetes and Vault, accept a revoked key until they get one. Send it to each
instance as you would send an access token, and expect a refusal. Send it again five minutes later,
because some services fetch no more often. The tokens are no secret: no key has signed them. They
have their effect for a day.

Example:
  exequatur keys advice --output json | jq -r '.refetch_tokens[].token'")]
pub(in super::super) struct Advice {
    #[command(flatten)]
    connection: Connection,
}

impl Advice {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let advice = self.connection.send(&GetKeyAdvice {})?;
        output.result(&advice, |out| write(&advice, out))
    }
}

/// Writes the advice as text.
pub(super) fn write(advice: &KeyAdvice, out: &mut dyn Write) -> io::Result<()> {
    for YoungKey { kid, purpose, refused_until } in &advice.young_keys {
        writeln!(
            out,
            "warning: the {} key {kid} signs, but was published less than 17 minutes ago. Verifiers that \
             fetch keys only by a timer, such as jwx, may refuse new tokens until {refused_until}: \
             restart them",
            purpose.as_str()
        )?;
    }
    if advice.refetch_tokens.is_empty() {
        return writeln!(out, "no resource gets tokens that a service could verify offline");
    }
    if advice.revoked_keys.is_empty() {
        writeln!(
            out,
            "the ledger has no revoked key of this region's JWK sets. These tokens, which no key has signed, \
             make services such as go-oidc, Kubernetes and Vault fetch the keys again"
        )?;
    } else {
        writeln!(
            out,
            "services that fetch keys only for an unknown `kid`, such as go-oidc, Kubernetes and Vault, may \
             keep a revoked key. Send each instance its token now, and again in five minutes. It refuses the \
             token, which no key has signed. `exequatur keys advice` prints such tokens again"
        )?;
    }
    for RefetchToken { issuer, resources, token } in &advice.refetch_tokens {
        writeln!(out, "\nfor {} (issuer {issuer}):\n{token}", resources.join(", "))?;
    }
    Ok(())
}
