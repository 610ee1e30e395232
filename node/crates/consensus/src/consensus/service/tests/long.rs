//! Tests that wait for time limits of several seconds, which `make test-long` runs.

use std::time::Duration;

use exequatur_ledger::Outcome;
use tonic::Code;

use super::{
    federation::{Federation, batch, tick},
    proxy::Path,
    raw::{append, client},
};
use crate::{
    consensus::{Answer, ForwardResponse},
    peer::testing::node_id,
};

#[tokio::test]
#[ignore = "slow: make test-long"]
async fn idle_streams_end_without_blocking_other_connections() {
    let federation = Federation::start(&[1]).await;
    let mut idle = client(&federation.members[&2].node, node_id(3));
    let mut open = Vec::new();
    for _ in 0..32 {
        let nothing = futures_util::stream::pending();
        open.push(idle.append_stream(nothing).await.unwrap().into_inner());
    }
    let mut other = client(&federation.members[&2].node, node_id(3));
    other.append(append(5, 2, &[])).await.unwrap();
    // All streams of the first connection are in use until they time out without an append.
    for mut stream in open {
        let end = stream.message().await;
        assert!(matches!(end, Ok(None)), "{:?}", end.map_err(|s| (s.code(), Code::Ok)));
    }
    idle.append(append(5, 2, &[])).await.unwrap();
}

#[tokio::test]
#[ignore = "slow: make test-long"]
async fn a_call_on_a_silent_lane_ends_and_the_next_one_passes_after_healing() {
    let federation = Federation::with_stable_leader().await;
    federation.write(0).await;
    let leader = federation.leader().await;
    let from = if leader == 1 { 2 } else { 1 };
    let region = u16::try_from(from).unwrap();
    let forwarder = &federation.members[&from].forwarder;
    let limit = Duration::from_secs(60);
    let handed = forwarder.propose(node_id(leader), &batch(&[tick(from, region, 1)]), limit).await;
    assert!(matches!(handed, Ok(ForwardResponse::Answered(_))), "{handed:?}");
    // Only calls to the leader pass its proxy. The leader's own calls do not, so it continues to
    // lead.
    federation.members[&leader].proxy.set(Path::Silent);
    let lost = forwarder.propose(node_id(leader), &batch(&[tick(from, region, 2)]), limit).await;
    assert!(lost.is_err(), "{lost:?}");
    federation.members[&leader].proxy.set(Path::Open);
    let mut serial = 3;
    let decided = loop {
        let proposals = batch(&[tick(from, region, serial)]);
        let at = node_id(federation.leader().await);
        if let Ok(ForwardResponse::Answered(decided)) =
            forwarder.propose(at, &proposals, limit).await
        {
            break decided;
        }
        serial += 1;
        assert!(serial < 100);
    };
    assert!(matches!(decided[0], Answer::Decided { outcome: Outcome::Applied, .. }));
}
