//! A region with its providers, clients and keys. Every key is derived from a seed and the clock
//! stands still, so that failures are reproducible.

use std::collections::BTreeMap;

use exequatur_core::{
    oauth::{CLIENT_ASSERTION_JWT_BEARER, GRANT_TOKEN_EXCHANGE, TokenType},
    refusal::Refusal,
    region::{RegionId, RegionNumber},
    time::{Moment, UnixTime},
};
use exequatur_exchange::{
    authenticate::{
        AuthenticatedClient, ClaimedKey, ClientCredentials, CredentialKind, KeySource, authenticate,
    },
    authorization::{Authorization, ExchangeOrigin, Origin},
    binding::ProvedKey,
    context::{IssueContext, LoginIds, SealingContext},
    decision::{GrantInput, decide},
    grants::RegionalSubject,
    request::ExchangeRequest,
    requested_grant::precheck,
    seal::{ClaimsDigest, DigestKey, ReaderKey, SealKeys, Versions},
    token::{OpaqueToken, OpaqueUse, RegionalToken, TokenId},
    verified::{IssuerKeys, PresentedToken, TokenFacts, VerifiedToken},
};
use exequatur_fixtures::{keys::Key, region::RegionFiles, requests::Request};
use exequatur_ledger::trailer::Trailer;
use exequatur_ledger::{LedgerPosition, freshness::ViewFacts, revocation::RevocationView};
use exequatur_policy::{
    client::{ClientAuth, ClientId},
    conditions::CallerAddress,
    region_policy::RegionPolicy,
    subject::PairwiseKey,
};
use exequatur_verify::{
    jose::{Algorithm, JwkSet, UnverifiedJws},
    status_list::{ListId, StatusReference},
};
use serde_json::{Value, json};

use super::attested_clients;

pub(crate) use exequatur_fixtures::{
    jwt::with,
    keys::{jwks, public_key, signed_by},
    region::SECRET,
};

/// A hundred seconds after the fixture tokens were issued.
pub(crate) const NOW: u64 = 1_782_000_100;
pub(crate) const ISSUER: &str = "https://eu-central.id.example";
pub(crate) const US_ISSUER: &str = "https://us-east.id.example";
pub(crate) const GLOBAL: &str = "https://login.example.com/realms/global";
pub(crate) const PARTNER: &str = "https://id.partner.example";
pub(crate) const ORDERS: &str = "https://api.eu.example/orders";
pub(crate) const BANK: &str = "https://api.eu.example/bank";
/// The position of the ledger.
pub(crate) const POSITION: LedgerPosition = LedgerPosition { epoch: 2, index: 77 };

pub(crate) const FEDERATION: &str = include_str!("federation.json");
pub(crate) const REGION: &str = include_str!("region.toml");

pub(crate) struct World {
    pub(crate) policy: RegionPolicy,
    /// The keys that each issuer publishes.
    pub(crate) keys: BTreeMap<String, JwkSet>,
    pub(crate) now: UnixTime,
    /// The view of revocations.
    pub(crate) revocations: RevocationView,
    /// The position of the ledger.
    pub(crate) position: LedgerPosition,
}

impl World {
    pub(crate) fn new() -> Self {
        Self::from_files(REGION, FEDERATION)
    }

    /// Returns the region with one part of its file replaced.
    pub(crate) fn edited(from: &str, to: &str) -> Self {
        Self::compile(&RegionFiles::new(REGION, FEDERATION).replace(from, to))
    }

    /// Returns the region with tables added to its file.
    pub(crate) fn with(tables: &str) -> Self {
        Self::compile(&RegionFiles::new(REGION, FEDERATION).append(tables))
    }

    pub(crate) fn from_files(region: &str, federation: &str) -> Self {
        Self::compile(&RegionFiles::new(region, federation))
    }

    /// Returns the region of these files. Each provider publishes the key that has its name.
    pub(crate) fn compile(files: &RegionFiles) -> Self {
        let policy = files.policy();
        let keys =
            policy.providers.keys().map(|issuer| (issuer.clone(), jwks(&[issuer]))).collect();
        let now = UnixTime::from_seconds(NOW);
        let revocations = RevocationView::default();
        Self { policy, keys, now, revocations, position: POSITION }
    }

    /// Returns the same region as `us-east` serves it.
    pub(crate) fn at_stand_in(self) -> Self {
        let region = RegionId::new("us-east").unwrap();
        let other = RegionPolicy {
            region_number: self.policy.region_numbers[&region],
            region,
            issuer: US_ISSUER.to_owned(),
            ..self.policy.clone()
        };
        Self { policy: self.policy.served_by(&other), ..self }
    }

    /// Authenticates a client by its registered method. A file with keys and the only instance of a
    /// client have the name of their owner.
    pub(crate) fn client(&self, id: &str) -> AuthenticatedClient<'_> {
        let registered = self.policy.clients.get(&ClientId::new(id)).map(|client| &client.auth);
        if let Some(ClientAuth::Attested { .. }) = registered {
            return authenticate(
                &self.policy,
                &attested_clients::valid_credentials(self, id),
                self.now,
            )
            .unwrap();
        }
        let by_key = matches!(registered, Some(ClientAuth::PrivateKeyJwt { .. }));
        let credentials = if by_key {
            let now = self.now.seconds();
            let claims = json!({
                "iss": id, "sub": id, "aud": self.policy.issuer, "iat": now, "exp": now + 60, "jti": "1",
            });
            ClientCredentials::Assertion {
                kind: CLIENT_ASSERTION_JWT_BEARER.to_owned(),
                assertion: signed_by(id, &json!({}), &claims).into(),
                client_id: None,
                published: None,
            }
        } else {
            ClientCredentials::Secret { client_id: id.to_owned(), secret: SECRET.to_owned().into() }
        };
        authenticate(&self.policy, &credentials, self.now).unwrap()
    }

    /// Returns a request of the gateway for a token for the orders service.
    pub(crate) fn ask(&self, claims: &Value) -> TestRequest<'_> {
        self.ask_with(&signed(claims))
    }

    /// Returns the same request with an existing token.
    pub(crate) fn ask_with(&self, token: &str) -> TestRequest<'_> {
        let request = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            resource: vec![ORDERS.to_owned()],
            ..ExchangeRequest::default()
        };
        let subject = read(token);
        TestRequest {
            world: self,
            client: "gateway-eu",
            request,
            text: token.to_owned(),
            subject,
            actor: None,
            drawn: 9,
            view: ViewFacts::alone(Moment::default()),
            network: None,
            proved: None,
            received: None,
        }
    }

    /// Decides on a request.
    pub(crate) fn decide(&self, request: &Request) -> Result<Authorization, Refusal> {
        let mut credentials = request.credentials.clone();
        if let ClientCredentials::Assertion { assertion, published, .. } = &mut credentials
            && let Some(claimed) =
                ClaimedKey::read(&self.policy, CredentialKind::Assertion, assertion)
            && let KeySource::Provider(issuer) = claimed.source
        {
            *published = self.keys.get(issuer).cloned().map(Into::into);
        }
        let client = authenticate(&self.policy, &credentials, self.now)?;
        let mut ask = self.ask_with(&request.subject_token);
        ask.request = request.parameters.clone();
        ask.actor = request.actor_token.as_deref().map(read);
        let text = &request.subject_token;
        ask.received = RegionalSubject::classify(&self.policy, client.client(), text, &ask.subject);
        ask.decide_as(&client, ask.tokens())
    }

    fn facts(&self, presented: &PresentedToken) -> TokenFacts {
        let keys = presented.issuer().and_then(|issuer| self.keys.get(issuer));
        let keys = keys.map(|keys| IssuerKeys::Available(keys.clone().into()));
        TokenFacts { presented: presented.clone(), keys }
    }
}

/// A request, with everything that the decision reads.
pub(crate) struct TestRequest<'w> {
    pub(crate) world: &'w World,
    pub(crate) client: &'w str,
    pub(crate) request: ExchangeRequest,
    /// The text of the subject token.
    pub(crate) text: String,
    pub(crate) subject: PresentedToken,
    pub(crate) actor: Option<PresentedToken>,
    /// The source of the token's random values: its `jti` and its index in a status list.
    pub(crate) drawn: u8,
    pub(crate) view: ViewFacts,
    /// The address from which the client sent the request.
    pub(crate) network: Option<CallerAddress>,
    /// The key that the client proved.
    pub(crate) proved: Option<ProvedKey>,
    /// The subject token, if a region issued it.
    pub(crate) received: Option<RegionalSubject>,
}

impl<'w> TestRequest<'w> {
    pub(crate) const fn with_view(mut self, view: ViewFacts) -> Self {
        self.view = view;
        self
    }

    pub(crate) fn by_client(mut self, client: &'w str) -> Self {
        self.client = client;
        self
    }

    pub(crate) fn with_token_type(mut self, kind: &str) -> Self {
        self.request.subject_token_type = kind.to_owned();
        self
    }

    pub(crate) fn to(mut self, resource: &[&str], audience: &[&str]) -> Self {
        self.request.resource = resource.iter().map(|&name| name.to_owned()).collect();
        self.request.audience = audience.iter().map(|&name| name.to_owned()).collect();
        self
    }

    pub(crate) fn scope(mut self, scope: &str) -> Self {
        self.request.scope = Some(scope.to_owned());
        self
    }

    pub(crate) fn actor(mut self, claims: &Value) -> Self {
        self.request.actor_token_type = Some(TokenType::AccessToken.urn().to_owned());
        self.actor = Some(read(&signed(claims)));
        self
    }

    pub(crate) fn known(mut self, token: std::sync::Arc<VerifiedToken>) -> Self {
        self.subject = PresentedToken::Known(token);
        self
    }

    pub(crate) fn with_random_byte(mut self, drawn: u8) -> Self {
        self.drawn = drawn;
        self
    }

    pub(crate) fn decide(&self) -> Result<Authorization, Refusal> {
        self.decide_by(self.tokens())
    }

    /// Returns the tokens, with the keys of their issuers.
    pub(crate) fn tokens(&self) -> GrantInput<'static> {
        let facts = |token: &PresentedToken| self.world.facts(token);
        GrantInput::Tokens { subject: facts(&self.subject), actor: self.actor.as_ref().map(facts) }
    }

    pub(crate) fn decide_by(&self, grant_input: GrantInput<'_>) -> Result<Authorization, Refusal> {
        self.decide_as(&self.world.client(self.client), grant_input)
    }

    fn decide_as(
        &self,
        client: &AuthenticatedClient<'w>,
        grant_input: GrantInput<'_>,
    ) -> Result<Authorization, Refusal> {
        let world = self.world;
        let asked = precheck(&world.policy, client, &self.request, self.received.as_ref())?;
        let refresh_tokens = [1, 2].map(|n| OpaqueToken::new(OpaqueUse::Refresh, &[n; 32]));
        let context = IssueContext {
            policy: &world.policy,
            client,
            scope: self.request.scope.as_deref(),
            details: self.request.authorization_details.as_deref(),
            now: world.now,
            token_id: TokenId::new([self.drawn; 16]),
            status: StatusReference { list: ListId::new(7), index: 2 + u32::from(self.drawn) },
            login: Some(LoginIds {
                reference: StatusReference { list: ListId::new(7), index: 1 },
                refresh_tokens: &refresh_tokens,
            }),
            view: self.view,
            network: self.network,
            proved: self.proved.as_ref(),
            key: &public_key(&world.policy.issuer).thumbprint(),
            algorithm: Algorithm::EdDsa,
            pairwise: &PairwiseKey::new(&[3; 32]),
            sealing: SealingContext { keys: &seal_keys(&world.policy), position: world.position },
            revocations: &world.revocations,
        };
        decide(asked, grant_input, context)
    }

    /// Returns the payload of the issued token.
    pub(crate) fn payload(&self) -> Value {
        let authorization = self.decide().unwrap_or_else(|refusal| panic!("{refusal:?}"));
        Value::Object(authorization.token.to_payload())
    }

    /// Returns the id of the refusal, or an empty text if there is none.
    pub(crate) fn refusal(&self) -> &'static str {
        self.decide().map_or_else(|refusal| refusal.id.as_str(), |_| "")
    }

    /// Returns the issued token as the region reads it.
    pub(crate) fn issued(&self) -> RegionalToken {
        let authorization = self.decide().unwrap_or_else(|refusal| panic!("{refusal:?}"));
        let jws = UnverifiedJws::parse(&signed_as_issued(&authorization)).unwrap();
        let seal = seal_keys(&self.world.policy);
        let read = RegionalToken::verify(&jws, &jwks(&[ISSUER]), ISSUER).unwrap().open(&seal);
        // A gateway's token is not read from its text, so both ways must agree for every token.
        let is_complete = read.stored_id().is_none();
        if let Some(made) =
            RegionalToken::from_issued(&authorization, seal.region).filter(|_| is_complete)
        {
            assert_eq!((made.payload(), made.signer()), (read.payload(), read.signer()));
            assert!(made.sealed() == read.sealed(), "the trailers differ");
        }
        read
    }
}

/// Returns the global token for which a token was issued.
pub(crate) fn exchanged(authorization: &Authorization) -> &ExchangeOrigin {
    match &authorization.origin {
        Origin::Exchange(exchanged) => exchanged,
        Origin::Call(_) | Origin::Grant(_) | Origin::Own => panic!("no global token was exchanged"),
    }
}

/// Returns the text of a token as its region signs it.
pub(crate) fn signed_as_issued(authorization: &Authorization) -> String {
    let input = &authorization.signing_input;
    let signature = Key::named(&authorization.token.issuer).sign("EdDSA", input.as_bytes());
    input.with_signature(&signature).as_str().to_owned()
}

/// Returns the keys with which the region seals and opens trailers, including those that it shares
/// with other regions.
pub(crate) fn seal_keys(policy: &RegionPolicy) -> SealKeys {
    let reader = |byte| Versions::only(ReaderKey::new(&[byte; 32]));
    let here = policy.region_number;
    let others = || policy.region_numbers.values().filter(|number| **number != here);
    let to_here = border_byte(here);
    SealKeys {
        region: policy.serving_region(),
        home: here,
        digest: Versions::only(DigestKey::new(&[4; 32])),
        own: reader(5),
        to: others().map(|number| (*number, reader(border_byte(*number)))).collect(),
        from: others().map(|number| (*number, reader(to_here))).collect(),
    }
}

/// Returns a changed payload with new trailers, as only a node of the issuing region can make them. `others`
/// are the trailers for other regions.
pub(crate) fn sealed_again(
    policy: &RegionPolicy,
    payload: &Value,
    own: &Trailer,
    others: &[(RegionNumber, Trailer)],
) -> Value {
    let claims = ClaimsDigest::of_payload(payload.as_object().unwrap()).unwrap();
    let sealed = seal_keys(policy).seal(claims, own, &others.iter().cloned().collect()).unwrap();
    with(payload, &json!({ "exq": sealed }))
}

fn border_byte(reader: RegionNumber) -> u8 {
    u8::try_from(reader.number()).unwrap() + 0x60
}

/// Returns the claims of Ada's access token from the Keycloak realm.
pub(crate) fn ada() -> Value {
    json!({
        "iss": GLOBAL, "sub": "ada", "aud": ["https://exequatur.example", "account"],
        "azp": "gateway", "typ": "Bearer", "scope": "openid orders:read orders:write",
        "home_region": "eu", "iat": NOW - 100, "exp": NOW + 3_500, "jti": "token-1",
        "email": "ada@example.com", "email_verified": true,
        "realm_access": {"roles": ["reader", "EU-EDIT", "unlisted"]},
    })
}

/// Returns the claims of a service's access token from the Keycloak realm.
pub(crate) fn batch() -> Value {
    with(
        &ada(),
        &json!({
            "sub": "0d9b7a11", "azp": "batch", "client_id": "batch", "home_region": null,
            "email": null, "email_verified": null, "clientHost": "192.0.2.10",
            "aud": ["https://exequatur.example", "gateway"],
        }),
    )
}

/// Returns a token that its issuer signed, with the header that Keycloak writes.
pub(crate) fn signed(claims: &Value) -> String {
    let typ = if claims["iss"] == PARTNER { "at+jwt" } else { "JWT" };
    signed_by(claims["iss"].as_str().unwrap_or(GLOBAL), &json!({"typ": typ}), claims)
}

pub(crate) fn read(token: &str) -> PresentedToken {
    PresentedToken::Read(UnverifiedJws::parse(token))
}
