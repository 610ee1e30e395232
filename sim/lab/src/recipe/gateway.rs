//! The files of `region-configs/gateways`: a gateway that asks the region about each request.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{KitError, write_private};

use super::{nginx_including, replaced};

/// The recipes in the source tree from which this program was built.
const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../region-configs/gateways");
/// The file of certificate authorities in the recipes.
pub const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The conditions in the recipes.
const QUERY: &str = "resource=orders&scope=orders:read";
/// The address of the service in the recipes.
const SERVICE: &str = "127.0.0.1:8080";
/// The hosts of the region and of its stand-in in the recipes.
const HOSTS: [&str; 2] = ["eu.id.example", "us.id.example"];
/// The path of the stand-in's issuer in the recipes.
const STAND_IN_PATH: &str = "/for/eu-central";

/// A region or a stand-in, as a gateway reaches it.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The address of its node or its load balancer.
    pub address: SocketAddr,
    /// The `Host` of requests, which its certificate must name.
    pub host: String,
}

/// The values that take the place of those in the recipes.
#[derive(Clone, Debug)]
pub struct GatewayFiles {
    /// The directory to which the files are written.
    pub directory: PathBuf,
    /// The name of the region.
    pub home: &'static str,
    /// The region.
    pub region: Issuer,
    /// With a stand-in, the gateway gets the files that follow the region there.
    pub stand_in: Option<Issuer>,
    /// The PEM file with the authority of both issuers' certificates.
    pub authority: String,
    /// Whether nginx asks both issuers without TLS.
    pub plain_http: bool,
    /// The address of the service behind the gateway.
    pub service: SocketAddr,
    /// What the recipes call `CREDENTIALS`: the client's id and secret in base64.
    pub credentials: String,
    /// The query of the gateway's questions, or `None` for that in the recipes.
    pub query: Option<String>,
}

impl GatewayFiles {
    /// Returns a file of a proxy's recipe, such as `verify.conf` of `nginx`. With a stand-in, a file
    /// in the recipe's folder `stand-in` takes the place of the one with the same name.
    ///
    /// # Errors
    /// The source tree of this program no longer has the file.
    pub fn read(&self, proxy: &str, name: &str) -> Result<String, KitError> {
        let folder = Path::new(RECIPES).join(proxy);
        let following = folder.join("stand-in").join(name);
        let follows = self.stand_in.is_some() && following.exists();
        let path = if follows { following } else { folder.join(name) };
        fs::read_to_string(&path).map_err(KitError::at(&path))
    }

    /// Returns the addresses in the recipes, each with the real one.
    #[must_use]
    pub fn addresses(&self) -> Vec<(String, SocketAddr)> {
        let issuers = self.issuers().map(|(shown, real)| (format!("{shown}:443"), real.address));
        issuers.chain([(SERVICE.to_owned(), self.service)]).collect()
    }

    fn issuers(&self) -> impl Iterator<Item = (&'static str, &Issuer)> {
        HOSTS.into_iter().zip([&self.region].into_iter().chain(&self.stand_in))
    }

    /// Writes a file with the real names and addresses, and returns its path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<String, KitError> {
        let mut text = text
            .replace(QUERY, self.query.as_deref().unwrap_or(QUERY))
            .replace(STAND_IN_PATH, &format!("/for/{}", self.home))
            .replace("Basic CREDENTIALS", &format!("Basic {}", self.credentials))
            .replace(SYSTEM_AUTHORITIES, &self.authority);
        for (shown, real) in self.addresses() {
            text = text.replace(&shown, &real.to_string());
        }
        for (shown, real) in self.issuers() {
            // No DNS has the name of the host.
            text = text
                .replace(&format!("https://{shown}"), &format!("https://{}", real.address))
                .replace(shown, &real.host);
        }
        if self.plain_http {
            text = text.replace("proxy_pass https://", "proxy_pass http://");
        }
        let file = self.directory.join(name);
        write_private(&file, &text)?;
        Ok(file.display().to_string())
    }

    /// Writes the files of nginx, and returns the command that runs it in the foreground.
    /// `directives` are further ones for the `server` of the service.
    ///
    /// # Errors
    /// A file cannot be read or written, or the recipe lacks a text that is replaced.
    pub fn nginx(&self, listen: SocketAddr, directives: &str) -> Result<Command, KitError> {
        let copy = |name: &str| self.write(name, &self.read("nginx", name)?);
        let upstreams = copy("verify.conf")?;
        copy("verify.server")?;
        copy("verify.location")?;
        let own = [
            ("listen 80;", format!("listen {listen}; {directives}")),
            // Both files are in the folder of `nginx.conf`.
            ("include conf.d/", "include ".to_owned()),
        ];
        let server = replaced(&self.read("nginx", "orders.conf")?, &own)?;
        let server = self.write("orders.conf", &server)?;
        nginx_including(&self.directory, &[upstreams.into(), server.into()])
    }
}
