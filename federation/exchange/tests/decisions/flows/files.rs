//! Writes the region files and the federation document of a model, and compiles them.

use exequatur_core::issuer::tiebreaker_issuer;
use exequatur_fixtures::region::RegionFiles;
use exequatur_policy::{config::CompiledConfig, federation::RegionRoles};
use serde_json::{Map, Value, json};

use super::{
    model::{
        Action, Border, Condition, Federation, HOME, HOME_JURISDICTION, Home, Never, Profile, Rule,
        SERVERS, SERVICE, SHARED, TIEBREAKER, issuer,
    },
    users::Claim,
};
use crate::decisions::world::GLOBAL;

const BASIS: &str = "legal_basis = { code = \"standard-clauses\" }";
const SCOPES: &str = "scopes = [\"read\", \"write\"]";
const SAME_SCOPES: &str = "scopes = { read = [\"read\"], write = [\"write\"] }";

/// A federation at one time, with what its home region has compiled.
pub(super) struct Stage {
    pub(super) federation: Federation,
    pub(super) compiled: CompiledConfig,
}

impl Stage {
    pub(super) fn new(federation: Federation) -> Self {
        let document = document(&federation, &RegionRoles::default());
        let compiled = RegionFiles::new(&federation.home.file(), &document).compile();
        Self { federation, compiled }
    }

    /// Compiles the file of another region, after the home region has published its roles.
    pub(super) fn compile_other(&self, region: &str) -> CompiledConfig {
        let jurisdiction = self.federation.regions[region].jurisdiction;
        let file = beginning(region, jurisdiction, "", "refuse");
        let document = document(&self.federation, &self.compiled.description.roles);
        RegionFiles::new(&file, &document).compile()
    }
}

fn document(federation: &Federation, home_roles: &RegionRoles) -> String {
    let profile = |name: &str, jurisdiction: &str| {
        let users = json!({"claim": {"from": "/home_region", "values": [name], "missing": false}});
        json!({
            "jurisdiction": jurisdiction, "issuer": issuer(name), "users": { GLOBAL: users },
            "max_rtt_ms": 250,
        })
    };
    let roles = |stand_in: Option<&str>| {
        let stand_ins = Vec::from_iter(stand_in);
        json!({"stand_ins": stand_ins, "ca": null, "witness": true, "prefer_leader": false})
    };
    let mut regions = Map::new();
    let mut add = |name: &str, profile: Value, roles: Value| {
        let number = regions.len() + 1;
        let entry = json!({"number": number, "identity": null, "profile": profile, "roles": roles});
        regions.insert(name.to_owned(), entry);
    };
    add(HOME, profile(HOME, HOME_JURISDICTION), json!(home_roles));
    for (&name, region) in &federation.regions {
        add(name, profile(name, region.jurisdiction), roles(region.stand_in));
    }
    if let Some(jurisdiction) = federation.tiebreaker {
        let profile = json!({
            "jurisdiction": jurisdiction, "issuer": tiebreaker_issuer(TIEBREAKER), "users": {},
            "max_rtt_ms": 250, "tiebreaker": true,
        });
        add(TIEBREAKER, profile, roles(None));
    }
    json!({"name": "example", "version": 1, "retired": 0, "regions": regions}).to_string()
}

/// Returns the tables that every region has. `keys` are further lines of `[region]`. The last table is the
/// provider's.
fn beginning(name: &str, jurisdiction: &str, keys: &str, services: &str) -> String {
    let issuer = issuer(name);
    format!(
        r#"[region]
name = "{name}"
jurisdiction = "{jurisdiction}"
issuer = "{issuer}"
{keys}
[listen]
plain_http = true
[keys]
store = "software"
software = {{ file = "keys", passphrase_file = "passphrase" }}
[store]
url = "sqlite:region.db"
[[provider]]
name = "global"
preset = "keycloak"
issuer = "{GLOBAL}"
audience = ["gateway"]
logout_audience = ["gateway"]
home_region = {{ from = "/home_region", values = ["{name}"], services = "{services}" }}"#
    )
}

impl Home {
    pub(super) fn file(&self) -> String {
        let services = if self.profile.has_only_services { "here" } else { "refuse" };
        let mut lines = vec![beginning(HOME, HOME_JURISDICTION, &self.region_keys(), services)];
        lines.extend(self.logouts.map(|region| {
            format!("forward_logouts = {{ {region} = \"{}/logout\" }}", issuer(region))
        }));
        lines.push(self.profile.keys());
        let rules = self.rules.iter().enumerate();
        lines.extend(rules.map(|(position, rule)| rule.table(self.claim_name(position))));
        lines.extend(self.dropped.map(|(from, class)| {
            format!("[[claim]]\nfrom = {from:?}\nclass = {class:?}\naction = \"drop\"")
        }));
        lines.extend(self.condition.map(|condition| self.condition_table(condition)));
        lines.extend(self.borders.iter().map(|(to, border)| self.border_table(to, border)));
        lines.push(self.resources());
        for (client, resources) in [("gateway", vec![SERVICE, SHARED]), ("service", vec![SHARED])] {
            lines.push(format!(
                "[[client]]\nid = {client:?}\nauth = {{ secret_sha256 = [\"SECRET_HASH\"] }}\n\
                 grants = [\"token-exchange\"]\nresources = {resources:?}\nprovider_ids = [\"gateway\"]"
            ));
        }
        lines.extend(self.archive.map(|place| {
            format!(
                "[[audit.archive]]\nname = \"cold\"\nto = \"file:cold\"\ncontent = \"records\"\n\
                 jurisdiction = {place:?}\n{BASIS}"
            )
        }));
        lines.extend(self.stream.map(|place| {
            format!("[[audit.stream]]\nname = \"siem\"\nto = \"stdout\"\njurisdiction = {place:?}")
        }));
        lines.extend(self.guarantees.iter().map(Never::table));
        lines.join("\n")
    }

    fn region_keys(&self) -> String {
        let stand_in = self.stand_in.map(|(region, place)| {
            if place == HOME_JURISDICTION {
                return format!("stand_ins.{region} = {place:?}");
            }
            format!(
                "stand_ins.{region} = {{ jurisdiction = {place:?}, {BASIS}, owner = \"privacy-office\", \
                 expires = 2099-12-31 }}"
            )
        });
        let gateway = self.forwarder.map(|(region, place)| {
            format!(
                "gateway = {{ address = \"https://api.eu.example\", forwarded_by = {{ {region} = {place:?} }} }}"
            )
        });
        Vec::from_iter(stand_in.into_iter().chain(gateway)).join("\n")
    }

    fn condition_table(&self, condition: Condition) -> String {
        let test = match condition {
            Condition::Class => {
                let class = self.profile.acr.map_or("pwd", |pointer| Claim::at(pointer).planted);
                format!("context.authentication.class == Class::{class:?}")
            }
            Condition::FirstRule => format!("principal has {}", self.claim_name(0)),
        };
        format!(
            "[[condition]]\nid = \"test\"\npolicies = '''\n\
             @drop(\"write\") forbid (principal, action, resource) when {{ {test} }};\n'''"
        )
    }

    fn border_table(&self, to: &str, border: &Border) -> String {
        let server = SERVERS.iter().position(|server| *server == to);
        let id = server.map_or_else(|| to.to_owned(), |position| format!("server-{position}"));
        let claims: Vec<&str> = border.rules.iter().map(|rule| self.claim_name(*rule)).collect();
        let acr = if border.has_acr { "acr = \"pwd\", " } else { "" };
        let mut lines = vec![format!(
            "[[border]]\nid = {id:?}\nto = {to:?}\npurposes = [\"support\"]\n{BASIS}\n\
             clients = {{ gateway = \"guest\", service = \"guest\" }}\nclaims = {claims:?}\n\
             limits = {{ {acr}expires = 2027-06-30 }}\nowner = \"privacy-office\""
        )];
        lines.extend(border.jurisdiction.map(|place| format!("jurisdiction = {place:?}")));
        lines.extend(border.has_scopes.then(|| SCOPES.to_owned()));
        lines.join("\n")
    }

    fn resources(&self) -> String {
        let claims: Vec<&str> = (0..self.rules.len()).map(|rule| self.claim_name(rule)).collect();
        let shared = &self.shared;
        let mut lines = vec![format!(
            "[[resource]]\nid = {SHARED:?}\n{SCOPES}\nintrospect_as = [\"service\"]\n\
             introspect_in = {:?}\nazp = {}",
            shared.readers, shared.has_azp
        )];
        lines.extend(shared.has_acr.then(|| "acr = \"pwd\"".to_owned()));
        lines
            .extend(shared.is_wrapped.then(|| format!("token = \"wrapped\"\nclaims = {claims:?}")));
        lines.push(format!("[[resource]]\nid = {SERVICE:?}\n{SCOPES}\nclaims = {claims:?}"));
        if self.has_calls {
            lines.push("exchange_as = [\"service\"]".to_owned());
            let borders = self.borders.iter().filter(|(to, _)| !SERVERS.contains(*to));
            let borders = borders.map(|(to, border)| (*to, border.has_scopes));
            for (to, has_scopes) in borders.chain([(SHARED, true)]) {
                let scopes = if has_scopes { SAME_SCOPES } else { "" };
                lines.push(format!("[[resource.calls]]\nto = {to:?}\n{scopes}"));
            }
        }
        lines.join("\n")
    }
}

impl Profile {
    /// Returns lines of the provider's table. Each field has its usual claim as a second location, and all
    /// values are accepted. So no user is refused, and every difference shows in a token.
    fn keys(&self) -> String {
        let mut lines = Vec::new();
        let fields = [
            ("acr", self.acr, "/acr"),
            ("client", self.client, "/azp"),
            ("scope", self.scope, "/scope"),
        ];
        for (field, pointer, usual) in fields {
            lines
                .extend(pointer.map(|pointer| format!("profile.{field} = {:?}", [pointer, usual])));
        }
        lines.extend(self.subject.map(|pointer| format!("profile.subject = [{pointer:?}]")));
        if self.has_only_services {
            lines.push("profile.service = [{ at = \"/typ\", present = true }]".to_owned());
            lines.push("profile.person = []".to_owned());
        }
        let mut order = vec!["pwd"];
        order.extend(
            self.acr.map(Claim::at).into_iter().flat_map(|claim| [claim.planted, claim.other]),
        );
        lines.push(format!("acr = {{ order = {order:?} }}"));
        lines.extend(self.scope.map(Claim::at).map(|Claim { planted, other, .. }| {
            format!("scopes = {{ {planted:?} = [\"read\", \"write\"], {other:?} = [\"read\"] }}")
        }));
        lines.join("\n")
    }
}

impl Rule {
    fn table(&self, name: &str) -> String {
        let mut lines = vec![format!("[[claim]]\nto = {name:?}\nclass = {:?}", self.class)];
        match self.from.as_slice() {
            [] => {}
            [only] => lines.push(format!("from = {only:?}")),
            several => lines.push(format!("first_of = {several:?}")),
        }
        lines.extend(self.when.map(|pointer| {
            format!("when = {{ at = {pointer:?}, equals = {:?} }}", Claim::at(pointer).planted)
        }));
        let map;
        let action = match self.action {
            Action::AgeOver => "{ coarsen = \"age-over\", years = 18 }",
            Action::Constant => "{ constant = true }",
            Action::Country => "{ coarsen = \"country\" }",
            Action::Each => "\"rename\"\neach = \"/name\"",
            Action::EmailDomain => "{ coarsen = \"email-domain\", domains = [\"example.com\"] }",
            Action::Keep => "\"keep\"",
            Action::Keys => "\"rename\"\nkeys = true",
            Action::Map => {
                let entries = self.from.iter().copied().map(Claim::at).map(|claim| {
                    format!("{:?} = \"one\", {:?} = \"two\"", claim.planted, claim.other)
                });
                map = format!("{{ map = {{ {} }} }}", Vec::from_iter(entries).join(", "));
                map.as_str()
            }
            Action::PostalPrefix => "{ coarsen = \"postal-prefix\", prefixes = [\"10\"] }",
            Action::Pseudonymise => "\"pseudonymise\"",
            Action::Rename => "\"rename\"",
            Action::Split => "\"rename\"\nsplit = \"space\"",
            Action::Year => "{ coarsen = \"year\" }",
        };
        lines.push(format!("action = {action}"));
        lines.join("\n")
    }
}

impl Never {
    fn table(&self) -> String {
        let Self { claims, classes, outside, except } = self;
        format!(
            "[[never]]\nclaims = {claims:?}\nclasses = {classes:?}\noutside = {outside:?}\n\
             except = {except:?}"
        )
    }
}
