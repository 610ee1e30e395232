//! Tests which nodes can confirm that they lead.

use std::time::Duration;

use exequatur_ledger::DigestVerdict;

use super::{federation::Federation, proxy::Path};
use crate::{
    consensus::{ProbeConfirmation, ProbeReply, ReadIndexError},
    peer::testing::node_id,
};

const LIMIT: Duration = Duration::from_secs(60);

/// Returns the leader and the two other nodes.
async fn roles(federation: &Federation) -> (u64, [u64; 2]) {
    federation.write(0).await;
    let leader = federation.leader().await;
    let others: Vec<u64> = (1..=3).filter(|number| *number != leader).collect();
    (leader, [others[0], others[1]])
}

impl Federation {
    async fn probe(&self, from: u64, to: u64) -> Result<ProbeReply, ReadIndexError> {
        self.members[&from].forwarder.probe(node_id(to), None, LIMIT).await
    }

    /// Probes the leader until a quorum has confirmed it. After a pause of the machine, one of
    /// `others` may lead.
    async fn confirmation(&self, others: [u64; 2]) -> ProbeConfirmation {
        for _ in 0..600 {
            let leader = self.leader().await;
            let asking = if leader == others[0] { others[1] } else { others[0] };
            if let Ok(ProbeReply::Confirmed(confirmation)) = self.probe(asking, leader).await {
                return confirmation;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("no leader was confirmed");
    }
}

#[tokio::test]
async fn leader_returns_read_index_and_followers_redirect() {
    let federation = Federation::with_stable_leader().await;
    let (leader, [asking, other]) = roles(&federation).await;
    let index = federation.write(1).await;
    let probed = federation.probe(asking, leader).await.unwrap();
    let ProbeReply::Confirmed(ProbeConfirmation { read_index, verdict: DigestVerdict::Unknown }) =
        probed
    else {
        panic!("{probed:?}")
    };
    assert!(read_index >= index, "{read_index}, and {index} was acknowledged");
    federation.applied(other, index).await;
    let expected = ProbeReply::NotLeader { leader: Some(node_id(leader)) };
    assert_eq!(federation.probe(asking, other).await, Ok(expected));
}

#[tokio::test]
async fn leader_without_quorum_does_not_confirm_itself() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let (leader, others) = roles(&federation).await;
    for other in others {
        federation.members[&other].proxy.set(Path::Silent);
    }
    let probed = federation.probe(others[0], leader).await.unwrap();
    assert!(matches!(probed, ProbeReply::NoQuorum | ProbeReply::NotLeader { .. }), "{probed:?}");

    for other in others {
        federation.members[&other].proxy.set(Path::Open);
    }
    let index = federation.write(1).await;
    assert!(federation.confirmation(others).await.read_index >= index);
}

/// The longest round trip between regions is two thirds of the interval between heartbeats. The
/// rest must be enough for TLS, the scheduler and disks.
#[tokio::test]
async fn leader_is_confirmed_despite_excess_latency() {
    let federation = Federation::with_heartbeat(&[1, 2, 3], 2_000).await;
    let (_, others) = roles(&federation).await;
    let index = federation.write(1).await;
    for other in others {
        federation.applied(other, index).await;
        federation.members[&other].proxy.set(Path::Far(Duration::from_millis(840)));
    }
    assert!(federation.confirmation(others).await.read_index >= index);
}

#[tokio::test]
async fn probe_of_an_unreachable_leader_fails() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let (leader, [asking, _]) = roles(&federation).await;
    federation.members[&leader].proxy.set(Path::Silent);
    let limit = Duration::from_millis(200);
    let asked = federation.members[&asking].forwarder.probe(node_id(leader), None, limit).await;
    assert!(matches!(asked, Err(ReadIndexError::NoAnswer { .. })), "{asked:?}");
}
