//! An exporter who chooses what to show, and an auditor whose verdicts are compared with the tokens.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
};

use exequatur_archive::{
    Completeness, Findings, Keys, LogPath, PeriodCheck, PeriodVerdict, ProvenRecord, Verifier,
};
use exequatur_audit::{EventKind, SealedRecord, read_bundle, write_bundle};
use exequatur_core::time::{Ttl, UnixTime};
use exequatur_evidence::{auditing::AuditError, bundles::Selection};
use exequatur_store::{DatabaseLogs, Store};
use serde::Deserialize;

use super::{
    ledger::REGION,
    region::{Region, Token},
};

/// The number of seconds with a missing token that are tried as periods of one bundle.
const PROBES_MAX: usize = 12;

type Files = BTreeMap<String, Vec<u8>>;

/// Selects one of any number of things: 0 is the first, and `u16::MAX` the last.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pick(pub(crate) u16);

/// A period that begins and ends some seconds away from two tokens.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    pub(crate) tokens: [Pick; 2],
    pub(crate) before: u32,
    pub(crate) after: u32,
}

/// What the exporter and the auditor choose. The default is an honest export and fresh keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choices {
    /// For each log, a record whose first checkpoint is taken instead of the newest one.
    pub(crate) checkpoints: Vec<Option<Pick>>,
    pub(crate) omissions: Vec<Omission>,
    /// An earlier state of the ledger, which the region that prints the keys still has.
    pub(crate) stale_keys: Option<Pick>,
    /// True for `--quorum 0`.
    pub(crate) needs_no_witness: bool,
}

/// What the exporter takes out of a bundle.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Omission {
    Log(Pick),
    /// A file of records, at an end of a log or in the middle.
    Tile(Pick),
    /// The records of one event in a log. A partial tile can only go as a whole.
    Records(Pick, EventKind),
}

/// The result of an audit whose verdicts were all true.
#[derive(Debug)]
pub(crate) struct Report {
    pub(crate) completeness: Completeness,
    pub(crate) findings: Findings,
    /// The numbers of the period's tokens that the bundle proves, and that it lacks.
    pub(crate) proven: usize,
    pub(crate) missing: usize,
    /// The number of further periods with a missing token that were judged.
    pub(crate) probes: usize,
}

/// What the verifier has made of a bundle.
struct Verified {
    keys: Keys,
    findings: Findings,
    records: Vec<(LogPath, u64, UnixTime, Vec<u8>)>,
    /// The ids of the tokens in the logs that were not refused.
    tokens: BTreeSet<u64>,
}

impl Pick {
    fn below(self, count: u64) -> u64 {
        (u64::from(self.0) * count) >> u16::BITS
    }

    fn of<T>(self, all: &[T]) -> Option<&T> {
        all.get(usize::try_from(self.below(all.len() as u64)).unwrap())
    }
}

impl Span {
    /// From the first token to the last one.
    pub(crate) const ALL: Self = Self { tokens: [Pick(0), Pick(u16::MAX)], before: 20, after: 20 };

    pub(crate) fn period(self, region: &Region) -> Range<UnixTime> {
        let without_tokens = region.now().minus(Ttl::from_seconds(300));
        let [one, other] = self
            .tokens
            .map(|pick| pick.of(&region.tokens).map_or(without_tokens, |token| token.at));
        let start = one.min(other).minus(Ttl::from_seconds(self.before));
        start..one.max(other).plus(Ttl::from_seconds(self.after + 1))
    }
}

/// Exports a period and verifies the bundle. Panics if a verdict is false.
///
/// The exporter need not name the period for which the bundle was made. So the seconds at the ends of each
/// run of missing tokens are judged too: there the rule is closest to a false verdict.
pub(crate) async fn audit(region: &Region, period: &Range<UnixTime>, choices: &Choices) -> Report {
    let exported = Box::pin(export(region.reader.as_ref(), period, &choices.checkpoints)).await;
    let mut files = exported.unwrap();
    for omission in &choices.omissions {
        omit(&mut files, *omission);
    }
    let stale = choices.stale_keys.and_then(|pick| pick.of(&region.stale_views));
    let keys = stale.cloned().unwrap_or_else(|| region.view()).keys(region.now());
    let verified = Verified::new(&files, keys, choices.needs_no_witness.then_some(0));

    let (completeness, missing) = verified.judge(region, period);
    let seconds = verified.seconds_with_missing_tokens(&region.tokens);
    for at in &seconds {
        verified.judge(region, &(*at..at.plus(Ttl::from_seconds(1))));
    }
    let tokens = region.tokens.iter().filter(|token| period.contains(&token.at)).count();
    let Verified { findings, .. } = verified;
    Report { completeness, findings, proven: tokens - missing, missing, probes: seconds.len() }
}

/// Selects the files as `audit export` does, but under any checkpoints that the database has.
async fn export(
    store: &dyn Store,
    period: &Range<UnixTime>,
    checkpoints: &[Option<Pick>],
) -> Result<Files, AuditError> {
    let mut files = Files::new();
    let mut sink = |path: &str, file: &[u8]| -> Result<(), AuditError> {
        files.insert(path.to_owned(), file.to_vec());
        Ok(())
    };
    let logs = DatabaseLogs(store);
    let mut selection = Selection::new(&logs, &mut sink, period.clone(), true);
    for (place, stored) in store.audit_logs().await?.into_iter().enumerate() {
        let Some(mut head) = store.final_head(stored.log, None).await? else { continue };
        if let Some(pick) = checkpoints.get(place).copied().flatten() {
            head = store.final_head(stored.log, Some(pick.below(head.size))).await?.unwrap();
        }
        let path = LogPath { region: REGION.to_owned(), log: stored.log.to_string() };
        selection.add_log(stored.log, path, &head).await?;
    }
    selection.add_beginnings().await?;
    selection.add_roster().await?;
    selection.finish().await?;
    Ok(files)
}

fn omit(files: &mut Files, omission: Omission) {
    let logs: BTreeSet<String> =
        files.keys().filter_map(|path| Some(LogPath::split(path)?.0.to_string())).collect();
    let logs = Vec::from_iter(logs);
    let has_records = |path: &&String| path.contains("/entries/") || path.contains("/kept/");
    let tiles: Vec<String> = files.keys().filter(has_records).cloned().collect();
    match omission {
        Omission::Log(pick) => {
            let Some(log) = pick.of(&logs) else { return };
            files.retain(|path, _| !path.starts_with(log.as_str()));
        }
        Omission::Tile(pick) => {
            let Some(path) = pick.of(&tiles) else { return };
            files.remove(path);
        }
        Omission::Records(pick, event) => {
            let Some(log) = pick.of(&logs) else { return };
            for path in tiles.iter().filter(|path| path.starts_with(log.as_str())) {
                let Some(thinned) = without(&files[path], event) else { continue };
                files.remove(path);
                if !path.contains(".p/") {
                    files.insert(path.replace("/entries/", "/kept/"), thinned);
                }
            }
        }
    }
}

/// Returns a file of records as if those of an event were deleted, or `None` if it has none.
fn without(file: &[u8], event: EventKind) -> Option<Vec<u8>> {
    let mut entries = read_bundle(file).unwrap();
    let mut has_changed = false;
    for entry in &mut entries {
        if SealedRecord::from_entry(entry).is_some_and(|sealed| event.may_be(&sealed.record)) {
            *entry = &[];
            has_changed = true;
        }
    }
    has_changed.then(|| write_bundle(entries).unwrap())
}

impl Verified {
    fn new(files: &Files, keys: Keys, quorum: Option<usize>) -> Self {
        #[derive(Deserialize)]
        struct TokenRecord {
            token_id: String,
        }
        let mut records = Vec::new();
        let verifier = Verifier { keys: Some(&keys), quorum, earlier: &[] };
        let found = verifier.verify_each(files, &mut |record| {
            records.push((record.log.clone(), record.seq, record.at, record.json.to_vec()));
        });
        // A bundle that is refused as a whole proves nothing.
        let findings = found.unwrap_or_default();
        let mut tokens = BTreeSet::new();
        for (log, _, _, json) in &records {
            if EventKind::TokenAuthorized.may_be(json)
                && findings.logs.iter().any(|found| found.path == *log)
            {
                let TokenRecord { token_id } = serde_json::from_slice(json).unwrap();
                tokens.insert(token_id.parse::<u64>().unwrap());
            }
        }
        Self { keys, findings, records, tokens }
    }

    /// Returns the verdict on a period and the number of its missing tokens. Panics if they disagree.
    fn judge(&self, region: &Region, period: &Range<UnixTime>) -> (Completeness, usize) {
        let mut check = PeriodCheck::new(period.clone());
        for (log, seq, at, json) in &self.records {
            check.note(ProvenRecord { log, seq: *seq, at: *at, json });
        }
        let found = check.decide(&self.findings, Some(&self.keys));
        let of_period = region.tokens.iter().filter(|token| period.contains(&token.at));
        let missing: Vec<&Token> =
            of_period.filter(|token| !self.tokens.contains(&token.id)).collect();
        let is_true = match found.verdict {
            PeriodVerdict::Complete => missing.is_empty(),
            PeriodVerdict::PartlyDeleted => {
                missing.iter().all(|token| token.at < region.due_before)
                    && missing.len() as u64 <= found.regions[0].deleted
            }
            PeriodVerdict::NotProven => true,
        };
        assert!(
            is_true,
            "a false verdict: {found:?}\n{} tokens are missing, such as {:?}\n{:?}",
            missing.len(),
            missing.last(),
            self.findings
        );
        (found, missing.len())
    }

    /// Returns the earliest and the latest time in runs of missing tokens of one machine.
    fn seconds_with_missing_tokens(&self, tokens: &[Token]) -> Vec<UnixTime> {
        let mut tokens = tokens.to_vec();
        tokens.sort_by_key(|token| (token.machine, token.id));
        let is_missing = |token: &Token| !self.tokens.contains(&token.id);
        let runs = tokens.chunk_by(|one, next| {
            one.machine == next.machine && is_missing(one) == is_missing(next)
        });
        let mut seconds = BTreeSet::new();
        for run in runs.filter(|run| is_missing(&run[0])) {
            seconds.extend(run.iter().map(|token| token.at).min());
            seconds.extend(run.iter().map(|token| token.at).max());
        }
        seconds.into_iter().take(PROBES_MAX).collect()
    }
}
