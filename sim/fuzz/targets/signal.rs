//! Fuzzes the reader of security events, and of requests for Global Token Revocation. The input is a
//! payload, and also the body of a request. What is accepted names only values of the input, is not
//! dated in the future, and releases an account only if it says so.

#![no_main]

use std::sync::LazyLock;

use exequatur_core::time::UnixTime;
use exequatur_exchange::{
    revocation::RevocationTarget,
    signals::{Protocol, all_streams},
};
use exequatur_fixtures::region::RegionFiles;
use exequatur_policy::{
    events::{EVENT_TYPES, EventEffect},
    region_policy::RegionPolicy,
};
use exequatur_verify::jose::parse_object;
use libfuzzer_sys::fuzz_target;
use serde_json::json;

const NOW: UnixTime = UnixTime::from_seconds(1_800_000_000);
const PROVIDER: &str = r#"
[[provider]]
name = "fuzzed"
preset = "keycloak"
issuer = "https://a.example"
audience = ["a"]
security_events = { audience = ["a"], subject_formats = ["iss_sub", "opaque"], revocation_clients = ["a"] }
"#;

static POLICY: LazyLock<RegionPolicy> =
    LazyLock::new(|| RegionFiles::minimal().append(PROVIDER).policy());

fuzz_target!(|text: &str| {
    let Ok(payload) = parse_object(text.as_bytes()) else { return };
    let stream = all_streams(&POLICY).next().unwrap();
    let input = json!(payload).to_string();
    for protocol in [Protocol::SecurityEvent, Protocol::GlobalRevocation(text)] {
        let Ok(signal) = stream.read(protocol, &payload, NOW.into()) else { continue };
        let acting = EVENT_TYPES.iter().filter(|(.., effect)| *effect != EventEffect::None);
        for event in acting.map(|(_, name, _)| name).filter(|name| signal.events.contains(name)) {
            assert!(signal.targets().any(|(cause, _)| cause == *event), "nothing is done");
        }
        for (event, target) in signal.targets() {
            assert!(input.contains(&json!(target.party().unwrap().value).to_string()));
            assert_eq!(matches!(target, RevocationTarget::Enabled(..)), event == "account-enabled");
            let seconds = match target {
                // A block may be five minutes ahead.
                RevocationTarget::Disabled(_, at) => at.as_secs().saturating_sub(300),
                RevocationTarget::Enabled(_, at) => at.as_secs(),
                RevocationTarget::LoggedOut(.., at) | RevocationTarget::LoggedOutPerson(_, at) => {
                    at.seconds()
                }
                _ => panic!("an event concerns only users"),
            };
            assert!(seconds <= NOW.plus(stream.provider.clock_slack).seconds());
        }
    }
});
