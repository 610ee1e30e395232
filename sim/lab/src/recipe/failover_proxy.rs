//! The failover proxy of `node/docs/failover-proxy.md`: nginx with the file that a region exports.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{KitError, Node, Process, run, write_private};

use super::{Issuer, replaced};

/// The settings of a failover proxy that sends secrets to a stand-in.
#[derive(Clone, Debug)]
pub struct FailoverProxy {
    /// The address at which it serves `/token`, `/introspect` and `/verify`, with plain HTTP.
    pub listen: SocketAddr,
    /// The directory for its files and its log, which must exist.
    pub directory: PathBuf,
    /// The PEM file with the authority of the regions' certificates, or `None` if nodes serve plain
    /// HTTP.
    pub authority: Option<PathBuf>,
    /// The addresses of `https` issuers whose hosts no DNS has. Only the address in the file is
    /// replaced: `Host` and the name that the certificate must have remain.
    pub routes: Vec<Issuer>,
}

impl FailoverProxy {
    /// Exports the file at a running node of the home region, and returns the command that runs
    /// nginx with it in the foreground.
    ///
    /// # Errors
    /// The export fails, a file cannot be written, or the file lacks the host of a route.
    pub fn command(&self, home: &Node) -> Result<Command, KitError> {
        let mut export = home.command(&["config", "export", "nginx", "--send-secrets-to-stand-in"]);
        export.args(["--listen", &self.listen.to_string()]);
        if let Some(authority) = &self.authority {
            export.arg("--ca-file").arg(authority);
        }
        let scheme = if self.authority.is_some() { "https" } else { "http" };
        let mut text = run(&mut export)?;
        for Issuer { address, host } in &self.routes {
            let shown = format!("$exequatur_url \"https://{host}");
            let real = format!("$exequatur_url \"{scheme}://{address}");
            text = replaced(&text, &[(shown.as_str(), real)])?;
        }
        let file = self.directory.join("failover-proxy.conf");
        write_private(&file, &text)?;
        nginx_including(&self.directory, &[file])
    }

    /// Starts [`Self::command`], and waits until nginx listens. Its log is `nginx.log`.
    ///
    /// # Errors
    /// Those of [`Self::command`], or nginx does not begin to listen.
    pub fn start(&self, home: &Node) -> Result<Process, KitError> {
        let mut process =
            Process::start(&mut self.command(home)?, &self.directory.join("nginx.log"))?;
        process.wait_until_listening(self.listen)?;
        Ok(process)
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
