//! A file from an invite, and from another region's file, keeps the restrictions or names them.

use std::fs;

use exequatur_lab::harness::{
    cli::{Answer, exequatur, region::Region},
    process::Process,
    region::REGION,
};
use exequatur_platform::net::loopback::free_port;

const SERVICES: &str = "\
[[resource]]\nid = 'shop'\nintrospect_as = ['edge']\n\
[[client]]\nid = 'edge'\nauth.secret_hash_file = 'hash'\ngrants = ['token-exchange']\nresources = ['shop']\n\
[[client.route]]\nhost = 'api.example'\npath = '/shop/'\nservice = 'http://127.0.0.1:1'\nresource = 'shop'\n";

/// A running region that has invited `us-east`.
struct Host {
    region: Region,
    _node: Process,
}

impl Host {
    fn new(text: &str) -> Self {
        let peer = format!("[listen]\npeer = \"{}\"", free_port().unwrap());
        let region = Region::with(&text.replace("[listen]", &peer));
        region.run(&["init"]).done();
        let host = Self { _node: region.serve(), region };
        let invite = ["region", "invite", "us-east", "--jurisdiction", "US", "--to"];
        let issuer = ["--issuer", "http://127.0.0.1:18443"];
        host.region.run(&[&invite[..], &[&host.path("an invite")], &issuer].concat()).done();
        host
    }

    fn path(&self, name: &str) -> String {
        self.region.path(name).display().to_string()
    }

    fn join(&self, more: &[&str]) -> Answer {
        fs::remove_dir_all(self.path("us")).ok();
        let new = ["config", "new", "--invite", &self.path("an invite"), "--to", &self.path("us")];
        exequatur([&new[..], more].concat())
    }

    fn like(&self, other: impl AsRef<[u8]>) -> Answer {
        fs::write(self.path("other.toml"), other).unwrap();
        self.join(&["--like", &self.path("other.toml")])
    }

    /// Returns the new file, which must pass the check.
    fn written(&self) -> toml::Table {
        let config = self.path("us/region.toml");
        exequatur(["config", "check", "--config", &config]).done();
        fs::read_to_string(config).unwrap().parse().unwrap()
    }
}

fn as_windows_writes(text: &str) -> Vec<u8> {
    format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect()
}

#[test]
fn a_copy_has_the_restrictions_of_its_original() {
    let host = Host::new(REGION);
    let policy =
        "forbid (principal, action, resource) when { context.client == Client::\"edge\" };";
    host.region.file("edge.cedar", policy);
    let other = format!(
        "limits.access_token_ttl = '60s'\nrevocation = {{ on_stale = 'refuse' }}\n\
         condition = [{{ id = 'edge', file = 'edge.cedar' }}]\n[audit]\nheartbeat = '1m'\nminimum = '1d'\n{SERVICES}\
         [[never]]\nclaims = ['/name']\noutside = ['EU']\n\
         [[never]]\nclaims = ['/birthdate']\noutside = ['EU', 'US']\n"
    );
    let said = host.like(other).done();
    let written = host.written();
    let copied = |key: &str| written.get(key).map(ToString::to_string).unwrap_or_default();
    let policies = written.get("condition").and_then(|all| all[0]["policies"].as_str());
    assert_eq!(policies, Some(policy.replace("edge", "us-east-gateway").as_str()));
    assert!(copied("limits").contains("60s") && copied("revocation").contains("refuse"));
    assert!(copied("never").contains("/birthdate") && !copied("never").contains("/name"));
    // The default of `provider_ids` is the id, which has changed.
    assert_eq!(written["client"][0]["provider_ids"].to_string(), "[\"edge\"]");
    assert!(copied("audit").contains("1m") && !copied("audit").contains("1d"));
    assert!(said.contains("not copied: `audit.minimum`") && said.contains("/name"), "{said}");

    let of_job = format!(
        "{SERVICES}[[condition]]\nid = 'a'\npolicies = '{}'",
        policy.replace("edge", "job")
    );
    assert!(host.like(of_job).failed(1).contains("no file was written"));
}

#[test]
fn no_copy_is_written_in_which_a_wider_route_would_take_over() {
    let host = Host::new(REGION);
    let route = |host: &str, path: &str, rest: &str| {
        format!("[teams]\n{SERVICES}[[client.route]]\nhost = '{host}'\npath = '{path}'\n{rest}\n")
    };
    let [of_team, abroad] = ["resource = 'of-a-team'", "resource = 'shop'\nborder = { to = 'ap' }"];
    for other in [
        route("api.example", "/shop/admin", of_team),
        route("API.example:8443", "/shop/a/", abroad),
    ] {
        assert!(host.like(other).failed(1).contains("lies below"));
        assert!(!fs::exists(host.path("us")).unwrap());
    }
    for other in [route("api.example", "/shopping", of_team), route("b.example", "/shop/a", abroad)]
    {
        assert!(host.like(other).done().contains("the route `"));
    }
}

#[test]
fn no_copy_is_written_whose_original_has_other_rules_than_the_invite() {
    let host = Host::new(REGION);
    let (_, rules) = REGION.split_once("[[provider]]").unwrap();
    let (rules, _) = rules.split_once("[[resource]]").unwrap();
    let other = format!("{SERVICES}[[provider]]{rules}");
    host.like(other.replace("[\"eu\"]", "[\"ap\"]")).done();
    for (from, to) in [
        ("preset =", "required_claims = [{ at = '/staff', equals = true }]\npreset ="),
        ("class  = \"contact\"", "class = 'contact'\nrequired = true"),
    ] {
        assert!(host.like(other.replace(from, to)).failed(1).contains("differs from the invite"));
    }
}

#[test]
fn a_file_from_windows_is_read_and_the_next_command_is_quoted() {
    let host = Host::new(REGION);
    let invite = host.path("an invite");
    let said = host.like(as_windows_writes(SERVICES)).done();
    assert!(said.contains(&format!("init --invite '{invite}'")), "{said}");
}

#[test]
fn an_invite_names_the_checks_that_it_cannot_carry() {
    let (start, _) = REGION.split_once("[[claim]]").unwrap();
    let staff = "[[provider]]\nname = 'staff'\nissuer = 'https://staff.example'\naudience = ['a']\n\
                 home_region.services = 'here'\n";
    let host = Host::new(&format!("{start}logout_audience = ['shop']\n{staff}"));
    let said = host.join(&[]).done();
    assert!(said.contains("provider 1 has `logout_audience`"), "{said}");
    assert!(host.written()["client"][0]["provider_ids"].is_table());
}
