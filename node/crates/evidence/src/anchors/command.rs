//! Creates the command that anchors a tree head of one of the region's audit logs in the ledger.

use exequatur_consensus::identity::{LedgerSignError, sign_for_ledger};
use exequatur_core::fixed::{FixedBytes, List};
use exequatur_issuance::keyring::{Signers, thumbprint};
use exequatur_ledger::{
    AnchorCheckpoint, Command, KeyPurpose, LedgerId, LogName, TreeHead, checkpoint_body,
};

/// Signs a tree head with the region's audit key. `proof` is the consistency proof from the log's
/// last anchor (RFC 6962 section 2.1.2). Returns `None` if the node has no audit key.
///
/// # Errors
/// The key store fails.
pub(crate) async fn sign_anchor(
    signers: &Signers,
    ledger: LedgerId,
    name: LogName,
    head: TreeHead,
    proof: Vec<[u8; 32]>,
) -> Result<Option<Command>, LedgerSignError> {
    let Some(signer) = signers.for_purpose(KeyPurpose::Audit) else { return Ok(None) };
    let Some(kid) = thumbprint(signer.key_id().as_str()) else { return Ok(None) };
    let body = checkpoint_body(&ledger.cluster, name, &head);
    let signature = sign_for_ledger(signer.as_ref(), &body).await?;
    // A proof has at most one hash for each level of the tree, and one more.
    let proof = List::new(proof.into_iter().map(FixedBytes).collect()).unwrap_or_default();
    let command = AnchorCheckpoint { log: name.log, head, kid, signature, proof };
    Ok(Some(Command::AnchorCheckpoint(command)))
}
