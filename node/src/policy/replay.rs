//! `exequatur policy replay`: decides recorded requests again by a new region file.

use std::path::PathBuf;

use clap::Args;
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_exchange::{
    comparison::DifferenceTally,
    replay::{PolicyReplay, RecordedToken},
};
use exequatur_store::{PAGE_RECORDS_MAX, Store, StoredRecord};
use serde_json::json;

use super::{
    super::{
        CliError, Exit, Files, Output,
        audit::{Log, show::range},
        run::system_seams,
    },
    differences,
};

#[derive(Debug, Args)]
#[command(after_help = "\
The audit log contains the names of claims and no values. So a replay shows which claims would be
released or withheld, which scopes would be removed, and which tokens would end earlier. It applies
the conditions that need only the client, the target, the scopes, the purpose and the time. It names
the others, and the changed keys that it cannot judge, such as `acr` or added scopes. Refused
requests are not decided again: their records do not say what they asked for.

Example:
  exequatur policy replay region.next.toml --since 7d")]
pub(crate) struct Replay {
    /// The new region file.
    #[arg(value_name = "FILE")]
    new: PathBuf,
    /// How far to go back, as in `90s`, `15m`, `2h` or `30d`.
    #[arg(long, value_name = "TIME", value_parser = Ttl::parse, default_value = "1d")]
    since: Ttl,
    #[command(flatten)]
    log: Log,
}

impl Replay {
    pub(super) fn run(&self, output: &mut Output<'_>) -> Result<(), CliError> {
        let federation = self.log.files().federation_file();
        let new = Files { config: self.new.clone(), federation: Some(federation) };
        let (old, new) = (self.log.files().load()?, new.load()?);
        let versions = PolicyReplay::new(&old.compiled.policy, &new.compiled.policy);
        let since = system_seams().clock.now().minus(self.since);
        let mut tally = DifferenceTally::default();
        self.log.read_each(async |store| replay(store, &versions, since, &mut tally).await)?;
        let (comparison, skipped) = (tally.comparison(), versions.skipped());
        let unjudged = versions.unjudged();
        let conditions = new.compiled.policy.conditions.policies().len();
        let replayed = json!({
            "comparison": comparison,
            "conditions": conditions,
            "skipped_conditions": skipped,
            "unjudged_changes": unjudged,
        });
        output.result(&replayed, |out| {
            if !skipped.is_empty() {
                let (count, names) = (skipped.len(), skipped.join("`, `"));
                writeln!(
                    out,
                    "conditions not applied, because the log lacks the facts for them: {count} of \
                     {conditions} (`{names}`)"
                )?;
            }
            for change in &unjudged {
                writeln!(out, "change not judged, because the log lacks the facts: {change}")?;
            }
            differences(&comparison, out)
        })
    }
}

/// Decides all tokens again that one log has recorded since a time.
async fn replay(
    store: &dyn Store,
    versions: &PolicyReplay<'_>,
    since: UnixTime,
    tally: &mut DifferenceTally,
) -> Result<(), CliError> {
    let size = store.audit_tail().await?.size();
    let page = u64::from(PAGE_RECORDS_MAX);
    let mut from = size;
    while from > 0 {
        from = from.saturating_sub(page);
        let first = range(store, from, 1).await?;
        if first.first().is_none_or(|first| first.recorded_at < since) {
            break;
        }
    }
    while from < size {
        let records = range(store, from, page).await?;
        let Some(last) = records.last() else { break };
        from = last.seq.saturating_add(1);
        for record in records.iter().filter(|record| record.recorded_at >= since) {
            if let Some(token) = token(record)? {
                let request = token.request_id.as_deref().unwrap_or_default();
                tally.add(request, versions.decide(&token));
            }
        }
    }
    Ok(())
}

/// Reads the record of a token, and fails if it was changed.
fn token(record: &StoredRecord) -> Result<Option<RecordedToken>, CliError> {
    let fault = |what: &dyn std::fmt::Display| {
        let text = format_args!("record {} cannot be decided again: {what}", record.seq);
        CliError::new(Exit::Local, text)
    };
    record.sealed.verify().map_err(|error| fault(&error))?;
    RecordedToken::read(&record.sealed.record).map_err(|error| fault(&error))
}
