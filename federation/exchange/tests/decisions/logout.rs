//! Tests logout tokens of global providers (OpenID Connect Back-Channel Logout 1.0).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use exequatur_core::{refusal::Hint, time::UnixTime};
use exequatur_exchange::{
    revocation::{RevocationMode, RevocationTarget, RevokedParty, order, order_abroad},
    seal::SealKeys,
    single_use::Replay,
    verified::{IssuerKeys, LogoutFault, logged_out},
};
use exequatur_ledger::{
    LedgerPosition, Mode, Revoke, Target,
    revocation::{PendingRevocations, RevocableToken, RevocationView, ended_at},
};
use exequatur_verify::jose::UnverifiedJws;
use serde_json::{Value, json};

use super::{
    ledger::region,
    sealed::with_readers,
    world::{
        FEDERATION, GLOBAL, NOW, PARTNER, REGION, World, ada, batch, jwks, seal_keys, signed_by,
        with,
    },
};

const EVENT: &str = "http://schemas.openid.net/event/backchannel-logout";

fn world() -> World {
    world_with("")
}

/// Returns a region that accepts logout tokens of the provider. `keys` are additional lines for the
/// provider. Tokens for orders can also be checked in another region.
fn world_with(keys: &str) -> World {
    let preset = "preset = \"keycloak\"\n";
    let takes = format!("{preset}logout_audience = [\"eu-central\"]\n{keys}");
    let region = with_readers(&["us-east"]).replacen(preset, &takes, 1);
    World::from_files(&region, FEDERATION)
}

fn logout() -> Value {
    json!({
        "iss": GLOBAL, "aud": "eu-central", "iat": NOW - 1, "exp": NOW + 119, "jti": "l-1",
        "sub": "ada", "sid": "session-1", "events": { EVENT: {} },
    })
}

/// Returns the kind and the value of what a logout token ends, or the id of the refusal.
fn ended(
    world: &World,
    owner: &str,
    typ: &Value,
    claims: &Value,
) -> Result<(&'static str, String), &'static str> {
    let text = signed_by(owner, typ, claims);
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    let read =
        logged_out(&world.policy, UnverifiedJws::parse(&text), Some(&keys), world.now.into());
    let logout = read.map_err(|refused| refused.refusal.id.as_str())?;
    let named = logout.named();
    let party = named.party().unwrap();
    assert!(!party.service && party.provider == "global");
    Ok((named.kind(), party.value.to_owned()))
}

#[test]
fn logout_ends_one_session_or_all_logins() {
    let world = world();
    let typ = json!({"typ": "logout+jwt"});
    let session = Ok(("session", "session-1".to_owned()));
    assert_eq!(ended(&world, GLOBAL, &typ, &logout()), session);
    let many = with(&logout(), &json!({"aud": ["other", "eu-central"]}));
    assert_eq!(ended(&world, GLOBAL, &json!({"typ": "JWT"}), &many), session);
    let exact = json!({"iat": NOW as f64 - 0.5, "exp": NOW as f64 + 119.5});
    assert_eq!(ended(&world, GLOBAL, &typ, &with(&logout(), &exact)), session);
    assert_eq!(ended(&world, GLOBAL, &json!({}), &with(&logout(), &json!({"sub": null}))), session);
    let all = with(&logout(), &json!({"sid": null}));
    assert_eq!(ended(&world, GLOBAL, &typ, &all), Ok(("subject", "ada".to_owned())));
}

/// The ledger has room for the sessions of two days, but not of two months.
#[test]
fn logout_is_kept_while_session_tokens_may_live() {
    let world = world();
    let party =
        RevokedParty { provider: "global", tenant: None, value: "session-1", service: false };
    let kept = |named| {
        let keys = seal_keys(&world.policy);
        let mode = RevocationMode::Cutoff;
        let made = order(&world.policy, &keys, named, mode, world.now).unwrap();
        made.iter().map(|revoke| revoke.expires_at.since(world.now)).max().unwrap()
    };
    for person in [None, Some("ada")] {
        let kept = kept(RevocationTarget::LoggedOut(party, person, world.now));
        assert_eq!(kept, 86_400, "global tokens are believed for a day");
    }
    assert_eq!(kept(RevocationTarget::Session(party)), 60 * 86_400, "the provider may continue it");
}

/// Returns the revocations that a logout token with these changes causes at second `at`.
fn revoked(world: &World, changes: &Value, at: u64) -> Vec<Revoke> {
    revoked_by(world, &seal_keys(&world.policy), changes, at)
}

/// Does the same in the region that has these keys.
fn revoked_by(world: &World, seal: &SealKeys, changes: &Value, at: u64) -> Vec<Revoke> {
    let claims = with(&with(&logout(), &json!({"iat": at})), changes);
    let text = signed_by(GLOBAL, &json!({"typ": "logout+jwt"}), &claims);
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    let read = UnverifiedJws::parse(&text);
    let logout = logged_out(&world.policy, read, Some(&keys), world.now.into()).unwrap();
    let at = UnixTime::from_seconds(at);
    order(&world.policy, seal, logout.named(), RevocationMode::Cutoff, at).unwrap()
}

/// Returns the view in which these revocations are in force.
fn view_with(revocations: &[Revoke]) -> RevocationView {
    let mut pending = PendingRevocations::default();
    for revoke in revocations {
        pending.add(revoke);
        pending.refuse(revoke, LedgerPosition { epoch: 2, index: 78 });
    }
    RevocationView::alone(Arc::new(pending))
}

/// Providers name the session in ID tokens and logout tokens, but often not in access tokens.
#[test]
fn logout_also_ends_tokens_without_a_session() {
    let of = |changes: Value| with(&ada(), &changes);
    // Each global token, and whether it ends by `sid` and `sub`, by `sid` alone and by `sub` alone.
    let cases = [
        (ada(), [true, false, true]),
        (of(json!({"sid": "session-1"})), [true, true, true]),
        (of(json!({"sid": "session-2"})), [false, false, true]),
        (of(json!({"sid": "ada"})), [false, false, true]),
        (of(json!({"sub": "grace"})), [false, false, false]),
        (of(json!({"sub": "grace", "sid": "ada"})), [false, false, false]),
        (with(&batch(), &json!({"azp": "ada", "client_id": "ada"})), [false, false, false]),
    ];
    let logouts = [json!({}), json!({"sub": null}), json!({"sid": null})];
    for (claims, ends) in cases {
        for (logout, ends) in logouts.iter().zip(ends) {
            let mut world = world();
            let before = world.ask(&claims);
            let issued = before.issued();
            world.revocations = view_with(&revoked(&world, logout, NOW));
            let token = RevocableToken::from_trailer(issued.status(), issued.sealed().unwrap());
            let is_dead = world.revocations.is_revoked(&token, world.now);
            assert_eq!(is_dead, ends, "{logout} for a token of {claims}");
            let again = world.ask(&claims).refusal();
            assert_eq!(again, if ends { "login_revoked" } else { "" }, "{logout}: {claims}");
        }
    }
}

/// Ada's tokens were issued at `NOW - 100`.
#[test]
fn login_after_logout_is_valid_without_session_id() {
    let mut world = world();
    let timed = with(&ada(), &json!({"auth_time": NOW - 100}));
    for (iat, ends) in [(NOW - 100, true), (NOW - 101, false)] {
        world.revocations = view_with(&revoked(&world, &json!({"iat": iat}), NOW));
        let refused = [ada(), timed.clone()].map(|claims| world.ask(&claims).decide().is_err());
        assert_eq!(refused, [ends; 2], "logged out at NOW - {}", NOW - iat);
    }
}

/// Offline access outlives the session in which it was granted (section 2.7).
#[test]
fn offline_access_survives_only_the_plain_logout_of_its_session() {
    let at = NOW - 50;
    let logouts = [
        json!({}),
        json!({"events": { EVENT: {}, "revoke_offline_access": false }}),
        json!({"events": { EVENT: {}, "revoke_offline_access": true }}),
        json!({"sid": null}),
    ];
    let renewed = json!({
        "sid": "session-1", "scope": "orders:read offline_access", "auth_time": NOW - 1_000,
        "iat": at + 1,
    });
    // Changes of a token that was renewed after the logout, and whether each logout refuses it.
    let cases = [
        (json!({}), [false, false, true, true]),
        (json!({"scope": "orders:read"}), [true; 4]),
        (json!({"iat": at}), [true; 4]),
        (json!({"sid": "session-2"}), [false, false, false, true]),
        (json!({"auth_time": null}), [false, false, true, false]),
        // The logout of a person compares only with the time of the login.
        (json!({"iat": at, "auth_time": at + 1}), [true, true, true, false]),
    ];
    let mut world = world();
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    let seal = seal_keys(&world.policy);
    for (index, kind) in logouts.iter().enumerate() {
        let claims = with(&with(&logout(), &json!({"iat": at})), kind);
        let read = UnverifiedJws::parse(&signed_by(GLOBAL, &json!({"typ": "logout+jwt"}), &claims));
        let accepted = logged_out(&world.policy, read, Some(&keys), world.now.into()).unwrap();
        let revocations = accepted.revocations(&world.policy, &seal, world.now).unwrap();
        world.revocations = view_with(&revocations);
        for (change, ends) in &cases {
            let token = with(&with(&ada(), &renewed), change);
            let expected = if ends[index] { "login_revoked" } else { "" };
            assert_eq!(world.ask(&token).refusal(), expected, "{kind}: {change}");
        }
    }
}

/// Its logins got tokens until it arrived.
#[test]
fn late_logout_is_retained_from_its_arrival() {
    let world = world();
    for hours in [1, 23, 24, 100] {
        let iat = NOW - hours * 3_600 - 1;
        for revoke in revoked(&world, &json!({"iat": iat}), NOW) {
            // All that a person's earlier tokens have begun has ended 25 h after the logout.
            let is_over = matches!(revoke.target, Target::Subject(_))
                && revoke.expires_at.seconds() >= iat + 25 * 3_600;
            assert!(
                is_over || revoke.expires_at.since(world.now) >= 86_400,
                "{hours} h: {revoke:?}"
            );
            let is_dated = ended_at(revoke.mode, revoke.expires_at).seconds() == iat;
            assert!(is_dated || hours >= 24 && revoke.mode == Mode::Logout(48), "{hours} h");
        }
    }
}

/// Beyond two days, the ledger has no room for every logout.
#[test]
fn long_lived_global_tokens_make_logout_end_all_logins() {
    let is_of_person = |revoke: &Revoke| matches!(revoke.target, Target::Subject(_));
    for (lifetime, whole) in [("1h", false), ("48h", false), ("49h", true), ("10d", true)] {
        let world = world_with(&format!("lifetime_max = \"{lifetime}\"\n"));
        let revoked = revoked(&world, &json!({}), NOW);
        assert_eq!(revoked.iter().any(is_of_person), whole, "{lifetime}");
        assert_eq!(revoked.len(), 2, "the session, and logins without one");
    }
}

/// A stand-in does not have the home region's database, and so cannot find the tokens that crossed
/// a border.
#[test]
fn a_stand_in_revokes_the_digests_that_other_regions_read_as_well() {
    let world = world();
    let keys = seal_keys(&world.policy);
    let claims = json!({});
    let of_stand_in = SealKeys { region: region(2), ..seal_keys(&world.policy) };
    let at_home = revoked_by(&world, &keys, &claims, NOW);
    let away = revoked_by(&world, &of_stand_in, &claims, NOW);
    assert_eq!((at_home.len(), away.len()), (2, 4));
    assert!(at_home.iter().all(|revoke| away.contains(revoke)));
    assert!(away.iter().all(|revoke| revoke.owner == at_home[0].owner));
    let mut targets: Vec<Target> = away.iter().map(|revoke| revoke.target).collect();
    targets.sort_unstable();
    targets.dedup();
    assert_eq!(targets.len(), 4);
}

/// A stand-in hears every logout, also a late one after which the user has logged in again.
#[test]
fn a_late_logout_at_a_stand_in_ends_no_later_login_abroad() {
    let world = world();
    let keys = SealKeys { region: region(2), ..seal_keys(&world.policy) };
    let provider = world.policy.providers.values().next().unwrap();
    let party =
        RevokedParty { provider: &provider.name, tenant: None, value: "ada", service: false };
    let at = UnixTime::from_seconds(NOW - 600);
    let target = RevocationTarget::LoggedOutPerson(party, at);
    let rows = order(&world.policy, &keys, target, RevocationMode::Cutoff, world.now).unwrap();
    assert_eq!(rows.len(), 2, "one for each region");
    for row in rows {
        assert_eq!(ended_at(row.mode, row.expires_at), at);
        assert!(row.expires_at.seconds() >= NOW + 7_200, "{row:?}");
    }
}

#[test]
fn without_its_database_a_region_revokes_the_same_digests_as_its_stand_in() {
    let world = world();
    let keys = seal_keys(&world.policy);
    let of_stand_in = SealKeys { region: region(2), ..seal_keys(&world.policy) };
    let provider = world.policy.providers.values().next().unwrap();
    let party =
        RevokedParty { provider: &provider.name, tenant: None, value: "ada", service: false };
    for target in [
        RevocationTarget::LoggedOut(party, Some("ada"), world.now),
        RevocationTarget::LoggedOutPerson(party, world.now),
        RevocationTarget::Disabled(party, Duration::from_secs(NOW)),
    ] {
        let ordered = |keys| order(&world.policy, keys, target, RevocationMode::Cutoff, world.now);
        let targets = |rows: &[Revoke]| rows.iter().map(|row| row.target).collect::<BTreeSet<_>>();
        let abroad = order_abroad(&world.policy, &keys, target, world.now).unwrap();
        assert!(!abroad.is_empty());
        let at_home = [ordered(&keys).unwrap(), abroad].concat();
        assert_eq!(targets(&at_home), targets(&ordered(&of_stand_in).unwrap()));
    }
}

#[test]
fn a_repeated_logout_is_not_delivered_while_the_first_one_waits_or_is_refused() {
    let world = world();
    let rows = revoked(&world, &json!({}), NOW);
    let check = |view: RevocationView| view.check_delivered(&rows).map_err(|id| id.as_str());
    let waiting = RevocationView::alone(Arc::new(rows.iter().copied().collect()));
    assert_eq!(check(waiting), Err("revocation_pending"));
    assert_eq!(check(view_with(&rows)), Err("revocation_refused"));
    assert_eq!(
        check(view_with(&revoked(&world, &json!({"sub": "joan", "sid": "j"}), NOW))),
        Ok(())
    );
}

/// A stand-in stores no logins, but the home region may return before its own have ended.
#[test]
fn stand_in_logout_outlasts_logins_stored_at_home() {
    let world = world_with("lifetime_max = \"1h\"\n");
    let of_stand_in = SealKeys { region: region(2), ..seal_keys(&world.policy) };
    let revoked = revoked_by(&world, &of_stand_in, &json!({}), NOW);
    let made: Vec<Mode> = revoked.iter().map(|revoke| revoke.mode).collect();
    // The session and the person's logins without one, each at home and in the other region.
    assert_eq!(made, [24, 2, 1, 2].map(Mode::Logout));
}

/// Regions log out millions of people a day.
#[test]
fn logout_is_one_revocation_covering_the_login_lifetime() {
    let sessions = "required_claims = [{ at = \"/sid\", present = true }]\n";
    let hour = "lifetime_max = \"1h\"\n";
    let named = json!({});
    let of_person = json!({"sid": null});
    for (keys, logout, modes) in [
        (sessions.to_owned(), &named, vec![Mode::Logout(24)]),
        (format!("{sessions}{hour}"), &named, vec![Mode::Logout(1)]),
        (hour.to_owned(), &of_person, vec![Mode::Logout(1)]),
        (hour.to_owned(), &named, vec![Mode::Logout(1); 2]),
    ] {
        let world = world_with(&keys);
        let revoked = revoked(&world, logout, NOW);
        let made: Vec<Mode> = revoked.iter().map(|revoke| revoke.mode).collect();
        assert_eq!(made, modes, "{keys}{logout}");
        assert!(revoked.iter().all(|r| ended_at(r.mode, r.expires_at).seconds() == NOW));
    }
}

#[test]
fn session_only_logout_needs_tokens_with_sessions() {
    let world = world_with("profile = { session = [] }\n");
    let typ = json!({"typ": "logout+jwt"});
    let alone = with(&logout(), &json!({"sub": null}));
    assert_eq!(ended(&world, GLOBAL, &typ, &alone), Err("logout_token_unacceptable"));
    assert_eq!(ended(&world, GLOBAL, &typ, &logout()), Ok(("subject", "ada".to_owned())));
}

/// Returns the refusal of a logout token, and the fault that the node reports.
fn refused(
    world: &World,
    owner: &str,
    typ: &Value,
    claims: &Value,
) -> (&'static str, Option<LogoutFault>) {
    let text = signed_by(owner, typ, claims);
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    let read = UnverifiedJws::parse(&text);
    let refused = logged_out(&world.policy, read, Some(&keys), world.now.into()).unwrap_err();
    let fault = refused.fault.map(|(provider, fault)| {
        assert_eq!(provider.name, "global");
        fault
    });
    (refused.refusal.id.as_str(), fault)
}

#[test]
fn signed_invalid_logout_token_reports_its_fault() {
    let world = world();
    let typ = json!({"typ": "logout+jwt"});
    let other = "https://schemas.openid.net/secevent/risc/event-type/account-disabled";
    for (change, fault) in [
        (json!({"aud": "gateway"}), LogoutFault::Audience),
        (json!({"aud": null}), LogoutFault::Audience),
        (json!({"events": [other]}), LogoutFault::Event),
        (json!({"events": {other: {}}}), LogoutFault::Event),
        (json!({"sid": null, "iat": NOW - 48 * 3_600}), LogoutFault::Outdated),
        (json!({"sid": null, "sub": null}), LogoutFault::Nameless),
    ] {
        let refused = refused(&world, GLOBAL, &typ, &with(&logout(), &change));
        assert_eq!(refused, ("logout_token_unacceptable", Some(fault)), "{change}");
        assert!(fault.is_refused());
    }
    let silent = World::from_files(REGION, FEDERATION);
    let refused = refused(&silent, GLOBAL, &typ, &logout());
    assert_eq!(refused, ("logout_token_unacceptable", Some(LogoutFault::Audience)), "no audience");
}

/// Users of a provider have its access tokens, and anyone can invent a token.
#[test]
fn other_tokens_and_forged_ones_are_refused_without_a_report() {
    let world = world();
    let typ = json!({"typ": "logout+jwt"});
    let id_token = with(&logout(), &json!({"events": null}));
    let elsewhere = with(&logout(), &json!({"iss": "https://elsewhere.example"}));
    for (owner, typ, claims, expected) in [
        (GLOBAL, json!({"typ": "JWT"}), ada(), "logout_token_unacceptable"),
        (GLOBAL, typ.clone(), id_token, "logout_token_unacceptable"),
        (PARTNER, typ.clone(), logout(), "logout_token_untrusted"),
        (GLOBAL, typ, elsewhere, "logout_token_untrusted"),
    ] {
        assert_eq!(refused(&world, owner, &typ, &claims), (expected, None), "{typ} {claims}");
    }
}

#[test]
fn only_the_operator_learns_the_accepted_audience_of_logout_tokens() {
    let world = world();
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    // Returns the hint for the sender, and the values for the operator.
    let report = |changes: Value| {
        let text = signed_by(GLOBAL, &json!({"typ": "logout+jwt"}), &with(&logout(), &changes));
        let read = UnverifiedJws::parse(&text);
        let refused = logged_out(&world.policy, read, Some(&keys), world.now.into()).unwrap_err();
        (refused.refusal.hint, refused.mismatch.map(|mismatch| mismatch.to_string()))
    };
    for (audience, found) in [
        (json!("shop"), "`shop`"),
        (json!(["shop", "two\nlines"]), "`shop`, `two?lines`"),
        (Value::Null, "none"),
    ] {
        let (hint, mismatch) = report(json!({"aud": audience}));
        assert_eq!(hint, Some(Hint::Fault(format!("{} (found {found})", LogoutFault::Audience))));
        assert_eq!(mismatch, Some(format!("found {found}, expected `eu-central`")));
    }
    let nameless = Hint::Fault(LogoutFault::Nameless.to_string());
    assert_eq!(report(json!({"sid": null, "sub": null})), (Some(nameless), None));
    assert_eq!(report(json!({"aud": "shop", "events": null})), (None, None), "not a logout token");
}

/// Returns the replay entry and the faults of an accepted logout token.
fn accepted(world: &World, typ: &str, changes: &Value) -> (Replay, Vec<LogoutFault>) {
    let text = signed_by(GLOBAL, &json!({"typ": typ}), &with(&logout(), changes));
    let keys = IssuerKeys::Available(Arc::new(jwks(&[GLOBAL])));
    let read =
        logged_out(&world.policy, UnverifiedJws::parse(&text), Some(&keys), world.now.into());
    read.map(|logout| (logout.replay(&seal_keys(&world.policy)), logout.faults)).unwrap()
}

#[test]
fn other_faults_of_a_logout_token_are_only_reported() {
    let world = world();
    for (change, fault) in [
        (json!({"events": {EVENT: "yes"}}), LogoutFault::EventValue),
        (json!({"nonce": "n"}), LogoutFault::Nonce),
        (json!({"iat": null}), LogoutFault::Missing("iat")),
        (json!({"iat": "now"}), LogoutFault::Malformed),
        (json!({"exp": "soon"}), LogoutFault::Malformed),
        (json!({"exp": NOW}), LogoutFault::Expired),
        (json!({"exp": NOW + 100_000}), LogoutFault::TooLong),
        (json!({"iat": NOW + 300, "exp": NOW + 400}), LogoutFault::NotYetValid),
        (json!({"exp": null, "iat": NOW - 120}), LogoutFault::Expired),
        (json!({"jti": null}), LogoutFault::Missing("jti")),
        (json!({"jti": ""}), LogoutFault::Missing("jti")),
    ] {
        assert_eq!(accepted(&world, "logout+jwt", &change).1, [fault], "{change}");
        assert!(!fault.is_refused());
    }
    assert_eq!(accepted(&world, "secevent+jwt", &json!({})).1, [LogoutFault::Type]);
    // Several providers omit `exp`, although the specification requires it.
    assert_eq!(accepted(&world, "logout+jwt", &json!({"exp": null})).1, []);
}

#[test]
fn logout_without_a_session_is_reported_only_with_a_remedy() {
    let mut world = world();
    let of_person = json!({"sid": null});
    let remedy = world.policy.providers[GLOBAL].remedies.session;
    assert_eq!(accepted(&world, "logout+jwt", &of_person).1, [LogoutFault::NoSession(remedy)]);
    world.policy.providers.get_mut(GLOBAL).unwrap().remedies.session = "";
    assert_eq!(accepted(&world, "logout+jwt", &of_person).1, []);
}

#[test]
fn logout_token_is_remembered_while_replay_is_harmful() {
    let world = world();
    let kept = |change: Value| accepted(&world, "logout+jwt", &change).0.expires.since(world.now);
    assert!(kept(json!({"iat": NOW + 300})) >= 25 * 3_600 + 300, "then it is outdated");
    assert!(kept(json!({"iat": null})) > 365 * 86_400);
    let alike = json!({"iat": null, "jti": null, "exp": null});
    assert!(kept(alike) <= 5, "the next logout looks the same");
}

#[test]
fn logout_accepts_session_ids_of_any_length() {
    for length in [255, 256, 4_000] {
        let session = "s".repeat(length);
        let claims = with(&logout(), &json!({"sid": session, "sub": null}));
        assert_eq!(ended(&world(), GLOBAL, &json!({}), &claims), Ok(("session", session)));
    }
}

/// The ledger keeps a logout for two days at most. A late one must not move to the operators' table.
#[test]
fn late_logout_of_a_person_takes_no_room_of_operators() {
    let region = REGION.replacen("\ngrants ", "\nrefresh_for = \"24h\"\ngrants ", 1);
    let preset = "preset = \"keycloak\"\n";
    for (lifetime, late_hours) in [(24, 24), (24, 26), (24, 47), (29, 20), (29, 52)] {
        let keys =
            format!("{preset}logout_audience = [\"eu-central\"]\nlifetime_max = \"{lifetime}h\"\n");
        let world = World::from_files(&region.replacen(preset, &keys, 1), FEDERATION);
        let iat = NOW - late_hours * 3_600 - 61;
        for changes in [json!({"iat": iat, "sid": null}), json!({"iat": iat})] {
            let rows = revoked(&world, &changes, NOW);
            assert!(
                rows.iter().all(|row| matches!(row.mode, Mode::Logout(_))),
                "{late_hours} h: {rows:?}"
            );
            let person = rows.iter().find(|row| matches!(row.target, Target::Subject(_))).unwrap();
            // It lasts as long as a login that was stored for the last token from before the logout.
            assert!(
                person.expires_at.seconds() >= (iat + (lifetime + 24) * 3_600).min(NOW + 86_400)
            );
            let shift = ended_at(person.mode, person.expires_at).seconds() - iat;
            assert!(shift <= (lifetime - 24) * 3_600, "{lifetime} h, {late_hours} h: {shift}");
        }
    }
}
