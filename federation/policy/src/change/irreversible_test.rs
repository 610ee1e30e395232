//! Lists every key of the configuration as reversible or not.
//!
//! For a new key, ask: is anything stored under a name that depends on its value, here or at a service?
//! Does it decide when something is deleted? If so, compare it in `IrreversibleChange::between`, and add
//! an example to `examples`. If not, add it to [`REVERSIBLE`].

use super::*;
use crate::{
    client::id_number,
    config::{SourceFile, compile, keep_longer_periods, keys, machine_keys, tests::JWKS},
};

/// Keys that only decide later requests. Going back to the old value restores the old behaviour, and
/// nothing stored is lost meanwhile. A table is here if its own presence is harmless.
///
/// A stream that is removed or renamed misses events, but the log keeps them, and the stream continues
/// when its name returns. Keys that sign are destroyed only after their tokens have expired, whatever
/// `overlap` is. A weaker `[[never]]` needs a consent of its own.
const REVERSIBLE: &str = "
    audit audit.archive.every audit.archive.jurisdiction audit.archive.legal_basis
    audit.archive.legal_basis.code audit.archive.legal_basis.note audit.archive.name
    audit.archive.s3 audit.archive.s3.ca_file audit.archive.s3.credentials_file
    audit.archive.s3.credentials
    audit.archive.s3.accept audit.archive.s3.encryption audit.archive.s3.kms_key_id
    audit.archive.s3.endpoint audit.archive.s3.region audit.archive.to audit.on_loss
    audit.heartbeat
    audit.records audit.stream audit.stream.events audit.stream.format audit.stream.jurisdiction
    audit.stream.name
    audit.stream.to claim claim.action claim.action.coarsen claim.action.constant
    claim.action.countries claim.action.domains claim.action.map claim.action.prefixes
    claim.action.years claim.bytes_max claim.class claim.items_max claim.required claim.type
    claim.provider claim.when claim.when.at claim.when.equals client.acts_as client.auth
    client.auth.algorithms client.auth.assertion_audience client.auth.attester
    client.auth.certificate client.auth.certificate_authority client.auth.dns_name
    client.auth.private_key_jwt client.auth.required_claims
    client.auth.required_claims.at client.auth.required_claims.ends_with
    client.auth.required_claims.equals client.auth.required_claims.one_of
    client.auth.required_claims.present client.auth.required_claims.same_as
    client.auth.required_claims.starts_with client.auth.secret_hash_file
    client.auth.secret_sha256 client.auth.subject client.auth.subject_prefix
    client.auth.provider client.auth.uri_name client.bound_subject client.grants client.rate
    client.check_rate client.check_rate.burst client.check_rate.per_second
    limits.check_rate limits.check_rate.burst limits.check_rate.per_second
    client.rate.burst client.rate.per_second client.resources client.scopes
    client.certificate_forwarded_by client.origins client.route client.route.border
    client.route.border.purpose client.route.border.secret_file client.route.border.to
    client.route.host client.route.oauth2_proxy client.route.oauth2_proxy.cookie client.route.path
    client.route.resource client.route.roles client.route.scopes client.route.service
    client.route.exchange region.gateway region.gateway.address region.gateway.forwarded_by
    resource.azp resource.token_bytes_max resource.clients teams teams.folder teams.shared_sectors
    teams.authorization_details teams.claims teams.introspect_in
    client.tenant client.provider_ids condition condition.file condition.id condition.policies
    inbound_border inbound_border.claims inbound_border.from inbound_border.purposes inbound_border.scopes keys keys.access_token
    keys.access_token.algorithm keys.access_token.overlap keys.access_token.rotate_every
    keys.certificates limits limits.access_token_ttl limits.rate limits.rate.burst
    limits.rate.per_second proxy proxy.credentials_file proxy.no_proxy proxy.url region
    region.failover region.failover.after
    region.ca region.jurisdiction region.max_rtt_ms region.prefer_leader region.stand_ins
    region.stand_ins.NAME.expires region.stand_ins.NAME.jurisdiction
    region.stand_ins.NAME.legal_basis region.stand_ins.NAME.legal_basis.code
    region.stand_ins.NAME.legal_basis.note region.stand_ins.NAME.owner
    never never.claims never.classes never.except never.outside border.jurisdiction
    region.witness resource resource.acr resource.algorithm resource.audience
    resource.auth_age_max resource.authorization_details resource.calls resource.calls.scopes
    resource.calls.to resource.claims resource.exchange_as resource.id resource.introspect_as
    resource.introspect_in resource.local_max resource.max_staleness resource.on_stale
    resource.require_sender_constraint resource.scopes resource.tenant resource.token
    resource.ttl resource.typ revocation revocation.local_max revocation.max_staleness
    revocation.on_stale revocation.stale_ttl stand_in
    stand_in.bearer_token_files stand_in.introspection stand_in.introspection.client_id
    stand_in.introspection.endpoint stand_in.introspection.secret_file stand_in.jwks_files
    stand_in.region status_list status_list.publish_every
    status_list.ttl border border.claims border.clients border.legal_basis
    border.legal_basis.code border.legal_basis.note border.limits border.limits.acr
    border.limits.expires border.limits.ttl border.owner border.purposes
    border.resources border.scopes provider.acr provider.acr.from_amr provider.acr.order
    provider.algorithms provider.audience provider.bearer_token_file provider.ca_file
    claim.members provider.accept provider.home_region.users_cannot_choose
    provider.client_assertion provider.client_assertion.age_max
    provider.client_assertion.audience provider.clock_slack provider.forward_logouts
    provider.home_region provider.identity_assertions provider.introspection
    provider.introspection.audience_optional provider.introspection.client_id
    provider.introspection.endpoint provider.introspection.post
    provider.introspection.secret_file provider.jwks_file provider.jwks_uri
    provider.profile
    provider.profile.access_markers provider.profile.access_markers.at
    provider.profile.access_markers.ends_with provider.profile.access_markers.equals
    provider.profile.access_markers.one_of provider.profile.access_markers.present
    provider.profile.access_markers.same_as provider.profile.access_markers.starts_with
    provider.profile.access_typ provider.profile.access_typ_absent provider.profile.acr
    provider.profile.audience provider.profile.id_markers provider.profile.id_markers.at
    provider.profile.id_markers.ends_with provider.profile.id_markers.equals
    provider.profile.id_markers.one_of provider.profile.id_markers.present
    provider.profile.id_markers.same_as provider.profile.id_markers.starts_with
    provider.profile.id_typ provider.profile.scope provider.profile.tenant
    provider.required_claims provider.required_claims.at provider.required_claims.ends_with
    provider.required_claims.equals provider.required_claims.one_of
    provider.required_claims.present provider.required_claims.same_as
    provider.required_claims.starts_with provider.scopes
    provider.security_events.audience provider.security_events.forward
    provider.security_events.rate
    provider.security_events.rate.burst provider.security_events.rate.per_second
    provider.security_events.issuer provider.security_events.jwks_uri
    provider.security_events.revocation_clients provider.security_events.session_ids
    provider.security_events.subject_formats provider.security_events.typ_optional
    provider.user_api provider.user_api.cache_for provider.user_api.client_id
    provider.user_api.control_user provider.user_api.outage_max provider.user_api.preset
    provider.user_api.scope provider.user_api.secret_file provider.user_api.token_endpoint
    provider.user_api.token_file provider.user_api.url provider.user_api.active_default
    provider.user_api.confirm_after provider.user_api.id_claim provider.user_api.id_member
    provider.user_api.leavers_max
    provider.security_events.silence_max roles
    provider.security_events.effects provider.security_events.effects.change_type
    provider.security_events.effects.credential_type provider.security_events.effects.effect
    provider.security_events.effects.event provider.security_events.effects.initiating_entity
    provider.security_events.effects.reason
";

/// Keys that no revision changes. The machine settings only say where the node finds its data: a start
/// deletes nothing, and fails with a database or a key store that is not the region's. A file with
/// another name of the region or the federation does not compile.
const NOT_IN_A_REVISION: &str = "
    region.name region.federation admin admin.client_ca admin.tls
    admin.tls.certificate admin.tls.private_key cluster cluster.address cluster.rollback_guard
    cluster.directory cluster.name cluster.tls cluster.tls.certificate cluster.tls.private_key
    folders folders.archives folders.secrets folders.streams
    keys.aws_kms keys.aws_kms.alias_prefix keys.aws_kms.ca_file keys.aws_kms.credentials
    keys.aws_kms.credentials_file keys.aws_kms.endpoint keys.aws_kms.region
    keys.aws_kms.key_policy_file keys.aws_kms.tags
    keys.access_token.signing keys.pkcs11 keys.pkcs11.module keys.pkcs11.pin_file
    keys.pkcs11.session_copies keys.pkcs11.sessions keys.pkcs11.slot keys.store keys.software
    keys.software.file keys.software.passphrase_file keys.transit keys.transit.addresses
    keys.transit.approle keys.transit.approle.mount keys.transit.approle.role_id
    keys.transit.approle.secret_id_file keys.transit.ca_file keys.transit.kubernetes
    keys.transit.kubernetes.mount keys.transit.kubernetes.role
    keys.transit.kubernetes.token_file keys.transit.mount keys.transit.namespace
    keys.transit.token_file limits.cache_mib
    limits.connections limits.requests_in_flight listen listen.admin
    listen.mtls listen.operations listen.operations_hosts listen.operations_public listen.peer
    listen.plain_http
    listen.public listen.tls listen.tls.certificate listen.tls.private_key store
    store.password_file store.url store.user_file
";

const BASE: &str = r#"
[region]
name = "eu-central"
jurisdiction = "EU"
issuer = "https://eu-central.id.example"
[listen]
plain_http = true
[keys]
store = "software"
software = { file = "keys", passphrase_file = "passphrase" }
[store]
url = "sqlite:region.db"
[audit]
keep = "100d"
minimum = "10d"
records = { requests = "200d", changes = "300d" }
archive = [{ name = "a", to = "file:a", jurisdiction = "EU", content = "records" }]

[[provider]]
name = "global"
preset = "keycloak"
issuer = "https://old.example"
issuer_aliases = ["https://replica.example"]
audience = ["exequatur"]
home_region = { from = "/region", values = ["eu", "uk"], missing = "here", services = "here" }
logout_audience = ["shop"]
security_events = { audience = ["stream"], subject_formats = ["opaque"] }
lifetime_max = "2h"
# profile

[[provider]]
name = "staff"
preset = "entra"
issuer = "https://staff.example/{tenant}/v2.0"
tenants = ["one", "two"]
audience = ["exequatur"]

[[provider]]
name = "partner"
issuer = "https://partner.example"
audience = ["partner"]

[[claim]]
provider = "global"
from = "/number"
class = "organisation"
action = { pseudonymise = "subject" }
to = "employee"

[[border]]
id = "travel"
to = "https://travel.example"
clients = { gateway = "exequatur" }
purposes = ["booking"]
legal_basis = { code = "contract" }
limits = { expires = 2099-12-31 }
owner = "privacy"

[[resource]]
id = "https://api.example/orders"
audience = "orders"

[[client]]
id = "gateway"
auth = { private_key_jwt = "keys.jwks" }
grants = ["token-exchange"]

[[client]]
id = "blocked"
auth = { private_key_jwt = "keys.jwks" }
grants = []

[[client]]
id = "last"
auth = { private_key_jwt = "keys.jwks" }
grants = []
"#;

fn compiled(text: &str) -> CompiledConfig {
    let source = SourceFile { name: "region.toml".to_owned(), text: text.to_owned() };
    compile(&source, None, &|_| Ok(JWKS.as_bytes().to_vec()))
        .unwrap_or_else(|found| panic!("{found:#?}"))
}

fn blocks() -> ActiveBlocks {
    ActiveBlocks {
        has_subjects: true,
        clients: [id_number("blocked")].into(),
        borders: [id_number("travel")].into(),
    }
}

#[track_caller]
fn edited(from: &str, to: &str) -> String {
    assert_eq!(BASE.matches(from).count(), 1, "{from}");
    BASE.replace(from, to)
}

fn changes(text: &str, blocks: &ActiveBlocks) -> Vec<IrreversibleChange> {
    IrreversibleChange::between(&compiled(BASE), &compiled(text), blocks)
}

/// Returns the file with a second claim for the home region.
fn otherwise(values: &str) -> String {
    let further = format!("otherwise = [{{ from = '/country', values = {values} }}], missing =");
    edited("missing =", &further)
}

/// Returns each key that can make an irreversible change, with such a file, and the end of the key that
/// the plan then names.
fn examples() -> Vec<(String, String, &'static str)> {
    let profile = |keys: &str| edited("# profile", &format!("profile = {{ {keys} }}"));
    let claim = |line: &str| edited("to = \"employee\"", &format!("to = \"employee\"\n{line}"));
    let resource =
        |line: &str| edited("audience = \"orders\"", &format!("audience = \"orders\"\n{line}"));
    let partner = "[[provider]]\nname = \"partner\"\nissuer = \"https://partner.example\"\naudience = [\"partner\"]";
    let alias = "issuer_aliases = [\"https://replica.example\"]";
    let moved_alias = edited(alias, "").replace(partner, &format!("{partner}\n{alias}"));
    let employee = "\"employee\"";
    let mut all: Vec<_> = [
        ("region.issuer", edited("https://eu-central.id", "https://eu.id"), "region.issuer"),
        ("audit.keep", edited("100d", "99d"), "audit.keep"),
        ("audit.minimum", edited("minimum = \"10d\"", ""), "audit.minimum"),
        ("audit.records.requests", edited("200d", "199d"), "requests"),
        ("audit.records.changes", edited("300d", "299d"), "changes"),
        ("audit.archive", edited("archive = [", "# archive = ["), "audit.archive"),
        ("audit.archive.content", edited("\"records\" }", "\"hashes\" }"), "audit.archive"),
        ("provider", edited(partner, ""), "provider[\"partner\"]"),
        ("provider.name", BASE.replace("\"global\"", "\"main\""), "].name"),
        ("provider.preset", edited("preset = \"entra\"", ""), "profile.subject"),
        ("provider.issuer", edited("https://old.example", "https://old.example/"), "].issuer"),
        ("provider.issuer_aliases", moved_alias, "issuer_aliases"),
        ("provider.logout_audience", edited("[\"shop\"]", "[]"), "logout_audience"),
        ("provider.security_events", edited("security_events =", "# ="), "security_events"),
        ("provider.lifetime_max", edited("\"2h\"", "\"3h\""), "lifetime_max"),
        (
            "client.refresh_for",
            edited("[\"token-exchange\"]", "[\"token-exchange\"]\nrefresh_for = \"3h\""),
            "refresh_for",
        ),
        ("provider.tenants", edited("\"one\", ", ""), "tenants"),
        ("provider.home_region.from", edited("/region", "/country"), "home_region"),
        ("provider.home_region.values", edited(", \"uk\"", ""), "home_region"),
        // Users whom `missing` has taken so far leave, unless their value is listed.
        ("provider.home_region.otherwise", otherwise("[]"), "home_region"),
        ("provider.home_region.otherwise.from", otherwise("[]"), "home_region"),
        ("provider.home_region.otherwise.values", otherwise("['DE']"), "home_region"),
        ("provider.home_region.missing", edited("missing = \"here\", ", ""), "home_region"),
        (
            "provider.home_region.services",
            edited("services = \"here\"", "services = \"us-east\""),
            "services",
        ),
        (
            "provider.profile.subject",
            profile("subject = [\"/email\", \"/sub\"]"),
            "profile.subject",
        ),
        ("provider.profile.session", profile("session = []"), "profile.session"),
        ("provider.profile.client", profile("client = [\"/app\"]"), "profile.client"),
        ("claim.from", edited("/number", "/badge"), employee),
        (
            "claim.first_of",
            edited("from = \"/number\"", "first_of = [\"/badge\", \"/number\"]"),
            employee,
        ),
        ("claim.to", edited(employee, "\"worker\""), employee),
        ("claim.action.pseudonymise", edited("\"subject\" }", "\"region\" }"), employee),
        ("claim.each", claim("each = \"/id\""), employee),
        ("claim.keys", claim("keys = true"), employee),
        ("claim.split", claim("split = \"comma\""), employee),
        ("border.id", edited("\"travel\"", "\"trips\""), "].id"),
        ("border.to", edited("https://travel.example", "https://login.travel.example"), "].to"),
        ("resource.sector", resource("sector = \"shop\"").replace("/orders", "/v2"), "sector"),
        (
            "resource.provider_subject_until",
            resource("tenant = \"one\"\nsector = \"shop\"\nprovider_subject_until = 2027-06-30"),
            "provider_subject_until",
        ),
        (
            "resource.service_subject",
            resource("tenant = \"one\"\nsubject = \"provider\"\nservice_subject = \"provider\""),
            "service_subject",
        ),
        ("resource.subject", resource("subject = \"lowercase\""), "].subject"),
        ("client", BASE.split_once("[[client]]\nid = \"blocked\"").unwrap().0.to_owned(), "client"),
        ("client.id", edited("\"blocked\"", "\"renamed\""), "].id"),
    ]
    .map(|(key, text, named)| (key.to_owned(), text, named))
    .into();
    for table in ["service", "person"] {
        for (key, mark) in [
            ("", "present = true"),
            (".at", "present = true"),
            (".present", "present = false"),
            (".equals", "equals = 1"),
            (".one_of", "one_of = [1, 2]"),
            (".starts_with", "starts_with = \"a\""),
            (".ends_with", "ends_with = \"a\""),
            (".same_as", "same_as = \"/sub\""),
        ] {
            let text = profile(&format!("{table} = [{{ at = \"/kind\", {mark} }}]"));
            all.push((format!("provider.profile.{table}{key}"), text, "].profile"));
        }
    }
    all
}

#[test]
fn every_key_is_listed_as_reversible_or_not() {
    let examples = examples();
    // The example of a tiebreaker begins with another file, and has a test of its own.
    let irreversible = examples.iter().map(|(key, ..)| key.as_str()).chain(["region.tiebreaker"]);
    let others = REVERSIBLE.split_whitespace().chain(NOT_IN_A_REVISION.split_whitespace());
    let mut listed = BTreeSet::new();
    for key in irreversible.chain(others) {
        assert!(listed.insert(key.to_owned()), "`{key}` is listed twice");
    }
    let known: BTreeSet<String> = keys().iter().map(|key| key.path.replace("[]", "")).collect();
    assert_eq!(&known - &listed, BTreeSet::new(), "list these keys: see the top of this file");
    assert_eq!(&listed - &known, BTreeSet::new(), "these keys no longer exist");
    for key in NOT_IN_A_REVISION.split_whitespace().filter(|key| !key.starts_with("region.")) {
        assert!(machine_keys().iter().any(|table| key.starts_with(table.as_str())), "{key}");
    }
}

#[test]
fn each_irreversible_key_is_found_and_named() {
    for (key, text, named) in examples() {
        let found = changes(&text, &blocks());
        assert!(found.iter().any(|change| change.key.ends_with(named)), "{key}: {found:#?}");
    }
}

#[test]
fn a_tiebreaker_that_gets_an_issuer_cannot_go_back() {
    let text = include_str!("../../../../region-configs/tiebreaker.toml");
    let ordinary = text
        .replace("tiebreaker   = true", "issuer = \"https://third.id.example\"")
        .replace("[listen]", "[listen]\nplain_http = true");
    let found = IrreversibleChange::between(&compiled(text), &compiled(&ordinary), &blocks());
    let keys: Vec<&str> = found.iter().map(|change| change.key.as_str()).collect();
    assert_eq!(keys, ["region.tiebreaker"]);
}

#[test]
fn changes_that_lose_nothing_need_no_consent() {
    for text in [
        BASE.to_owned(),
        edited("replica.example\"", "replica.example\", \"https://new.example\""),
        edited("# profile", "jwks_uri = \"https://new.example/keys\""),
        edited("# profile", "profile.subject = [\"/sub\", \"/oid\"]"),
        edited("name = \"partner\"", "name = \"friend\""),
        edited("\"two\"", "\"two\", \"three\""),
        edited("\"uk\"", "\"uk\", \"ch\""),
        edited("100d", "101d"),
        edited("100d", "2400h"),
        edited("file:a", "file:b"),
        edited("{ pseudonymise = \"subject\" }\nto = \"employee\"", "\"drop\""),
        edited("\"last\"", "\"next\""),
        edited("/orders", "/v2"),
    ] {
        assert_eq!(changes(&text, &blocks()), [], "{text}");
    }
    for text in [
        edited("\"blocked\"", "\"renamed\""),
        edited("\"travel\"", "\"trips\""),
        edited(", \"uk\"", ""),
    ] {
        assert_eq!(changes(&text, &ActiveBlocks::default()), [], "nothing is blocked: {text}");
    }
}

#[test]
fn a_further_home_claim_needs_consent_only_if_users_leave() {
    let found = |old: &str, new: &str| {
        IrreversibleChange::between(&compiled(old), &compiled(new), &blocks()).len()
    };
    let [few, more] = ["['DE']", "['DE', 'FR']"].map(otherwise);
    assert_eq!((found(&few, &more), found(&more, &few)), (0, 1));
    assert_eq!(found(&few, &few.replace("/country", "/site")), 1);
    let [without, with] = [BASE, few.as_str()].map(|text| text.replace("missing = \"here\", ", ""));
    assert_eq!((found(&without, &with), found(&with, &without)), (0, 1));
}

#[test]
fn the_first_of_several_steps_round_a_block_is_found() {
    let without_alias = edited("issuer_aliases = [\"https://replica.example\"]", "");
    assert!(changes(&without_alias, &blocks())[0].key.ends_with("issuer_aliases"));

    let refusing = edited("services = \"here\"", "services = \"refuse\"");
    for keys in ["client = [\"/app\"]", "service = [{ at = \"/kind\", present = true }]"] {
        let next = compiled(&refusing.replace("# profile", &format!("profile = {{ {keys} }}")));
        let found = |blocks| IrreversibleChange::between(&compiled(&refusing), &next, &blocks);
        assert_ne!(found(blocks()), [], "{keys}");
        assert_eq!(found(ActiveBlocks::default()), [], "{keys}");
    }
}

#[test]
fn an_issuer_that_becomes_an_alias_gets_the_advice_to_do_the_reverse() {
    let swapped = edited("https://old.example", "https://new.example")
        .replace("https://replica.example", "https://old.example");
    for text in [swapped.clone(), swapped.replace("\"global\"", "\"main\"")] {
        let advice = changes(&text, &blocks()).remove(0).advice.unwrap();
        assert!(
            advice.contains(
                "keep \"https://old.example\" as `issuer`, and add \"https://new.example\""
            ),
            "{advice}"
        );
    }
}

#[test]
fn a_rollback_keeps_each_longer_period() {
    let in_force = compiled(BASE);
    let periods =
        "keep = \"100d\"\nminimum = \"10d\"\nrecords = { requests = \"200d\", changes = \"300d\" }";
    for (earlier, kept, days) in [
        ("keep = \"20s\"", 2, [100, 400, 2_557]),
        ("records.requests = \"150d\"", 2, [150, 200, 2_557]),
        ("records = { requests = \"1d\", changes = \"2d\" }", 4, [100, 200, 300]),
    ] {
        let text = edited(periods, earlier);
        let longer =
            keep_longer_periods(&text, &compiled(&text).settings.audit, &in_force.settings.audit);
        let longer = longer.unwrap().unwrap();
        let Audit { keep, requests, changes: of_changes, .. } =
            compiled(&longer.text).settings.audit;
        assert_eq!(
            [keep, requests, of_changes].map(|period| period.seconds() / 86_400),
            days,
            "{earlier}"
        );
        assert_eq!(
            (longer.kept.len(), changes(&longer.text, &blocks())),
            (kept, Vec::new()),
            "{earlier}"
        );
    }
    let audit = &in_force.settings.audit;
    assert_eq!(keep_longer_periods(BASE, audit, audit), Ok(None));
}
