//! The genesis: the first entry of a ledger, with its founder as the only member. The ledger
//! validates it when it applies it.

use exequatur_core::{
    fixed::{CapacityError, List},
    time::UnixTime,
};
use exequatur_keystore::Signer;
use exequatur_ledger::{
    Command, Genesis, Header, LedgerId, PROPOSAL_BYTES_MAX, PolicyVersion, Proposal, REGIONS_MAX,
    RegionEntry,
    membership::{NodeDescription, NodeTicket},
};

use super::ticket::{LedgerSignError, sign_for_ledger};

/// Reasons why a ledger cannot be founded.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum FoundingError {
    #[error(transparent)]
    TooMany(#[from] CapacityError),
    #[error(
        "the genesis has {got} bytes, the limit is {PROPOSAL_BYTES_MAX}: report this as a defect"
    )]
    TooLarge { got: usize },
    #[error("the region's identity key did not sign the genesis")]
    Sign(#[from] LedgerSignError),
}

/// The part of the federation document that a genesis contains.
#[derive(Clone, Debug)]
pub struct GenesisSettings {
    /// The version of the document.
    pub policy: PolicyVersion,
    /// The regions with which the ledger begins.
    pub regions: List<RegionEntry, REGIONS_MAX>,
}

/// Returns the signed genesis of a ledger. It begins at the highest feature level of its founder.
///
/// # Errors
/// See [`FoundingError`].
pub async fn make_genesis(
    signer: &dyn Signer,
    settings: GenesisSettings,
    founder: NodeTicket,
    ledger: LedgerId,
    now: UnixTime,
) -> Result<Proposal, FoundingError> {
    let NodeDescription { region, node, levels, .. } = founder.description;
    let header = Header { region, node, serial: 0, level: levels.highest, proposed_at: now };
    let genesis = Genesis {
        cluster: ledger.cluster,
        epoch: ledger.epoch,
        level: levels.highest,
        policy: settings.policy,
        regions: settings.regions,
        founders: List::new(vec![founder])?,
    };
    sign_command(signer, ledger, header, Command::Genesis(genesis)).await
}

/// Signs the founding command. The founder pins the frame of the result.
///
/// # Errors
/// The key store did not sign, or the frame is too large.
pub async fn sign_command(
    signer: &dyn Signer,
    ledger: LedgerId,
    header: Header,
    command: Command,
) -> Result<Proposal, FoundingError> {
    let message = Proposal::signing_bytes(ledger, &header, &command);
    let signature = Some(sign_for_ledger(signer, &message).await?);
    let proposal = Proposal { header, command, signature };
    let got = proposal.seal().len();
    if got > PROPOSAL_BYTES_MAX {
        return Err(FoundingError::TooLarge { got });
    }
    Ok(proposal)
}
