//! Tests a region that stands in for another: it serves that region's users under their issuer, and
//! each side checks the tokens of the other.

use std::sync::Arc;

use exequatur_core::{
    oauth::{GRANT_JWT_BEARER, GRANT_REFRESH_TOKEN, TOKEN_TYPE_IDENTITY_ASSERTION},
    region::{RegionId, RegionNumber},
    time::{Ttl, UnixTime},
};
use exequatur_exchange::{
    failover::{check_other_issuer, check_token, may_be_ahead_of_view},
    introspection::{Introspection, introspect},
    revocation::{
        NotRevocableError, RevocationMode, RevocationTarget, RevokeDecision, RevokedParty, order,
        revoke,
    },
    token::{CompactToken, OpaqueOrigin, OpaqueToken, OpaqueUse, RegionalToken},
};
use exequatur_ledger::{
    Command, Outcome, Revoke, RevokeRegion,
    revocation::RevocationView,
    trailer::{Ancestor, RuleReference, Trailer},
};
use exequatur_policy::{client::ClientId, region_policy::TokenForm};
use exequatur_verify::{jose::UnverifiedJws, status_list::StatusReference};
use serde_json::{Value, json};

use super::{
    ledger::{self, region},
    world::{
        ISSUER, NOW, ORDERS, TestRequest, US_ISSUER, World, ada, exchanged, jwks, seal_keys,
        sealed_again, signed_by, with,
    },
};

/// Returns the region itself, and the same region at its stand-in.
fn both() -> [World; 2] {
    [World::new(), World::new().at_stand_in()]
}

fn parsed(payload: &Value) -> UnverifiedJws {
    UnverifiedJws::parse(&signed_by(ISSUER, &json!({"typ": "at+jwt"}), payload)).unwrap()
}

/// Returns a token as `reader` finds it if the ledger says that `signer` owns its key.
fn found(reader: &World, payload: &Value, signer: RegionNumber) -> RegionalToken {
    let token = RegionalToken::verify(&parsed(payload), &jwks(&[ISSUER]), ISSUER).unwrap();
    token.open_signed_by(signer, &seal_keys(&reader.policy))
}

/// Returns a new token of one side as the `reader` finds it.
fn issued(by: &World, reader: &World) -> RegionalToken {
    found(reader, &by.ask(&ada()).payload(), by.policy.serving_region())
}

/// Returns the payload of a token whose side has changed claims or the trailer before it sealed them.
fn altered(by: &World, claims: &Value, change: impl FnOnce(&mut Trailer)) -> Value {
    let mut trailer = by.ask(&ada()).decide().unwrap().trailer;
    change(&mut trailer);
    sealed_again(&by.policy, &with(&by.ask(&ada()).payload(), claims), &trailer, &[])
}

fn judged(reader: &World, token: &RegionalToken, seconds_later: u64) -> Introspection {
    let now = UnixTime::from_seconds(NOW + seconds_later);
    let token = CompactToken::new(token);
    introspect(&reader.policy, &reader.client("orders-api"), Some(&token), &reader.revocations, now)
}

/// Returns whether the tokens of the home region and of the stand-in are active after a change of the
/// ledger. Both sides must agree.
fn active_after(change: impl FnOnce(&mut ledger::World)) -> [bool; 2] {
    let mut ledger = ledger::World::new(3, 1);
    let mut sides = both();
    for side in &mut sides {
        side.position = ledger::position_of(ledger.index - 1);
    }
    change(&mut ledger);
    let payloads =
        sides.each_ref().map(|side| (side.ask(&ada()).payload(), side.policy.serving_region()));
    let [at_home, at_stand_in] = sides.map(|side| {
        let here = side.policy.serving_region();
        let revocations =
            RevocationView::combine(here, &ledger.ledger, Arc::default(), Arc::default());
        let reader = World { revocations, ..side };
        payloads.each_ref().map(|(payload, signer)| {
            judged(&reader, &found(&reader, payload, *signer), 0).is_active()
        })
    });
    assert_eq!(at_home, at_stand_in);
    at_home
}

fn commit(ledger: &mut ledger::World, by: RegionNumber, revocation: Revoke) {
    // The two fixtures have different clocks.
    let revocation = Revoke { expires_at: ledger::at(ledger::NOW + 3_600), ..revocation };
    assert_eq!(ledger.propose(by.number(), Command::Revoke(revocation)), Outcome::Applied);
}

#[test]
fn a_stand_ins_token_has_the_same_issuer_and_names_no_status_list() {
    let [ours, theirs] = both().map(|side| side.ask(&ada()).payload());
    assert_eq!(theirs["iss"], ISSUER);
    assert_eq!((ours.get("exq_home"), &theirs["exq_home"]), (None, &json!("eu-central")));
    assert_eq!((ours.get("exq_status"), theirs.get("status")), (None, None));
    for (name, value) in ours.as_object().unwrap() {
        if !["exp", "exq", "status"].contains(&name.as_str()) {
            assert_eq!(theirs[name], *value, "{name}");
        }
    }
    let reference = StatusReference::from_private_claim(&theirs["exq_status"]);
    assert!(reference.is_some());
    assert_eq!(reference, StatusReference::from_claim(&ours["status"], ISSUER));
}

#[test]
fn stand_in_tokens_live_two_minutes_at_most() {
    for (configured, there) in [(60, 60), (3_000, 115)] {
        for (mut world, expected) in both().into_iter().zip([configured, there]) {
            world.policy.resources.get_mut(ORDERS).unwrap().ttl =
                Some(Ttl::from_seconds(configured));
            let payload = world.ask(&ada()).payload();
            assert_eq!(payload["iat"], NOW - 5);
            assert_eq!(payload["exp"], NOW + u64::from(expected));
        }
    }
}

#[test]
fn each_side_accepts_the_tokens_of_both_and_shows_only_the_home_region() {
    let sides = both();
    for (by, reader) in sides.iter().flat_map(|by| sides.iter().map(move |reader| (by, reader))) {
        let answer = judged(reader, &issued(by, reader), 0);
        assert!(answer.is_active());
        assert_eq!(answer.claims().unwrap().issuer(), ISSUER);
        let members = answer.members();
        let private = members.keys().filter(|name| name.starts_with("exq") || *name == "status");
        let expected = by.policy.home_elsewhere().map(|_| "exq_home");
        assert_eq!(private.map(String::as_str).collect::<Vec<_>>(), Vec::from_iter(expected));
    }
}

#[test]
fn a_stand_in_cannot_prolong_a_token_by_exp_or_iat() {
    let [_, away] = both();
    for reader in both() {
        let long = altered(&away, &json!({"exp": NOW + 3_600}), |_| ());
        let long = found(&reader, &long, region(2));
        assert_eq!(judged(&reader, &long, 114).members()["exp"], NOW + 115);
        assert!(!judged(&reader, &long, 115).is_active());
        assert_eq!(long.expires().seconds(), NOW + 3_600, "a revocation lasts until then");
        // The clocks of two regions may be 120 s apart.
        for (ahead, is_active) in [(120, true), (121, false)] {
            let dated = altered(&away, &json!({"iat": NOW + ahead, "exp": NOW + 3_600}), |_| ());
            assert_eq!(
                judged(&reader, &found(&reader, &dated, region(2)), 0).is_active(),
                is_active
            );
        }
    }
}

#[test]
fn a_token_that_poses_as_one_of_the_other_side_is_forged() {
    let [home, away] = both();
    let ours = home.ask(&ada()).payload();
    let of_home = |trailer: &mut Trailer| {
        let status = issued(&home, &home).status();
        let ancestor = Ancestor { region: region(1), status, client: trailer.client };
        trailer.ancestors = exequatur_core::fixed::List::new(vec![ancestor]).unwrap();
    };
    let rule = Some(RuleReference { region: region(3), number: 1 });
    let same = json!({});
    let cases = [
        ("a copy of the home region's token", ours.clone(), 2),
        ("no `exq_home`", altered(&away, &json!({"exq_home": null}), |_| ()), 2),
        ("a public status", altered(&away, &json!({"status": ours["status"]}), |_| ()), 2),
        ("a guest", altered(&away, &same, |trailer| trailer.rule = rule), 2),
        ("another home", altered(&away, &same, |trailer| trailer.home = Some(region(2))), 2),
        (
            "a client of its own",
            altered(&away, &same, |trailer| trailer.client.region = Some(region(2))),
            2,
        ),
        ("an ancestor of the home region", altered(&away, &same, of_home), 2),
        ("a copy of the stand-in's token", away.ask(&ada()).payload(), 1),
    ];
    for (case, payload, signer) in &cases {
        for reader in [&home, &away] {
            let token = found(reader, payload, region(*signer));
            assert!(!judged(reader, &token, 0).is_active(), "{case}");
            assert!(token.sealed().is_err_and(|error| error.proves_forgery()), "{case}");
            assert_eq!(token.signer(), Some(region(*signer)), "{case}");
        }
    }
}

#[test]
fn a_revocation_at_either_side_ends_only_the_token_of_its_signer() {
    let sides = both();
    // The test's tokens of both sides have the same index.
    for (by, expected) in sides.iter().zip([[false, true], [true, false]]) {
        for asked in &sides {
            let token = issued(by, asked);
            let decision = revoke(&asked.client("gateway-eu"), Ok(&token), asked.now);
            let RevokeDecision::Revoke { revocation, .. } = decision else {
                panic!("{decision:?}")
            };
            let here = asked.policy.serving_region();
            assert_eq!(active_after(|ledger| commit(ledger, here, revocation)), expected);
            let keys = seal_keys(&asked.policy);
            let named = RevocationTarget::Token(&token);
            let of_operator = order(&asked.policy, &keys, named, RevocationMode::Cutoff, asked.now);
            assert_eq!(of_operator, Ok(vec![revocation]));
        }
    }
}

#[test]
fn the_revocation_of_a_person_or_a_client_ends_the_tokens_of_both_sides() {
    assert_eq!(active_after(|_| ()), [true; 2]);
    let ada = RevokedParty { provider: "global", tenant: None, value: "ada", service: false };
    for side in both() {
        for named in [RevocationTarget::Subject(ada), RevocationTarget::Client("gateway-eu")] {
            let keys = seal_keys(&side.policy);
            let ordered =
                order(&side.policy, &keys, named, RevocationMode::Cutoff, side.now).unwrap();
            assert_eq!(active_after(|ledger| commit(ledger, region(1), ordered[0])), [false; 2]);
        }
    }
}

#[test]
fn the_revocation_of_a_region_ends_only_the_tokens_that_it_has_signed() {
    for (revoked, expected) in [(1, [false, true]), (2, [true, false])] {
        let revoke = |ledger: &mut ledger::World| {
            let command = Command::RevokeRegion(RevokeRegion { region: region(revoked) });
            assert_eq!(ledger.propose(revoked, command), Outcome::Applied);
        };
        assert_eq!(active_after(revoke), expected);
    }
}

#[test]
fn stored_tokens_of_the_other_side_are_invalid_and_their_revocation_must_be_repeated() {
    let [home, away] = both().map(|mut side| {
        side.policy.resources.get_mut(ORDERS).unwrap().form = TokenForm::Wrapped;
        side
    });
    for (by, reader) in [(&home, &away), (&away, &home)] {
        assert!(judged(by, &issued(by, by), 0).is_active());
        assert!(!judged(reader, &issued(by, reader), 0).is_active());
        let origin =
            |side: &World| OpaqueOrigin { region: side.policy.serving_region(), home: region(1) };
        for used in [OpaqueUse::Access, OpaqueUse::Refresh] {
            let token = OpaqueToken::new(used, &origin(by).mark([7; 32]));
            let reason =
                NotRevocableError::by_form(&reader.policy, origin(reader), token.as_str(), None);
            let decision = revoke(&reader.client("gateway-eu"), Err(reason.unwrap()), reader.now);
            assert!(
                matches!(decision, RevokeDecision::Refused(id) if id.status() == 503),
                "{decision:?}"
            );
        }
    }
}

#[test]
fn stand_in_issues_no_refresh_token() {
    let mut home = World::new();
    let gateway = home.policy.clients.get_mut(&ClientId::new("gateway-eu")).unwrap();
    gateway.refresh_for = Some(Ttl::from_seconds(3_600));
    let away = home.at_stand_in();
    let issued = away.ask(&ada()).decide().unwrap();
    assert_eq!(exchanged(&issued).provider, "global");
    assert!(issued.continuation.is_none(), "no login is kept");
    let elsewhere = with(&ada(), &json!({"home_region": "us"}));
    assert_eq!(away.ask(&elsewhere).refusal(), "home_region_elsewhere");
}

#[test]
fn requests_that_need_the_home_region_get_no_final_refusal() {
    let changes: [fn(&mut TestRequest<'_>); 5] = [
        |ask| GRANT_REFRESH_TOKEN.clone_into(&mut ask.request.grant_type),
        |ask| GRANT_JWT_BEARER.clone_into(&mut ask.request.grant_type),
        |ask| ask.request.resource = vec![US_ISSUER.to_owned()],
        |ask| ask.request.requested_token_type = Some(TOKEN_TYPE_IDENTITY_ASSERTION.to_owned()),
        |ask| {
            let purpose = json!([{"type": "exequatur_purpose", "purpose": "booking"}]);
            ask.request.authorization_details = Some(purpose.to_string());
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let waits = both().map(|side| {
            let mut ask = side.ask(&ada());
            change(&mut ask);
            ask.refusal() == "home_region_needed"
        });
        assert_eq!(waits, [false, true], "case {case}");
    }
}

#[test]
fn only_the_home_region_decides_on_guests_and_on_tokens_of_third_regions() {
    let [home, away] = both();
    let rule = Some(RuleReference { region: region(3), number: 1 });
    let of_guest = altered(&home, &json!({}), |trailer| trailer.rule = rule);
    let sealed_for = |blocks: &[&str]| parsed(&json!({"iss": US_ISSUER, "exq": blocks}));
    for (side, waits) in [(&home, false), (&away, true)] {
        let guest = found(side, &of_guest, region(1));
        assert_eq!(check_token(&side.policy, &guest).is_err(), waits);
        assert!(check_token(&side.policy, &issued(&home, side)).is_ok());
        assert_eq!(check_other_issuer(&side.policy, &sealed_for(&["a", "b"])).is_err(), waits);
        assert!(check_other_issuer(&side.policy, &sealed_for(&["a"])).is_ok());
    }
}

#[test]
fn a_node_waits_for_the_ledger_only_for_a_new_token_of_the_other_side() {
    let [mut home, away] = both();
    let [ours, theirs] = [&home, &away].map(|side| side.ask(&ada()).payload());
    let waits = |side: &World, payload: &Value, later: u64| {
        may_be_ahead_of_view(&side.policy, &parsed(payload), UnixTime::from_seconds(NOW + later))
    };
    assert!(!waits(&home, &theirs, 0), "the region has no stand-in");
    home.policy.stand_ins.insert(RegionId::new("us-east").unwrap());
    assert!(waits(&home, &theirs, 0) && waits(&away, &ours, 0));
    assert!(!waits(&home, &ours, 0));
    assert!(!waits(&home, &theirs, 120), "the token has expired");
    assert!(!waits(&home, &with(&theirs, &json!({"iss": US_ISSUER})), 0));
}

#[test]
fn a_stand_in_issues_nothing_after_its_last_day() {
    let mut world = World::new().at_stand_in();
    for (until, refusal) in [(NOW + 1, None), (NOW, Some("home_region_needed"))] {
        world.policy.serving_stand_in.as_mut().unwrap().until = Some(UnixTime::from_seconds(until));
        assert_eq!(world.ask(&ada()).decide().err().map(|refusal| refusal.id.as_str()), refusal);
    }
}
