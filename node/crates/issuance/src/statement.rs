//! Signed statements for auditors. The ledger says which region the key in a statement belongs to.

use std::{collections::BTreeMap, num::NonZeroU64};

use exequatur_audit::{Action, AuditRecord, Event, Incident};
use exequatur_core::{
    fixed::{Digest, FixedBytes},
    region::RegionId,
    time::UnixTime,
};
use exequatur_keystore::Signer;
use exequatur_store::{
    DatabaseLogs, DeletionCheck, Head, LogId, LogReader, LogRecord, Store, StoreError,
    TrustedHeads, VerifyError, provable_head, provable_heads, verify_each,
};
use exequatur_verify::jose::KeyId;
use rangemap::RangeSet;
use serde::Serialize;
use serde_json::Value;

use crate::audit::{AuditLog, RecordError};

/// The statement that a file existed at a time, and that its digest is in the region's audit log.
#[derive(Clone, Debug, Serialize)]
pub struct Evidence {
    /// The region's issuer.
    pub iss: String,
    /// The time, by the region's clock.
    pub iat: UnixTime,
    /// SHA-256 of the file, in hexadecimal digits.
    pub sha256: String,
    /// The log with the record, with its size and root at that time.
    pub log: String,
    /// The number of records in the log.
    pub records: u64,
    /// The root of their hash tree, in hexadecimal digits.
    pub root: String,
    /// The other region that has sent the digest. The region that signs has not seen the file.
    pub requested_by: String,
}

/// The statement of what a log says about the tokens of one key.
#[derive(Clone, Debug, Serialize)]
pub struct IncidentReport {
    /// The region's issuer.
    pub iss: String,
    /// The time at which the reading of the log began.
    pub iat: UnixTime,
    /// The number of the log.
    pub log: String,
    /// The number of records that were read.
    pub records: u64,
    /// The root of their hash tree, in hexadecimal digits.
    pub root: String,
    /// The number of records that were deleted after their period. Their tokens are not counted.
    pub deleted_records: u64,
    /// The number of records after `records` that the log has or had. They are not anchored yet, or are
    /// lost, and their tokens are not counted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub later_records: Option<NonZeroU64>,
    /// The tokens.
    #[serde(flatten)]
    pub incident: Incident,
}

/// The reason why a node makes no [`IncidentReport`].
#[derive(Debug, thiserror::Error)]
pub enum IncidentError {
    /// The node knows no head of the log.
    #[error(
        "no record of log {0} is anchored, so none can be proven: try again when `exequatur status` \
         shows a leader"
    )]
    Unanchored(LogId),
    /// The log cannot be read, or was changed.
    #[error(transparent)]
    Verify(#[from] VerifyError),
}

impl From<StoreError> for IncidentError {
    fn from(error: StoreError) -> Self {
        Self::Verify(error.into())
    }
}

/// The tokens of a log, before its deletions are checked.
struct Count {
    log: LogId,
    head: Head,
    incident: Incident,
    deletions: DeletionCheck,
    deleted: RangeSet<u64>,
}

impl Evidence {
    /// Records the digest that another region has sent, and returns the statement about that record. Returns
    /// `None` if the writer has halted, and so cannot vouch for its log.
    ///
    /// # Errors
    /// The record cannot be saved.
    pub async fn record(
        audit: &AuditLog,
        requested_by: &RegionId,
        digest: &Digest,
        iss: String,
        iat: UnixTime,
    ) -> Result<Option<Self>, RecordError> {
        let event = Event::OperatorActing {
            operator: format!("region:{requested_by}"),
            action: Action::Attest,
            target: Some(digest.to_string()),
            reason: None,
        };
        audit.record_only(&AuditRecord::new(iat, None, event)).await?;
        // The tree is the writer's: a writer of the database could choose the one in the row.
        let log = audit.history().log;
        Ok(audit.authentic_head(log).map(|head| Self {
            iss,
            iat,
            sha256: digest.to_string(),
            log: log.to_string(),
            records: head.size,
            root: FixedBytes(head.root).to_string(),
            requested_by: requested_by.to_string(),
        }))
    }
}

impl IncidentReport {
    /// Counts the tokens of a key among the records that this node can prove. Only such a report may be
    /// signed: a writer of the database can make a log that agrees with itself.
    ///
    /// # Errors
    /// The log cannot be read, was changed, or has no trusted head.
    pub async fn prove(
        store: &dyn Store,
        heads: &dyn TrustedHeads,
        log: LogId,
        kid: KeyId,
        iss: String,
        iat: UnixTime,
    ) -> Result<Self, IncidentError> {
        let logs = DatabaseLogs(store);
        let stored = logs.tail(log).await?.size();
        let trusted = heads.newest(log);
        let head = provable_head(store, log, trusted).await?;
        let head = head.ok_or(IncidentError::Unanchored(log))?;
        let count = Count::read(&logs, log, kid, Some(head)).await?;
        // A node may have deleted records meanwhile, so these heads are taken after the reading.
        let anchors = provable_heads(store, heads).await?;
        let report = count.into_report(&logs, Some(&anchors), iss, iat).await?;
        // The report says how many records it leaves out, so that it does not pass for a count of
        // the whole log.
        let size = trusted.map_or(stored, |trusted| trusted.size.max(stored));
        Ok(Self { later_records: NonZeroU64::new(size.saturating_sub(head.size)), ..report })
    }

    /// Verifies a whole log, and counts the tokens of a key. With `until`, the log must begin with that
    /// tree, and only its records count: the result can then be compared with a node's report. Without
    /// it, the log is compared only with itself.
    ///
    /// # Errors
    /// The log cannot be read, or was changed.
    pub async fn read(
        logs: &dyn LogReader,
        log: LogId,
        kid: KeyId,
        until: Option<Head>,
        iss: String,
        iat: UnixTime,
    ) -> Result<Self, VerifyError> {
        Count::read(logs, log, kid, until).await?.into_report(logs, None, iss, iat).await
    }
}

impl Count {
    async fn read(
        logs: &dyn LogReader,
        log: LogId,
        kid: KeyId,
        until: Option<Head>,
    ) -> Result<Self, VerifyError> {
        let end = until.map_or(u64::MAX, |head| head.size);
        let mut incident = Incident::new(kid);
        let mut deletions = DeletionCheck::new(log);
        let note = |record: &LogRecord| {
            if record.seq < end {
                // The node writes only JSON, so a log with other records does not match its tree.
                incident.note(&serde_json::from_slice(&record.sealed.record).unwrap_or_default());
            }
            deletions.note(record, end);
        };
        let verified = verify_each(logs, log, until.as_ref(), note).await?;
        let mut deleted = verified.deleted;
        if end < u64::MAX {
            deleted.remove(end..u64::MAX);
        }
        Ok(Self { log, head: until.unwrap_or(verified.head), incident, deletions, deleted })
    }

    async fn into_report(
        self,
        logs: &dyn LogReader,
        anchors: Option<&BTreeMap<LogId, Head>>,
        iss: String,
        iat: UnixTime,
    ) -> Result<IncidentReport, VerifyError> {
        let deleted_records = self.deletions.check(logs, &self.deleted, anchors).await?;
        Ok(IncidentReport {
            iss,
            iat,
            log: self.log.to_string(),
            records: self.head.size,
            root: FixedBytes(self.head.root).to_string(),
            deleted_records,
            later_records: None,
            incident: self.incident,
        })
    }
}

/// A statement with the public key that verifies it.
#[derive(Debug, Serialize)]
pub struct Statement<'a, T> {
    #[serde(flatten)]
    content: &'a T,
    key: Value,
}

impl<'a, T: Serialize> Statement<'a, T> {
    /// Creates a statement that `signer` will sign.
    #[must_use]
    pub fn new(content: &'a T, signer: &dyn Signer) -> Self {
        Self { content, key: signer.public_key().to_jwk(signer.algorithm()) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use exequatur_audit::Continuity;
    use exequatur_exchange::seal::ReaderKey;
    use exequatur_ledger::FinalHead;
    use exequatur_platform::entropy::SystemEntropy;

    use super::*;
    use crate::audit::{
        AuditItem, PersonalKeys,
        faulty::{FaultyStore, halting_parts},
        open_log,
    };

    /// Returns a database with a record of each text, and the head after each record.
    async fn written(texts: &[&str]) -> (Arc<FaultyStore>, Vec<Head>) {
        let store = FaultyStore::new().await;
        let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
        let entropy = Arc::new(SystemEntropy::default());
        let (log, writer) =
            open_log(Arc::clone(&store) as Arc<dyn Store>, entropy, keys).await.unwrap();
        let writing = async {
            let mut heads = Vec::new();
            for text in texts {
                let record = Some(text.as_bytes().to_vec());
                log.record(AuditItem { record, ..AuditItem::default() }).await.unwrap();
                heads.push(log.head());
            }
            heads
        };
        tokio::select! {
            heads = writing => (store, heads),
            ended = writer.run() => panic!("the writer ended: {ended:?}"),
        }
    }

    async fn prove(store: &dyn Store, head: Option<Head>) -> Result<IncidentReport, IncidentError> {
        let log = store.log();
        let heads: BTreeMap<_, _> = head.map(|head| (log, head)).into_iter().collect();
        let kid = KeyId::new("key");
        IncidentReport::prove(store, &heads, log, kid, String::new(), UnixTime::default()).await
    }

    #[tokio::test]
    async fn a_log_that_only_agrees_with_itself_gets_no_report() {
        let (_, genuine) = written(&["{}", r#"{"event":"token_authorized"}"#]).await;
        let (rewritten, _) = written(&["{}", "{}"]).await;
        let refused = prove(&*rewritten, Some(genuine[1])).await;
        assert!(matches!(refused, Err(IncidentError::Verify(_))), "{refused:?}");
        let refused = prove(&*rewritten, None).await;
        assert!(matches!(refused, Err(IncidentError::Unanchored(_))), "{refused:?}");
    }

    #[tokio::test]
    async fn a_checkpoint_of_lost_records_does_not_prevent_a_report() {
        let (store, heads) = written(&["{}"; 2]).await;
        let lost = FinalHead { size: 9, anchored_at: UnixTime::default(), note: String::new() };
        store.keep_final_head(lost, UnixTime::default()).await.unwrap();
        assert_eq!(prove(&*store, Some(heads[1])).await.unwrap().records, 2);
    }

    #[tokio::test]
    async fn a_report_ends_at_the_trusted_head_and_says_so() {
        let (store, heads) = written(&["{}"; 3]).await;
        for (head, expected) in [(heads[0], (1, NonZeroU64::new(2))), (heads[2], (3, None))] {
            let report = prove(&*store, Some(head)).await.unwrap();
            assert_eq!((report.records, report.later_records), expected);
        }
    }

    #[tokio::test]
    async fn evidence_has_the_head_with_its_record_unless_the_writer_has_halted() {
        for is_halted in [false, true] {
            let store: Arc<dyn Store> = written(&["{}"; 2]).await.0;
            let keys = PersonalKeys::only(ReaderKey::new(&[7; 32]));
            let entropy = Arc::new(SystemEntropy::default());
            let (log, mut writer) = open_log(Arc::clone(&store), entropy, keys).await.unwrap();
            Box::pin(writer.begin(halting_parts(), Continuity::Whole, is_halted)).await.unwrap();
            let asker = RegionId::new("us").unwrap();
            let digest = FixedBytes([9; 32]);
            let recording =
                Evidence::record(&log, &asker, &digest, String::new(), UnixTime::default());
            let evidence = tokio::select! {
                evidence = recording => evidence.unwrap(),
                ended = Box::pin(writer.run()) => panic!("the writer ended: {ended:?}"),
            };
            let root = FixedBytes(store.audit_tail().await.unwrap().root()).to_string();
            let expected = (!is_halted).then(|| (store.log().to_string(), 3, root));
            assert_eq!(evidence.map(|said| (said.log, said.records, said.root)), expected);
            let last = store.audit_page_of(store.log(), 2, 1).await.unwrap().remove(0);
            assert!(String::from_utf8_lossy(&last.sealed.record).contains(&digest.to_string()));
        }
    }
}
