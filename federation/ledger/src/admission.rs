//! The leader's checks before it adds a proposal to the log. They need the sender's identity and
//! the current time, which `apply` does not have.

use exequatur_core::{region::RegionNumber, time::UnixTime};

use super::{Proposal, Rejection};
use crate::membership::NodeId;

/// The maximum difference between a proposal's time and the leader's clock. It is more than clocks
/// drift apart between two synchronisations, and less than the lifetime of a token.
pub const CLOCK_SECONDS_APART_MAX: u64 = 60;

/// The peer that submits a proposal to the leader, as authenticated by the connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The region.
    pub region: RegionNumber,
    /// The node.
    pub node: NodeId,
}

/// Checks whether the leader accepts a proposal from the peer that submits it.
///
/// A command without a signature must come from the node that proposes it. A signed command is
/// attributed to the region that signed it, and any node may deliver it.
///
/// # Errors
/// Returns [`Rejection::NotTheBearers`] if another node proposed an unsigned command, and
/// [`Rejection::ClocksApart`] if the proposal's time is too far from `now`.
pub fn admit(proposal: &Proposal, bearer: Bearer, now: UnixTime) -> Result<(), Rejection> {
    let header = &proposal.header;
    let own = header.region == bearer.region && header.node == bearer.node;
    // Without a signature, only the authenticated connection shows who proposes the command.
    if !own && !proposal.command.is_signed() {
        return Err(Rejection::NotTheBearers);
    }
    let at = header.proposed_at;
    let seconds = at.since(now).max(now.since(at));
    // The proposal's time is its region's report for replicated time, and `apply` has no clock
    // against which to check it.
    if seconds > CLOCK_SECONDS_APART_MAX {
        return Err(Rejection::ClocksApart { seconds });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use exequatur_core::fixed::FixedBytes;

    use super::*;
    use crate::{Command, Header, RaiseLevel, Tick};

    const NOW: UnixTime = UnixTime::from_seconds(1_000_000);

    fn region(number: u16) -> RegionNumber {
        RegionNumber::new(number).unwrap()
    }

    fn node(bits: u64) -> NodeId {
        NodeId::new(bits).unwrap()
    }

    fn bearer() -> Bearer {
        Bearer { region: region(1), node: node(11) }
    }

    fn proposal(of: u16, by: u64, seconds: u64, command: Command) -> Proposal {
        let signature = command.is_signed().then_some(FixedBytes([0; 64]));
        let proposed_at = UnixTime::from_seconds(seconds);
        let header =
            Header { region: region(of), node: node(by), serial: 1, level: 1, proposed_at };
        Proposal { header, command, signature }
    }

    #[test]
    fn unsigned_proposal_must_come_from_its_sender() {
        let tick = |of, by| proposal(of, by, NOW.seconds(), Command::Tick(Tick {}));
        assert_eq!(admit(&tick(1, 11), bearer(), NOW), Ok(()));
        assert_eq!(admit(&tick(2, 11), bearer(), NOW), Err(Rejection::NotTheBearers));
        assert_eq!(admit(&tick(1, 12), bearer(), NOW), Err(Rejection::NotTheBearers));
    }

    #[test]
    fn signed_proposal_may_be_relayed() {
        let raise = Command::RaiseLevel(RaiseLevel { level: 2 });
        assert_eq!(admit(&proposal(2, 22, NOW.seconds(), raise), bearer(), NOW), Ok(()));
    }

    #[test]
    fn clock_skew_is_limited_to_one_minute() {
        let at = |seconds| proposal(1, 11, seconds, Command::Tick(Tick {}));
        let now = NOW.seconds();
        for seconds in [now - 60, now, now + 60] {
            assert_eq!(admit(&at(seconds), bearer(), NOW), Ok(()), "{seconds}");
        }
        for seconds in [now - 61, now + 61] {
            let apart = Err(Rejection::ClocksApart { seconds: 61 });
            assert_eq!(admit(&at(seconds), bearer(), NOW), apart, "{seconds}");
        }
    }
}
