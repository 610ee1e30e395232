//! Tests the serial numbers of proposals.

use exequatur_core::{fixed::FixedBytes, region::RegionNumber};
use exequatur_ledger::{Leave, Tick};
use exequatur_platform::clock::SystemClock;

use super::*;
use crate::{
    consensus::log_store::tests::fixture::{node, revocation},
    peer::testing::signer,
};

/// The ledger remembers few serials, so that many revocations must not use them up.
#[tokio::test]
async fn only_signed_proposals_have_a_serial() {
    let own = Bearer { region: RegionNumber::new(1).unwrap(), node: node() };
    let ledger = LedgerId { cluster: FixedBytes([1; 16]), epoch: 0 };
    let proposing = ProposalIdentity { own, ledger, starts: 3, signer: signer() };
    let maker = ProposalMaker::new(proposing, Arc::new(SystemClock::start()));
    let signed = async || {
        let proposal = maker.make(Command::Leave(Leave { node: node() }), 1).await.unwrap();
        proposal.header.serial
    };
    let first = signed().await;
    assert_eq!(first, 3 << SERIAL_BITS);
    for client in 0..100 {
        assert_eq!(maker.unsigned([Command::Revoke(revocation(client))], 1).len(), 1);
        maker.make(Command::Tick(Tick {}), 1).await.unwrap();
    }
    assert_eq!(signed().await, first + 1);
}
