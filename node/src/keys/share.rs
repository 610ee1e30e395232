//! `exequatur keys share`: writes a key for another region, encrypted with the public key of its
//! offer.

use std::path::{Path, PathBuf};

use clap::Args;
use exequatur_cluster::identity::{
    check_offer, federation_digest, make_share, make_stand_in_share, read_document, seal_stand_in,
    seal_to,
};
use exequatur_core::{
    fixed::Digest,
    region::{RegionId, RegionNumber},
};
use exequatur_exchange::seal::{KeyVersion, OfferContent, Route};
use exequatur_issuance::secrets::{DIGEST, PAIRWISE, border, newest_version, next_version};
use exequatur_keystore::Signer;
use exequatur_membership::Membership;
use exequatur_policy::config::CompiledConfig;
use serde_json::json;

use super::{
    super::action_log::ActionLog,
    super::files::{compile, follow},
    super::{CliError, Exit, Output, connection::Connection, run::runtime},
    file_refused_error, identity, key_store, refuse_existing, write,
};

#[derive(Debug, Args)]
#[command(after_help = "\
A region in `introspect_in` of a resource, or in `to` of a `[[transfer]]`, needs a key to decrypt
its part of tokens and border grants. This command creates the key if there is none, and writes it
to a file that only that region can decrypt. Run `exequatur keys take` there first. Then restart
the nodes here: from then on they encrypt with the key.

With --stand-in, the other region gets the secrets that it needs to serve this region's users
while this region is out of service. Users keep their `sub`, and blocked users stay blocked. These
secrets also let the other region test guesses about who a user is. So only regions in `stand_ins`
in federation.toml are accepted, and of another jurisdiction only if `served_under` names it.

The audit log records the hand-over first (`share_key`). Without that record, no file is written.

Examples:
  exequatur keys share us-east.offer --out eu-us.key --config region.toml
  exequatur keys share us-east.offer --stand-in --out eu-us.people --config region.toml")]
pub(in super::super) struct Share {
    /// The other region's offer, from `exequatur keys offer`.
    offer: PathBuf,
    /// File to write.
    #[arg(long, value_name = "FILE")]
    out: PathBuf,
    /// Create a new version of the key, even if one exists.
    #[arg(long)]
    renew: bool,
    /// Share the secrets for standing in for this region instead.
    #[arg(long, conflicts_with = "renew")]
    stand_in: bool,
    #[command(flatten)]
    connection: Connection,
}

impl Share {
    pub(in super::super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        refuse_existing(&self.out)?;
        let sources = self.connection.files().read()?;
        // A stand-in must be one by the policy in force, not only by this machine's file.
        let configured = if self.stand_in { follow(sources)? } else { compile(sources)? };
        let membership = Membership::from_config(&configured)?;
        let (settings, here) = (membership.federation(), membership.number);
        let frame = read_document(&self.offer)?;
        let (offering, reader) =
            check_offer(&frame, settings, here).map_err(|e| file_refused_error(&self.offer, &e))?;
        let store = key_store(&configured)?;
        let signer = identity(store.as_ref())?;
        let federation = federation_digest(&settings.name);
        let log = ActionLog {
            connection: &self.connection,
            configured: &configured,
            store: store.as_ref(),
        };
        if self.stand_in {
            check_stand_in(&configured.compiled, reader)?;
            self.share_stand_in_secrets(offering, federation, here, reader, &log, signer.as_ref())?;
            return report_stand_in(output, reader, &self.out);
        }
        let name = border(here, offering.region);
        let newest = newest_version(store.as_ref(), &name)?;
        let kept = newest.filter(|_| !self.renew);
        let made = kept.is_none();
        let version: KeyVersion = match &kept {
            Some((version, _)) => *version,
            None => next_version(store.as_ref(), &name)?.0,
        };
        let name = format!("{name}{version}");
        log.record_share(&name, reader.as_str())?;
        let secret = match kept {
            Some((_, secret)) => secret,
            None => store.create_secret(&name)?,
        };
        let route = Route {
            federation,
            source: here,
            reader: offering.region,
            version: version.number(),
            offered: offering.digest(),
        };
        let handover =
            seal_to(&offering, route, &secret).map_err(|e| file_refused_error(&self.offer, &e))?;
        let share = runtime()?
            .block_on(make_share(signer.as_ref(), handover))
            .map_err(|e| CliError::new(Exit::Local, e))?;
        write(&self.out, &share.seal())?;
        let (region, secret) = (reader.as_str(), name);
        let key = self.out.display().to_string();
        let shared = json!({ "region": region, "secret": secret, "made": made, "key": key });
        output.result(&shared, |out| {
            if made {
                writeln!(out, "made secret {secret}")?;
            }
            writeln!(
                out,
                "it is in `{key}`, encrypted for `{region}`: copy the file there, and run"
            )?;
            writeln!(out, "  exequatur keys take FILE")?;
            writeln!(out, "restart the nodes there, then those here")
        })
    }

    /// Returns the key for pseudonyms and all keys for digests. Revocations under older keys are
    /// still in force.
    fn share_stand_in_secrets(
        &self,
        offering: OfferContent,
        federation: Digest,
        here: RegionNumber,
        reader: &RegionId,
        log: &ActionLog<'_>,
        signer: &dyn Signer,
    ) -> Result<(), CliError> {
        let store = log.store;
        let secret = |name: &str| {
            let secret = store.secret(name)?;
            secret.ok_or_else(|| CliError::new(Exit::Local, missing_secret_message(name)))
        };
        let newest = newest_version(store, DIGEST)?;
        let version = newest.map_or(1, |(version, _)| version.number());
        let digests = (1..=version).map(|version| format!("{DIGEST}{version}"));
        let names: Vec<String> = std::iter::once(PAIRWISE.to_owned()).chain(digests).collect();
        let secrets = names.iter().map(|name| secret(name)).collect::<Result<Vec<_>, _>>()?;
        log.record_share(&names.join(", "), reader.as_str())?;
        let (source, reader, offered) = (here, offering.region, offering.digest());
        let route = Route { federation, source, reader, version, offered };
        let handover = seal_stand_in(&offering, route, &secrets);
        let handover = handover.map_err(|e| file_refused_error(&self.offer, &e))?;
        let share = runtime()?
            .block_on(make_stand_in_share(signer, handover))
            .map_err(|e| CliError::new(Exit::Local, e))?;
        write(&self.out, &share.seal())
    }
}

/// Refuses a region that may not serve this region's users.
fn check_stand_in(compiled: &CompiledConfig, reader: &RegionId) -> Result<(), CliError> {
    let CompiledConfig { policy, federation, .. } = compiled;
    let own = federation.regions.get(&policy.region);
    let is_listed = own.is_some_and(|own| own.stand_ins.contains(reader));
    let Some(theirs) = policy.region_jurisdictions.get(reader).filter(|_| is_listed) else {
        let text = format_args!(
            "`{reader}` is not a stand-in of this region: add it to `stand_ins` in federation.toml, \
             and activate that policy first"
        );
        return Err(CliError::new(Exit::Local, text));
    };
    if policy.may_be_served_under(theirs) {
        return Ok(());
    }
    let text = format_args!(
        "`{reader}` is under the jurisdiction {theirs}, not {}. If it may have the secrets that \
         identify this region's users, add \"{theirs}\" to `served_under` under [region]",
        policy.jurisdiction
    );
    Err(CliError::new(Exit::Refused, text))
}

fn missing_secret_message(name: &str) -> String {
    format!("the key store has no secret `{name}`: run `exequatur init`")
}

fn report_stand_in(
    output: &mut Output<'_>,
    reader: &RegionId,
    file: &Path,
) -> Result<(), CliError> {
    let key = file.display().to_string();
    output.result(&json!({ "region": reader.as_str(), "key": key }), |out| {
        writeln!(
            out,
            "the secrets for a stand-in are in `{key}`, encrypted for `{reader}`: copy the file there, and run"
        )?;
        writeln!(out, "  exequatur keys take FILE")?;
        writeln!(out, "then add `[[stand_in]]` to its region file and restart its nodes")?;
        writeln!(out, "`{reader}` keeps these secrets: they cannot be taken back")
    })
}
