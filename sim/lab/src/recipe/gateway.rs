//! The files of `region-configs/gateways`: a gateway that asks the region about each request.

use std::{
    fs,
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{KitError, write_private};

use super::replaced;

/// The recipes in the source tree from which this program was built.
const RECIPES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../region-configs/gateways");
/// The file of certificate authorities in the recipes.
pub const SYSTEM_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";
/// The conditions in the recipes.
const QUERY: &str = "resource=orders&scope=orders:read";
/// The address of the service in the recipes.
const SERVICE: &str = "127.0.0.1:8080";
/// The question of the exported recipes. The laboratory's regions have no routes, so a gateway names
/// the conditions itself.
const ROUTE: &str = "route=orders.example.com/";
/// The pattern for the host of that route. The laboratory's clients call addresses.
const ROUTE_HOST: &str = r"(?i:orders\.example\.com)";
/// The host of the region in the recipes.
const HOST: &str = "eu.id.example";

/// A region, as a gateway reaches it.
#[derive(Clone, Debug)]
pub struct Issuer {
    /// The address of its node or its balancer.
    pub address: SocketAddr,
    /// The `Host` of requests, which its certificate must name.
    pub host: String,
}

/// The values that take the place of those in the recipes.
#[derive(Clone, Debug)]
pub struct GatewayFiles {
    /// The directory to which the files are written.
    pub directory: PathBuf,
    /// The region.
    pub region: Issuer,
    /// The PEM file with the authority of the region's certificate.
    pub authority: String,
    /// Whether the gateway asks the region without TLS.
    pub plain_http: bool,
    /// The address of the service behind the gateway.
    pub service: SocketAddr,
    /// What the recipes call `CREDENTIALS`: the client's id and secret in base64.
    pub credentials: String,
    /// The query of the gateway's questions, or `None` for that in the recipes.
    pub query: Option<String>,
}

impl GatewayFiles {
    /// Returns a file of a proxy's recipe, such as `exequatur.conf` of `nginx`.
    ///
    /// # Errors
    /// The source tree of this program no longer has the file.
    pub fn read(&self, proxy: &str, name: &str) -> Result<String, KitError> {
        let path = Path::new(RECIPES).join(proxy).join(name);
        fs::read_to_string(&path).map_err(KitError::at(&path))
    }

    /// Returns the addresses in the recipes, each with the real one.
    #[must_use]
    pub fn addresses(&self) -> [(String, SocketAddr); 2] {
        [(format!("{HOST}:443"), self.region.address), (SERVICE.to_owned(), self.service)]
    }

    /// Writes a file with the real names and addresses, and returns its path.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn write(&self, name: &str, text: &str) -> Result<String, KitError> {
        let mut text = text
            .replace(ROUTE, QUERY)
            .replace(ROUTE_HOST, "[^/:]+")
            .replace(QUERY, self.query.as_deref().unwrap_or(QUERY))
            .replace("Basic CREDENTIALS", &format!("Basic {}", self.credentials))
            .replace(SYSTEM_AUTHORITIES, &self.authority);
        for (shown, real) in self.addresses() {
            text = text.replace(&shown, &real.to_string());
        }
        // No DNS has the name of the host.
        let scheme = if self.plain_http { "http" } else { "https" };
        text = text
            .replace(&format!("https://{HOST}"), &format!("{scheme}://{}", self.region.address))
            .replace(HOST, &self.region.host);
        if self.plain_http {
            text = text.replace("proxy_pass https://", "proxy_pass http://");
        }
        let file = self.directory.join(name);
        write_private(&file, &text)?;
        Ok(file.display().to_string())
    }

    /// Writes the files of nginx, and returns the command that runs it in the foreground.
    /// `directives` are further ones for the `http` context.
    ///
    /// # Errors
    /// A file cannot be read or written, or the recipe lacks a text that is replaced.
    pub fn nginx(&self, listen: SocketAddr, directives: &str) -> Result<Command, KitError> {
        let own = [("listen 0.0.0.0:80;", format!("listen {listen};"))];
        let text = replaced(&self.read("nginx", "exequatur.conf")?, &own)?;
        let file = self.write("exequatur.conf", &format!("{directives}\n{text}"))?;
        nginx_including(&self.directory, &[file.into()])
    }
}

/// Writes `nginx.conf` to a directory, with these files in its `http` context. Returns the command
/// that runs nginx in the foreground, with its log on standard error.
///
/// # Errors
/// The file cannot be written.
pub fn nginx_including(directory: &Path, files: &[PathBuf]) -> Result<Command, KitError> {
    let here = directory.display();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let temporary = temporary.map(|name| format!("{name}_temp_path {here}/{name};")).concat();
    let includes: Vec<_> =
        files.iter().map(|file| format!("include {};", file.display())).collect();
    let includes = includes.join(" ");
    // A worker would outlive a master that is killed.
    let text = format!(
        "daemon off; master_process off; pid {here}/nginx.pid; error_log stderr;\n\
         events {{ worker_connections 4096; }}\n\
         http {{ access_log off; {temporary} {includes} }}\n"
    );
    let file = directory.join("nginx.conf");
    write_private(&file, &text)?;
    let mut command = crate::installed::command("nginx");
    command.arg("-c").arg(file);
    Ok(command)
}
