use exequatur_fixtures::{jwt::Jwt, keys::Key, region::RegionFiles};
use exequatur_platform::{clock::testing::HandClock, private_file};
use futures_util::future::join_all;
use serde_json::json;
use tempfile::TempDir;

use super::{AccountState::*, *};
use crate::testing::Pages;

const ISSUER: &str = "https://id.example/realms/a";
const TOKENS: &str = "https://id.example/realms/a/protocol/openid-connect/token";
const CLIENT: &str = "client_id = 'eu', secret_file = 'secret'";

/// A client and its provider.
struct Bench {
    pages: Arc<Pages>,
    clock: Arc<HandClock>,
    upstream: Upstream,
    client: UserApiClient,
    _directory: TempDir,
}

impl Bench {
    fn new(preset: &str, issuer: &str, keys: &str) -> Self {
        let table = format!(
            "[[upstream]]\nname = 'a'\npreset = '{preset}'\nissuer = '{issuer}'\naudience = ['a']\nuser_api = {{ {keys} }}\n"
        );
        let upstream =
            RegionFiles::minimal().append(&table).policy().upstreams.remove(issuer).unwrap();
        let directory = tempfile::tempdir().unwrap();
        private_file::write_new(&directory.path().join("secret"), b"s3cret\n").unwrap();
        let pages = Pages::open();
        let clock = Arc::new(HandClock::default());
        let api = upstream.user_api.as_ref().unwrap();
        let client =
            UserApiClient::new(&upstream, api, directory.path(), pages.clone(), clock.clone());
        Self { pages, clock, upstream, client, _directory: directory }
    }

    /// Returns a client whose service account is of this issuer, and an enabled user `ada`.
    fn keycloak(issuer: &str) -> Self {
        let bench = Self::new("keycloak", ISSUER, CLIENT);
        let token =
            Jwt { header: json!({"alg": "ES256"}), payload: json!({"iss": issuer, "sub": "own"}) };
        bench.pages.put(TOKENS, json!({"access_token": token.sign(&Key::ec())}).to_string());
        bench.set("own", true);
        bench.set("ada", true);
        bench
    }

    fn set(&self, id: &str, is_enabled: bool) {
        self.pages.put(&url(id), json!({"id": id, "enabled": is_enabled}).to_string());
    }

    async fn facts(&self, id: &str) -> AccountFacts {
        let account = Account { upstream: &self.upstream, id, login_began: self.clock.now() };
        self.client.ask(&account, |_| {}).await
    }

    async fn state(&self, id: &str) -> Option<AccountState> {
        if let AccountFacts::Answered(state, _) = self.facts(id).await { Some(state) } else { None }
    }

    fn asked(&self, url: &str) -> usize {
        self.pages.asked().iter().filter(|asked| *asked == url).count()
    }
}

fn url(id: &str) -> String {
    format!("https://id.example/admin/realms/a/users/{id}")
}

#[tokio::test(start_paused = true)]
async fn a_user_is_asked_for_once_in_a_period() {
    let bench = Bench::keycloak(ISSUER);
    assert_eq!(join_all((0..50).map(|_| bench.state("ada"))).await, [Some(Active); 50]);
    bench.set("ada", false);
    bench.clock.pass(Duration::from_secs(299));
    assert_eq!(bench.state("ada").await, Some(Active));
    assert_eq!([bench.asked(&url("ada")), bench.asked(TOKENS)], [1, 1]);
    bench.clock.pass(Duration::from_secs(1));
    assert_eq!(bench.state("ada").await, Some(Disabled));
    bench.set("ada", true);
    assert_eq!(bench.state("ada").await, Some(Disabled));
    bench.clock.pass(Duration::from_secs(10));
    assert_eq!(bench.state("ada").await, Some(Active), "a later login");
}

#[tokio::test(start_paused = true)]
async fn a_user_is_deleted_only_if_the_control_account_is_found_at_the_same_time() {
    let bench = Bench::keycloak(ISSUER);
    assert_eq!(bench.state("gone").await, Some(Deleted));
    for status in [404, 403, 500] {
        bench.pages.fail(&url("own"), FetchError::status(status));
        assert_eq!(bench.state(&format!("gone-{status}")).await, None);
    }
    bench.pages.put(&url("own"), "{}");
    assert_eq!(bench.state("gone-too").await, None);
    bench.client.check().await;
    assert_eq!(
        bench.state("ada").await,
        Some(Active),
        "the control account is not needed for that"
    );

    let bench = Bench::keycloak("https://id.example/realms/master");
    assert_eq!(bench.state("gone").await, None);
    let fault = bench.client.fault().unwrap();
    assert!(fault.contains("set `control_user`") && !fault.contains("gone"), "{fault}");
}

#[tokio::test(start_paused = true)]
async fn an_outage_is_dated_and_gets_only_control_requests() {
    let bench = Bench::keycloak(ISSUER);
    let began = bench.clock.now();
    for id in ["own", "ada"] {
        bench.pages.fail(&url(id), FetchError::status(503));
    }
    for _ in 0..3 {
        assert_eq!(bench.facts("ada").await, AccountFacts::Unanswered(began));
        bench.client.check().await;
        assert!(!bench.client.refuses_refreshes());
        bench.clock.pass(Duration::from_secs(1_200));
    }
    assert!(bench.client.refuses_refreshes());
    assert_eq!(bench.asked(&url("ada")), 1);
    bench.set("own", true);
    bench.set("ada", false);
    bench.client.check().await;
    assert_eq!((bench.state("ada").await, bench.client.fault()), (Some(Disabled), None));
}

#[tokio::test(start_paused = true)]
async fn a_refused_token_is_replaced_and_the_fault_names_the_right() {
    let bench = Bench::keycloak(ISSUER);
    bench.pages.fail(&url("ada"), FetchError::status(401));
    assert_eq!(bench.state("ada").await, None);
    assert_eq!(bench.asked(TOKENS), 2);
    assert!(bench.client.fault().unwrap().contains("`view-users`"));
}

#[tokio::test(start_paused = true)]
async fn each_preset_sends_the_documented_requests() {
    let token_file = "token_file = 'secret'";
    let scim = format!("{token_file}, preset = 'scim', url = 'https://s.example/Users/{{id}}'");
    let entra = "https://login.microsoftonline.com/t/oauth2/v2.0/token";
    let graph = "https://graph.microsoft.com/v1.0/users/ID?$select=id,accountEnabled";
    let scope = "scope=https%3A%2F%2Fgraph.microsoft.com%2F.default&";
    for (preset, issuer, keys, grant, account, authorization) in [
        (
            "entra",
            "https://login.microsoftonline.com/t/v2.0",
            CLIENT,
            Some((entra, scope)),
            graph,
            "Bearer t",
        ),
        ("entra", "https://sts.windows.net/t/", CLIENT, Some((entra, scope)), graph, "Bearer t"),
        (
            "auth0",
            "https://a.example/",
            CLIENT,
            Some((
                "https://a.example/oauth/token",
                "audience=https%3A%2F%2Fa.example%2Fapi%2Fv2%2F&",
            )),
            "https://a.example/api/v2/users/ID?fields=user_id,blocked",
            "Bearer t",
        ),
        (
            "okta",
            "https://a.example/oauth2/default",
            token_file,
            None,
            "https://a.example/api/v1/users/ID",
            "SSWS s3cret",
        ),
        ("hydra", "https://a.example", &scim, None, "https://s.example/Users/ID", "Bearer s3cret"),
    ] {
        let bench = Bench::new(preset, issuer, &format!("{keys}, control_user = 'own'"));
        if let Some((endpoint, _)) = grant {
            bench.pages.put(endpoint, r#"{"access_token": "t"}"#);
        }
        bench.facts("a|b/c?").await;
        assert_eq!(
            bench.asked(&account.replace("ID", "a%7Cb%2Fc%3F")),
            1,
            "{:?}",
            bench.pages.asked()
        );
        assert_eq!(bench.pages.last_authorization().unwrap(), authorization);
        let body = grant.map(|(_, own)| {
            format!("{own}grant_type=client_credentials&client_id=eu&client_secret=s3cret")
        });
        assert_eq!(bench.pages.last_form().map(|form| form.body), body.map(Into::into));
    }
}
