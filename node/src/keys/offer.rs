//! `exequatur keys offer`: writes a public key with which another region encrypts shared keys.

use std::path::PathBuf;

use clap::Args;
use exequatur_cluster::identity::{draw_offered, federation_digest, make_offer, offered_key};
use exequatur_exchange::seal::OfferContent;
use exequatur_issuance::secrets::OFFERED;
use exequatur_membership::Membership;
use serde_json::json;

use super::{
    super::{CliError, Files, Output, run::runtime},
    identity, key_store, refuse_existing, write,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The file contains no secret. Copy it to the other region, and run `exequatur keys share` there.
You can use the same file for every region.

Example:
  exequatur keys offer --out us-east.offer --config region.toml")]
pub(in super::super) struct Offer {
    /// File to write.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    #[command(flatten)]
    files: Files,
}

impl Offer {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        refuse_existing(&self.out)?;
        let configured = self.files.load_or_copy()?;
        let membership = Membership::from_config(&configured)?;
        let store = key_store(&configured)?;
        let signer = identity(store.as_ref())?;
        let secret = match store.secret(OFFERED)? {
            Some(secret) => secret,
            None => {
                let secret = draw_offered()?;
                store.keep_secret(OFFERED, &secret)?;
                secret
            }
        };
        let offering = OfferContent {
            federation: federation_digest(&membership.federation().name),
            region: membership.number,
            key: offered_key(&secret)?,
        };
        let offer = runtime()?.block_on(make_offer(signer.as_ref(), offering))?;
        write(&self.out, &offer.seal())?;
        let region = configured.compiled.policy.region.as_str();
        let offer = self.out.display().to_string();
        output.result(&json!({ "region": region, "offer": offer }), |out| {
            writeln!(out, "the offer of `{region}` is in `{offer}`")?;
            writeln!(out, "copy the file to the region that will share a key, and run there")?;
            writeln!(out, "  exequatur keys share FILE --out KEY_FILE")
        })
    }
}
