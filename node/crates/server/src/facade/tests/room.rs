//! Tests that providers leave operators their room in the ledger.

use exequatur_consensus::consensus::SharedLedger;
use exequatur_core::{fixed::FixedBytes, time::Ttl};
use exequatur_exchange::revocation::{RevocationMode, RevocationTarget, RevokedParty, order};
use exequatur_ledger::{Command, ROWS_PER_SHARD_MAX, Revoke, Target};
use exequatur_platform::{
    clock::{Clock as _, testing::HandClock},
    telemetry::metrics::Endpoint,
};
use serde_json::json;

use super::lab::{Lab, files, seal_keys};

/// Logouts of this provider must be kept for longer than the table of logouts does.
const LONG_LIVED: &str = "[[provider]]\nlogout_audience = [\"region\"]\nlifetime_max = \"10d\"\n";

#[tokio::test]
async fn a_provider_fills_only_half_of_a_table_of_operators() {
    let policy = || files().replace("[[provider]]\n", LONG_LIVED).policy();
    let now = HandClock::default().now();
    let party = RevokedParty { provider: "global", tenant: None, value: "ada", service: false };
    let target = RevocationTarget::LoggedOutPerson(party, now);
    let row = order(&policy(), &seal_keys(), target, RevocationMode::Cutoff, now).unwrap()[0];
    let Target::Subject(FixedBytes(digest)) = row.target else { panic!("{row:?}") };
    let half = u8::try_from(ROWS_PER_SHARD_MAX / 2).unwrap();
    // The lab has no outbox, so a logout that finds room ends with `not_found`.
    for (neighbours, error_id) in [(half - 1, "not_found"), (half, "logout_no_room")] {
        let in_same_shard = (1..=neighbours).map(|number| {
            let mut other = digest;
            other[15] = other[15].wrapping_add(number);
            let expires_at = now.plus(Ttl::from_seconds(86_400));
            Command::Revoke(Revoke {
                target: Target::Subject(FixedBytes(other)),
                expires_at,
                ..row
            })
        });
        let ledger = SharedLedger::with_times([now; 4]).after(row.owner, now, in_same_shard);
        let mut lab = Lab::start_with(ledger).await;
        lab.install(policy(), None);
        lab.confirm();
        let events = json!({"http://schemas.openid.net/event/backchannel-logout": {}});
        let token = lab.provider_token_with("1", &json!({"aud": "region", "events": events}));
        let answer = lab.post(Endpoint::Logout, &[("logout_token", &token)], "*/*").await;
        assert_eq!(answer.error_id(), error_id, "{answer:?}");
    }
}
