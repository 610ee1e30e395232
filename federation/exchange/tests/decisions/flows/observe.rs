//! Finds what each party outside the home region gets, by running the product's decisions. Nothing here reads
//! the flows or the guarantees.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use exequatur_core::{
    oauth::{GRANT_TOKEN_EXCHANGE, TokenType},
    region::{RegionId, RegionNumber},
    time::{Moment, UnixTime},
};
use exequatur_exchange::{
    authenticate::{AuthenticatedClient, ClientCredentials, authenticate},
    authorization::Authorization,
    context::{IssueContext, SealingContext},
    decision::{GrantInput, decide},
    gateway::other_home_of_global,
    guest,
    record::authorization_record,
    request::ExchangeRequest,
    requested_grant::precheck,
    revocation::{RevocationMode, RevocationTarget, RevokedParty, order},
    seal::SealKeys,
    stored_subject::StoredSubject,
    token::{RegionalToken, TokenId},
    verified::{
        IssuerKeys, PresentedToken, TokenFacts, TokenRole, VerifiedToken, admit, logged_out,
    },
};
use exequatur_ledger::{freshness::ViewFacts, revocation::RevocationView};
use exequatur_policy::{
    flows::{Data, FlowPath},
    region_policy::RegionPolicy,
    subject::{PairwiseKey, Subject},
};
use exequatur_verify::{
    jose::{Algorithm, KeyId, UnverifiedJws, from_base64url},
    status_list::{ListId, StatusReference},
};
use serde_json::{Map, Value, json};

use super::{
    files::Stage,
    model::{HOME, NESTED, SERVERS, SERVICE, SHARED, issuer},
    users::{CLAIMS, Crowd, User},
};
use crate::decisions::world::{
    GLOBAL, NOW, POSITION, SECRET, jwks, public_key, read, seal_keys, signed, signed_by, with,
};

const TIME: UnixTime = UnixTime::from_seconds(NOW);

/// Something that a receiver has got.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Observation {
    pub(super) path: FlowPath,
    pub(super) receiver: String,
    /// The region for which the receiver stands in.
    pub(super) via: Option<String>,
    pub(super) item: Item,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Item {
    /// A member of the data has the planted value of a claim, or changes with that claim.
    Claim { pointer: &'static str, member: String, is_verbatim: bool },
    /// Data of this kind.
    Kind(Data),
    /// The claim that a rule releases, by its name.
    Released(String),
}

/// How a token is requested.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Way {
    /// A service exchanges the token that it has just received.
    Call,
    /// A service exchanges a token from before the last change.
    CallWithEarlierToken,
    /// The gateway exchanges the global token.
    Direct,
}

#[derive(Default)]
pub(super) struct Observations {
    pub(super) all: BTreeSet<Observation>,
    /// The ways in which a token for another party was issued.
    pub(super) ways: BTreeSet<Way>,
}

impl Observations {
    fn add(&mut self, path: FlowPath, receiver: &str, items: &BTreeSet<Item>) {
        let observation = |item: &Item| Observation {
            path,
            receiver: receiver.to_owned(),
            via: None,
            item: item.clone(),
        };
        self.all.extend(items.iter().map(observation));
    }
}

/// Sends the requests of many cases.
pub(super) struct Observer {
    keys: IssuerKeys,
    /// The users' tokens. As in a node's cache, the signature of each is verified once.
    verified: RefCell<BTreeMap<User, Arc<VerifiedToken>>>,
    global_token: String,
    logout_token: String,
}

impl Observer {
    pub(super) fn new() -> Self {
        let claims = User::default().payload();
        let events = json!({"events": {"http://schemas.openid.net/event/backchannel-logout": {}}});
        Self {
            keys: IssuerKeys::Available(Arc::new(jwks(&[GLOBAL]))),
            verified: RefCell::default(),
            global_token: signed(&claims),
            logout_token: signed_by(GLOBAL, &json!({"typ": "logout+jwt"}), &with(&claims, &events)),
        }
    }

    /// Returns all that leaves the home region. `earlier` is the stage before its last edit.
    pub(super) fn observe(&self, stage: &Stage, earlier: Option<&Stage>) -> Observations {
        let mut found = Observations::default();
        self.follow_regional_tokens(stage, earlier, &mut found);
        self.follow_global_tokens(stage, &mut found);
        follow_names(&stage.compiled.policy, &mut found);
        follow_balancers(stage, &mut found);
        found
    }

    fn follow_regional_tokens(
        &self,
        stage: &Stage,
        earlier: Option<&Stage>,
        found: &mut Observations,
    ) {
        let Stage { federation, compiled } = stage;
        let policy = &compiled.policy;
        let earlier = earlier.filter(|earlier| earlier.federation.home.has_calls);
        let mut locations = federation.home.locations();
        locations.extend(earlier.iter().flat_map(|earlier| earlier.federation.home.locations()));
        let crowd = Crowd::new(&locations);
        let home = Issuer::new(policy);
        let global: Vec<GrantInput<'_>> = (crowd.users.iter())
            .map(|user| GrantInput::Tokens { subject: self.facts(policy, user), actor: None })
            .collect();
        let mut requests = Vec::new();
        if federation.home.has_calls {
            requests.push((Way::Call, home.received(&global)));
        }
        if let Some(earlier) = earlier {
            let received = Issuer::new(&earlier.compiled.policy).received(&global);
            requests.push((Way::CallWithEarlierToken, received));
        }
        requests.push((Way::Direct, global));

        // Every party is asked for, whatever the file says about it.
        let regions = federation.regions.keys();
        let mut targets: Vec<_> =
            regions.map(|name| (FlowPath::BorderGrant, *name, issuer(name))).collect();
        targets.extend(SERVERS.map(|name| (FlowPath::IdentityAssertion, name, name.to_owned())));
        targets.push((FlowPath::Introspection, SHARED, SHARED.to_owned()));
        for (way, inputs) in &requests {
            for (path, name, audience) in &targets {
                let Some(first) = home.issue(audience, &inputs[0]) else { continue };
                follow_record(stage, &first, found);
                let receivers = if *name == SHARED {
                    readers(policy, &first)
                } else {
                    vec![(*name).to_owned()]
                };
                if receivers.is_empty() {
                    continue;
                }
                let mut tokens = vec![Some(readable(&first))];
                for input in &inputs[1..] {
                    tokens.push(home.issue(audience, input).as_ref().map(readable));
                }
                let mut items = compare(&crowd, &tokens);
                let members = tokens.iter().flatten().flat_map(BTreeMap::keys);
                let released = members.filter(|member| federation.home.rule_of(member).is_some());
                items.extend(released.cloned().map(Item::Released));
                for receiver in &receivers {
                    found.add(*path, receiver, &items);
                }
                found.ways.insert(*way);
            }
        }
    }

    /// Follows the provider's own tokens to where the served policies send them.
    fn follow_global_tokens(&self, stage: &Stage, found: &mut Observations) {
        let Stage { federation, compiled } = stage;
        let policy = &compiled.policy;
        let at_address = |address: &str| {
            let mut regions = federation.regions.keys();
            *regions.find(|region| address.starts_with(&issuer(region))).unwrap()
        };
        let global = whole(&self.global_token, Data::GlobalToken);
        // The balancer has the addresses, and an operator can evacuate the region to each published stand-in.
        let addressed = policy.stand_in_addresses.values().map(|address| at_address(address));
        let published = compiled.description.roles.stand_ins.iter().map(RegionId::as_str);
        let stand_ins: Vec<&str> = addressed.collect();
        for stand_in in stand_ins.into_iter().chain(published) {
            found.add(FlowPath::StandIn, stand_in, &global);
        }
        let gateway = compiled.description.roles.gateway.iter();
        for region in gateway.flat_map(|gateway| gateway.forwarded_by.keys()) {
            let other = stage.compile_other(region.as_str());
            let token = self.facts(policy, &User::default());
            if other_home_of_global(&other.policy, token, TIME).is_some() {
                found.add(FlowPath::Gateway, region.as_str(), &global);
            }
        }
        let jws = UnverifiedJws::parse(&self.logout_token);
        let logout = logged_out(policy, jws, Some(&self.keys), TIME.into()).unwrap();
        for address in logout.provider().forward_logouts.values() {
            let notice = whole(&self.logout_token, Data::ProviderNotice);
            found.add(FlowPath::ForwardedLogout, at_address(address), &notice);
        }
    }

    fn facts(&self, policy: &RegionPolicy, user: &User) -> TokenFacts {
        let facts = |presented| TokenFacts { presented, keys: Some(self.keys.clone()) };
        let mut verified = self.verified.borrow_mut();
        let token = verified.entry(user.clone()).or_insert_with(|| {
            let token = facts(read(&signed(&user.payload())));
            admit(policy, TokenRole::Subject, TokenType::AccessToken, token, TIME).unwrap().token
        });
        facts(PresentedToken::Known(Arc::clone(token)))
    }
}

/// The token endpoint of the home region. Its random values are the same for all users, so that only claims
/// make their tokens differ.
struct Issuer<'p> {
    policy: &'p RegionPolicy,
    gateway: AuthenticatedClient<'p>,
    service: AuthenticatedClient<'p>,
    key: KeyId,
    pairwise: PairwiseKey,
    seal: SealKeys,
    revocations: RevocationView,
}

impl<'p> Issuer<'p> {
    fn new(policy: &'p RegionPolicy) -> Self {
        let client = |id: &str| {
            let credentials = ClientCredentials::Secret {
                client_id: id.to_owned(),
                secret: SECRET.to_owned().into(),
            };
            authenticate(policy, &credentials, TIME).unwrap()
        };
        Self {
            policy,
            gateway: client("gateway"),
            service: client("service"),
            key: public_key(&policy.issuer).thumbprint(),
            pairwise: PairwiseKey::new(&[3; 32]),
            seal: seal_keys(policy),
            revocations: RevocationView::default(),
        }
    }

    /// Returns the issued token, or `None` for a refusal.
    fn issue(&self, audience: &str, input: &GrantInput<'_>) -> Option<Authorization> {
        let received = input.regional();
        let (client, drawn) =
            if received.is_some() { (&self.service, 2) } else { (&self.gateway, 1) };
        let request = ExchangeRequest {
            grant_type: GRANT_TOKEN_EXCHANGE.to_owned(),
            subject_token_type: TokenType::AccessToken.urn().to_owned(),
            audience: vec![audience.to_owned()],
            ..ExchangeRequest::default()
        };
        let asked = precheck(self.policy, client, &request, received.as_ref()).ok()?;
        let context = IssueContext {
            policy: self.policy,
            client,
            scope: None,
            details: None,
            now: TIME,
            token_id: TokenId::new([drawn; 16]),
            status: StatusReference { list: ListId::new(7), index: u32::from(drawn) },
            login: None,
            view: ViewFacts::alone(Moment::default()),
            network: None,
            proved: None,
            key: &self.key,
            algorithm: Algorithm::EdDsa,
            pairwise: &self.pairwise,
            sealing: SealingContext { keys: &self.seal, position: POSITION },
            revocations: &self.revocations,
        };
        decide(asked, input.clone(), context).ok()
    }

    /// Exchanges each global token for one for the service, and returns what the node reads when the service
    /// presents that.
    fn received(&self, global: &[GrantInput<'_>]) -> Vec<GrantInput<'static>> {
        let mut received = Vec::new();
        for input in global {
            let issued = self.issue(SERVICE, input).unwrap();
            let token = RegionalToken::from_issued(&issued, self.seal.region).unwrap();
            let stored = StoredSubject::from_stored(&issued.stored.unwrap().to_stored()).unwrap();
            let subject = Some(Box::new(stored));
            received.push(GrantInput::Call { token: Arc::new(token), subject, has_actor: false });
        }
        received
    }
}

/// Returns the payload of a JWS, or of its signing input.
fn payload(text: &[u8]) -> Map<String, Value> {
    let encoded = std::str::from_utf8(text).unwrap().split('.').nth(1).unwrap();
    serde_json::from_slice(&from_base64url(encoded).unwrap()).unwrap()
}

/// Returns the members of a token as JSON texts, without the sealed digests.
fn readable(issued: &Authorization) -> BTreeMap<String, String> {
    let members = payload(issued.signing_input.as_bytes()).into_iter();
    let members = members.filter(|(name, _)| name != "exq" && name != "exq_act");
    // A border grant has a nested claim under its whole name, and an assertion has it in an object.
    let name = |name: String| if name == "nested" { NESTED.to_owned() } else { name };
    members.map(|(member, value)| (name(member), value.to_string())).collect()
}

/// Returns the regions that can open a sealed block of a token, and so can introspect it.
fn readers(policy: &RegionPolicy, issued: &Authorization) -> Vec<String> {
    let payload = payload(issued.signing_input.as_bytes());
    let home = policy.region_number;
    let mut keys = seal_keys(policy);
    let mut opens = |number: RegionNumber| {
        keys.region = number;
        keys.from = BTreeMap::from_iter(keys.to.remove(&number).map(|shared| (home, shared)));
        keys.open(Some(home), &payload).is_ok()
    };
    let others = policy.region_numbers.iter().filter(|(_, number)| **number != home);
    others.filter(|(_, number)| opens(**number)).map(|(name, _)| name.to_string()).collect()
}

/// Returns what the tokens of a crowd tell about its claims. A refusal is no token, and tells a receiver
/// nothing.
fn compare(crowd: &Crowd, tokens: &[Option<BTreeMap<String, String>>]) -> BTreeSet<Item> {
    let mut items = BTreeSet::from([Item::Kind(Data::Pseudonym)]);
    let members: BTreeSet<(&String, &String)> = tokens.iter().flatten().flatten().collect();
    for (member, text) in members {
        items.extend(planted_in(member, text));
    }
    for (one, other, claims) in &crowd.pairs {
        let (Some(one), Some(other)) = (&tokens[*one], &tokens[*other]) else { continue };
        if one == other {
            continue;
        }
        for member in
            one.keys().chain(other.keys()).filter(|name| one.get(*name) != other.get(*name))
        {
            let item =
                |pointer| Item::Claim { pointer, member: member.clone(), is_verbatim: false };
            items.extend(claims.iter().copied().map(item));
        }
    }
    items
}

fn planted_in(member: &str, text: &str) -> Vec<Item> {
    let found = CLAIMS.iter().filter(|claim| claim.is_in(text)).map(|claim| claim.pointer);
    found
        .map(|pointer| Item::Claim { pointer, member: member.to_owned(), is_verbatim: true })
        .collect()
}

/// Returns data of one kind with the planted values that its text has.
fn searched(text: &str, kind: Data) -> BTreeSet<Item> {
    planted_in("text", text).into_iter().chain([Item::Kind(kind)]).collect()
}

/// Returns what the receiver of a provider's token can read.
fn whole(token: &str, kind: Data) -> BTreeSet<Item> {
    let payload = Value::Object(payload(token.as_bytes()));
    let present =
        CLAIMS.iter().map(|claim| claim.pointer).filter(|at| payload.pointer(at).is_some());
    let item = |pointer| Item::Claim { pointer, member: "payload".to_owned(), is_verbatim: true };
    present.map(item).chain([Item::Kind(kind)]).collect()
}

/// Follows the public part of a token's record to the archives and streams.
fn follow_record(stage: &Stage, issued: &Authorization, found: &mut Observations) {
    let audit = &stage.compiled.settings.audit;
    let archives = audit.archives.iter().map(|archive| format!("archive `{}`", archive.name));
    let streams = audit.streams.iter().map(|stream| format!("stream `{}`", stream.name));
    for receiver in archives.chain(streams) {
        let record =
            authorization_record(&stage.compiled.policy, &issued.token.client, issued, "r-1");
        let text = String::from_utf8(record.to_json().unwrap()).unwrap();
        found.add(FlowPath::AuditCopy, &receiver, &searched(&text, Data::Records));
    }
}

/// Follows the revocation of the user into the ledger, and a search for the user into the other regions.
fn follow_names(policy: &RegionPolicy, found: &mut Observations) {
    let claims = User::default().payload();
    let subject = policy.providers[GLOBAL].profile.subject[0].as_str();
    let value = claims.pointer(subject).unwrap().as_str().unwrap();
    let party = RevokedParty { provider: "global", tenant: None, value, service: false };
    let target = RevocationTarget::Subject(party);
    let commands = order(policy, &seal_keys(policy), target, RevocationMode::Cutoff, TIME).unwrap();
    let digests = searched(&json!(commands).to_string(), Data::Digests);
    for region in policy.region_numbers.keys().filter(|region| **region != policy.region) {
        found.add(FlowPath::Ledger, region.as_str(), &digests);
    }
    let key = PairwiseKey::new(&[3; 32]);
    for (host, _) in policy.issuing_regions().filter(|(region, _)| **region != policy.region) {
        let query = guest::pseudonym(&key, host, &Subject { issuer: GLOBAL, tenant: None, value });
        found.add(FlowPath::SubjectRequest, host.as_str(), &searched(&query, Data::Pseudonym));
    }
}

/// Lets each receiver fail. Its balancer then passes the requests for its address on to its stand-in.
fn follow_balancers(stage: &Stage, found: &mut Observations) {
    use FlowPath::{BorderGrant, ForwardedLogout, Gateway, Introspection};
    let is_request = |seen: &&Observation| {
        [BorderGrant, ForwardedLogout, Gateway, Introspection].contains(&seen.path)
    };
    let onward = found.all.iter().filter(is_request).filter_map(|seen| {
        let stand_in = stage.federation.regions[seen.receiver.as_str()].stand_in;
        Some(Observation {
            path: FlowPath::ReceiverStandIn,
            receiver: stand_in.filter(|stand_in| *stand_in != HOME)?.to_owned(),
            via: Some(seen.receiver.clone()),
            item: seen.item.clone(),
        })
    });
    let onward: Vec<Observation> = onward.collect();
    found.all.extend(onward);
}
