//! Writes `region.toml`.

use std::{
    fmt::{self, Display, Formatter},
    net::SocketAddr,
    time::Duration,
};

use exequatur_platform::net::loopback::free_port;

use super::{AUDIENCE, KitError, Slot};

/// The regions that are used unless a caller needs others.
pub const REGIONS: [Region; 5] = [
    Region { name: "eu-central", jurisdiction: "EU" },
    Region { name: "us-east", jurisdiction: "US" },
    Region { name: "ap-southeast", jurisdiction: "SG" },
    Region { name: "ca-central", jurisdiction: "CA" },
    Region { name: "ap-northeast", jurisdiction: "JP" },
];

/// A second region in the jurisdiction of the first of [`REGIONS`], to stand in for it.
pub const EU_WEST: Region = Region { name: "eu-west", jurisdiction: "EU" };

/// A region of a federation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Region {
    /// Its name.
    pub name: &'static str,
    /// Its jurisdiction.
    pub jurisdiction: &'static str,
}

impl Region {
    /// Returns the line of this region's `[region]` table that names a stand-in, with a line break. A
    /// stand-in in another jurisdiction gets a legal basis, an owner and a last day.
    #[must_use]
    pub fn stand_in_line(self, Self { name, jurisdiction }: Self) -> String {
        if jurisdiction == self.jurisdiction {
            return format!("stand_ins.{name} = \"{jurisdiction}\"\n");
        }
        format!(
            "stand_ins.{name} = {{ jurisdiction = \"{jurisdiction}\", legal_basis = {{ code = \
             \"standard-clauses\" }}, owner = \"privacy-office\", expires = 2099-12-31 }}\n"
        )
    }
}

/// The values of a machine's `region.toml`. [`Display`] writes the file. Its paths are relative to
/// the machine's directory.
#[derive(Clone, Debug)]
pub struct RegionFile {
    /// The region of the machine.
    pub region: Region,
    /// The name of the machine, or `None` for that of the host.
    pub name: Option<String>,
    /// `iss` of the region's tokens.
    pub issuer: String,
    /// The name of the federation.
    pub federation: String,
    /// The longest round trip to another region. Elections take longer with a higher value.
    pub max_rtt_ms: u32,
    /// The regions that may stand in for this one.
    pub stand_ins: Vec<Region>,
    /// The time after which one of them does so without an operator, in whole seconds.
    pub failover_after: Option<Duration>,
    /// The listener for clients.
    pub public: SocketAddr,
    /// The listener for `/readyz` and `/metrics`.
    pub operations: SocketAddr,
    /// The listener for other nodes, or `None` for a machine without others.
    pub peer: Option<SocketAddr>,
    /// The address at which other nodes reach the machine, if it is not `peer`.
    pub address: Option<String>,
    /// True if clients are served with `tls.pem` and `tls.key`, and not over plain HTTP.
    pub tls: bool,
    /// The slot with the region's keys, or `None` for a key file.
    pub slot: Option<Slot>,
    /// The lines of `[keys]` for keys in Vault, in place of both.
    pub transit: Option<String>,
    /// The URL of the database.
    pub store: String,
    /// `iss` of the global issuer, whose name is `global`.
    pub provider: String,
    /// `aud` of its tokens.
    pub audience: String,
    /// The value of the claim `region` for the region's users.
    pub users: &'static str,
    /// `aud` of the global issuer's logout tokens.
    pub logout_audience: Option<String>,
    /// All further tables, such as claim rules, services and clients.
    pub tables: String,
}

impl RegionFile {
    /// Returns a machine with free loopback ports, plain HTTP, a key file and SQLite.
    ///
    /// # Errors
    /// No port is free.
    pub fn new(region: Region, provider: &str) -> Result<Self, KitError> {
        let port = || free_port().map_err(KitError::Listen);
        Ok(Self {
            region,
            name: None,
            issuer: format!("https://{}.id.example", region.name),
            federation: "example".to_owned(),
            max_rtt_ms: 20,
            stand_ins: Vec::new(),
            failover_after: None,
            public: port()?,
            operations: port()?,
            peer: Some(port()?),
            address: None,
            tls: false,
            slot: None,
            transit: None,
            store: "sqlite:region.db".to_owned(),
            provider: provider.to_owned(),
            audience: AUDIENCE.to_owned(),
            users: region.name,
            logout_audience: None,
            tables: String::new(),
        })
    }

    fn write_listeners(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { public, operations, .. } = self;
        writeln!(f, "\n[listen]\npublic     = \"{public}\"\noperations = \"{operations}\"")?;
        if self.tls {
            writeln!(f, r#"tls        = {{ certificate = "tls.pem", private_key = "tls.key" }}"#)?;
        } else {
            writeln!(f, "plain_http = true")?;
        }
        if let Some(peer) = self.peer {
            writeln!(f, "peer       = \"{peer}\"")?;
        }
        writeln!(f, "\n[cluster]\ndirectory = \"cluster\"\nrollback_guard = \"guard/node\"")?;
        if let Some(name) = &self.name {
            writeln!(f, "name      = \"{name}\"")?;
        }
        match &self.address {
            Some(address) => writeln!(f, "address   = \"{address}\""),
            None => Ok(()),
        }
    }

    fn write_keys(&self, f: &mut Formatter<'_>) -> fmt::Result {
        writeln!(f, "\n[keys]")?;
        if let Some(lines) = &self.transit {
            return writeln!(f, "{lines}");
        }
        let Some(Slot { module, label, pin_file, .. }) = &self.slot else {
            let files = r#"{ file = "keys.sealed", passphrase_file = "passphrase" }"#;
            return writeln!(f, "store = \"software\"\nsoftware = {files}");
        };
        let module = module.display();
        let pin = pin_file.display();
        let slot = format!(r#"{{ module = "{module}", slot = "{label}", pin_file = "{pin}" }}"#);
        writeln!(f, "store = \"pkcs11\"\npkcs11   = {slot}")
    }
}

impl Display for RegionFile {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Self { region: Region { name, jurisdiction }, issuer, store, provider, .. } = self;
        writeln!(f, "# `exequatur config explain KEY` explains a key of this file.\n")?;
        writeln!(f, "[region]\nname         = \"{name}\"\njurisdiction = \"{jurisdiction}\"")?;
        writeln!(f, "issuer       = \"{issuer}\"")?;
        writeln!(f, "federation   = \"{}\"\nmax_rtt_ms   = {}", self.federation, self.max_rtt_ms)?;
        for stand_in in &self.stand_ins {
            f.write_str(&self.region.stand_in_line(*stand_in))?;
        }
        if let Some(after) = self.failover_after {
            writeln!(f, "failover     = {{ after = \"{}s\" }}", after.as_secs())?;
        }
        self.write_listeners(f)?;
        self.write_keys(f)?;
        writeln!(f, "\n[store]\nurl = \"{store}\"")?;
        writeln!(f, "\n[[provider]]\nname   = \"global\"\npreset = \"keycloak\"")?;
        writeln!(f, "issuer = \"{provider}\"")?;
        writeln!(f, "audience    = [\"{}\"]", self.audience)?;
        let users = self.users;
        writeln!(
            f,
            r#"home_region = {{ from = "/region", values = ["{users}"], services = "here" }}"#
        )?;
        if let Some(audience) = &self.logout_audience {
            writeln!(f, "logout_audience = [\"{audience}\"]")?;
        }
        f.write_str(&self.tables)
    }
}
