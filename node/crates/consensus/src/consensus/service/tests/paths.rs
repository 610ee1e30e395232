//! Tests with connections that become silent or break, and then recover.

use super::{federation::Federation, proxy::Path};
use crate::peer::testing::until;

#[tokio::test]
async fn connections_that_went_silent_are_replaced_and_everything_passes_after_healing() {
    let federation = Federation::start(&[1, 2, 3]).await;
    let index = federation.write(0).await;
    for number in 1..=3 {
        federation.applied(number, index).await;
    }
    let leader = federation.leader().await;
    let follower = if leader == 1 { 2 } else { 1 };
    let silent = &federation.members[&follower];
    silent.proxy.set(Path::Silent);
    let index = federation.write(1).await;
    until("the follower has noticed that its peers are gone", || {
        silent.serving.meters.protocol_errors.get() > 0
    })
    .await;
    silent.proxy.set(Path::Open);
    federation.applied(follower, index).await;
    let index = federation.write(2).await;
    federation.applied(follower, index).await;
}

#[tokio::test]
async fn connections_that_break_again_and_again_lose_nothing() {
    let federation = Federation::start(&[1, 2, 3]).await;
    federation.write(0).await;
    let mut index = 0;
    for serial in 1..=10 {
        for member in federation.members.values() {
            member.proxy.cut();
        }
        index = federation.write(serial).await;
    }
    for number in 1..=3 {
        federation.applied(number, index).await;
    }
}
