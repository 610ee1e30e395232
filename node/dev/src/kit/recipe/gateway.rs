//! The files of `node/docs/gateways.md`: a gateway that asks the region about each request.

use std::{net::SocketAddr, path::PathBuf, process::Command};

use super::{
    super::{KitError, node::write_private},
    lacks, nginx_including, part, replaced,
};

/// The file of certificate authorities on the page.
pub const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The conditions on the page.
const QUERY: &str = "resource=orders&scope=orders:read";
/// The address of the service on the page.
const SERVICE: &str = "127.0.0.1:8080";
/// The hosts of the region and of its stand-in on the page.
const HOSTS: [&str; 2] = ["eu.id.example", "us.id.example"];
/// The path of the stand-in's issuer on the page.
const STAND_IN_PATH: &str = "/for/eu-central";

/// A region or a stand-in, as a gateway reaches it.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The address of its node or its load balancer.
    pub address: SocketAddr,
    /// The `Host` of requests, which its certificate must name.
    pub host: String,
}

/// The page, and the values that take the place of those in its files.
#[derive(Clone, Debug)]
pub struct GatewayFiles {
    /// The text of the page.
    pub page: String,
    /// The directory to which the files are written.
    pub directory: PathBuf,
    /// The name of the region.
    pub home: &'static str,
    /// The region.
    pub region: Issuer,
    /// With a stand-in, the gateway gets the additions that follow the region there.
    pub stand_in: Option<Issuer>,
    /// The PEM file with the authority of both issuers' certificates.
    pub authority: String,
    /// The address of the service behind the gateway.
    pub service: SocketAddr,
    /// What the page calls `CREDENTIALS`: the client's id and secret in base64.
    pub credentials: String,
    /// The query of the gateway's questions, or `None` for that on the page.
    pub query: Option<String>,
}

impl GatewayFiles {
    /// Returns the block whose first line has this title. HAProxy requires its last line break.
    ///
    /// # Errors
    /// The page has no such block.
    pub fn block(&self, name: &str) -> Result<String, KitError> {
        let blocks = self.page.split("\n```").filter_map(|block| block.split_once('\n'));
        let titles =
            [format!("# {name}"), format!("# /etc/nginx/conf.d/{name}"), format!("-- {name}")];
        let is_named =
            |text: &&str| text.lines().next().is_some_and(|line| titles.contains(&line.into()));
        let found = blocks.map(|(_, text)| text).find(is_named);
        found.map(|text| format!("{text}\n")).ok_or_else(|| lacks(&self.page, name))
    }

    /// Returns the addresses on the page, each with the real one.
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
        let file = self.directory.join(name);
        write_private(&file, &text)?;
        Ok(file.display().to_string())
    }

    /// Writes the files of nginx, and returns the command that runs it in the foreground.
    /// `directives` are further ones for the `server` of the service.
    ///
    /// # Errors
    /// A file cannot be written, or the page lacks a text that is replaced.
    pub fn nginx(&self, listen: SocketAddr, directives: &str) -> Result<Command, KitError> {
        let mut upstreams = self.block("verify.conf")?;
        let mut verify = self.block("verify.server")?;
        if self.stand_in.is_some() {
            let region = part(&upstreams, "upstream region", "}")?;
            upstreams = upstreams.replace(region, &self.block("upstreams.conf")?);
            let question = part(&verify, "proxy_pass ", ";")?;
            verify = verify.replace(question, &self.block("question.conf")?);
            verify += &self.block("stand-in.server")?;
        }
        let upstreams = self.write("verify.conf", &upstreams)?;
        self.write("verify.server", &verify)?;
        self.write("verify.location", &self.block("verify.location")?)?;
        let own = [
            ("listen 80;", format!("listen {listen}; {directives}")),
            // Both files are in the folder of `nginx.conf`.
            ("include conf.d/", "include ".to_owned()),
        ];
        let server = self.write("orders.conf", &replaced(&self.block("orders.conf")?, &own)?)?;
        nginx_including(&self.directory, &[upstreams.into(), server.into()])
    }
}
