//! A cluster of Vault with Raft storage and TLS, which is set up as `node/docs/operate/vault.md` describes.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_core::region::RegionId;
use exequatur_dev::kit::{
    Authority, KitError, PATIENCE, Process, blocking_http_client, create_directory, wait_for,
    write_private,
};
use exequatur_keystore::transit::{AuthMethod, BATCH_DEFAULT, CONNECTIONS_DEFAULT, TransitConfig};
use exequatur_platform::net::loopback::free_port;
use serde_json::{Value, json};

/// Running servers. They end when this value is dropped.
pub struct Vault {
    /// The servers. The first one is active at the start.
    pub servers: Vec<Process>,
    /// Their URLs.
    pub addresses: Vec<String>,
    /// The token of the administrator.
    pub root_token: String,
    directory: PathBuf,
    authority: Authority,
    unseal_key: Value,
}

impl Vault {
    /// The least policy of a region.
    pub const POLICY: &str = include_str!("../../../node/packaging/vault-policy.hcl");
    /// The mount that this policy names.
    pub const MOUNT: &str = "exequatur-eu-central";

    /// Starts and unseals servers, and waits until all are voters. `directory` must be absolute.
    ///
    /// # Errors
    /// The program cannot be started, or a server fails.
    pub fn start(program: &Path, directory: &Path, servers: usize) -> Result<Self, KitError> {
        create_directory(directory)?;
        let authority = Authority::new("Vault")?;
        authority.issue(&["127.0.0.1"])?.write(directory, "tls")?;
        write_private(&directory.join("ca.pem"), &authority.pem)?;
        let mut vault = Self {
            servers: Vec::new(),
            addresses: Vec::new(),
            root_token: String::new(),
            directory: directory.to_owned(),
            authority,
            unseal_key: Value::Null,
        };
        let first = vault.add_server(program)?;
        let made =
            vault.write("sys/init", &json!({ "secret_shares": 1, "secret_threshold": 1 }))?;
        vault.root_token = text(&made, "/root_token")?;
        vault.unseal_key = json!({ "key": text(&made, "/keys/0")? });
        vault.unseal(0)?;
        let quick = json!({ "server_stabilization_time": "1s" });
        wait_for("an active server", || {
            vault.write("sys/storage/raft/autopilot/configuration", &quick)
        })?;
        for server in 1..servers {
            vault.add_server(program)?;
            let leader = json!({ "leader_api_addr": first, "leader_ca_cert": vault.authority.pem });
            vault.request(server, "POST", "sys/storage/raft/join", &leader)?;
            vault.unseal(server)?;
            wait_for("a standby", || vault.request(server, "GET", "sys/mounts", &json!({})))?;
        }
        wait_for("voters", || {
            let found = vault
                .read("sys/storage/raft/configuration")
                .map_err(|error| error.to_string())?
                .to_string();
            if found.contains(r#""voter":false"#) { Err(found) } else { Ok(()) }
        })?;
        Ok(vault)
    }

    fn add_server(&mut self, program: &Path) -> Result<String, KitError> {
        let port = || free_port().map_err(KitError::Listen);
        let name = format!("vault-{}", self.servers.len());
        let api = port()?;
        let cluster = port()?;
        let address = format!("https://{api}");
        let file = format!("{name}.json");
        let settings = json!({
            "api_addr": address,
            "cluster_addr": format!("https://{cluster}"),
            "disable_mlock": true,
            "storage": { "raft": {
                "path": name, "node_id": name, "performance_multiplier": "1", "autopilot_reconcile_interval": "3s",
            } },
            "listener": { "tcp": {
                "address": api, "cluster_address": cluster, "tls_cert_file": "tls.pem", "tls_key_file": "tls.key",
            } },
        });
        create_directory(&self.directory.join(&name))?;
        write_private(&self.directory.join(&file), &settings.to_string())?;
        let mut command = Command::new(program);
        command.args(["server", "-config", &file]).current_dir(&self.directory);
        let mut process =
            Process::start(&mut command, &self.directory.join(format!("{name}.log")))?;
        process.wait_for_line("server started")?;
        self.servers.push(process);
        self.addresses.push(address.clone());
        Ok(address)
    }

    /// Creates the mount, the policy and the AppRole of a region, all named `exequatur-REGION`. Returns
    /// the lines of its `[keys]`.
    ///
    /// # Errors
    /// Vault refuses a request.
    pub fn add_region(&self, region: &str) -> Result<String, KitError> {
        let name = format!("exequatur-{region}");
        if self.read("sys/auth/approle").is_err() {
            self.write("sys/auth/approle", &json!({ "type": "approle" }))?;
        }
        self.write(&format!("sys/mounts/{name}"), &json!({ "type": "transit" }))?;
        self.write(
            &format!("sys/policies/acl/{name}"),
            &json!({ "policy": Self::POLICY.replace(Self::MOUNT, &name) }),
        )?;
        let role = json!({ "role_id": name, "token_policies": name, "token_no_default_policy": true, "token_ttl": "20m" });
        self.write(&format!("auth/approle/role/{name}"), &role)?;
        let secret = self.write(&format!("auth/approle/role/{name}/secret-id"), &json!({}))?;
        let file = self.secret_id_file(region);
        let ca_file = self.ca_file();
        write_private(&file, &text(&secret, "/data/secret_id")?)?;
        Ok(format!(
            "store = \"transit\"\ntransit = {{ addresses = {:?}, mount = {name:?}, ca_file = {ca_file:?}, \
             approle = {{ role_id = {name:?}, secret_id_file = {file:?} }} }}",
            self.addresses
        ))
    }

    /// Returns the settings of a key store for a region that was [added](Self::add_region).
    #[must_use]
    pub fn key_store(&self, region: RegionId) -> TransitConfig {
        let name = format!("exequatur-{region}");
        let secret_id_file = self.secret_id_file(region.as_str());
        TransitConfig {
            region,
            addresses: self.addresses.clone(),
            mount: name.clone(),
            namespace: None,
            ca_file: Some(self.ca_file()),
            auth: AuthMethod::AppRole {
                mount: "approle".to_owned(),
                role_id: name,
                secret_id_file,
            },
            connections: CONNECTIONS_DEFAULT,
            batch: BATCH_DEFAULT,
            deadline: PATIENCE,
        }
    }

    /// Returns the file with the CA of the servers.
    #[must_use]
    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("ca.pem")
    }

    /// Returns the file with the secret ID of a region.
    #[must_use]
    pub fn secret_id_file(&self, region: &str) -> PathBuf {
        self.directory.join(format!("{region}.secret-id"))
    }

    /// Seals the first server, which must be active.
    pub fn seal(&self) -> Result<(), KitError> {
        self.write("sys/seal", &json!({})).map(drop)
    }

    /// Unseals a server. The cluster may still have to elect its leader.
    pub fn unseal(&self, server: usize) -> Result<(), KitError> {
        self.request(server, "POST", "sys/unseal", &self.unseal_key).map(drop)
    }

    /// Reads a path at the first server, as the administrator.
    pub fn read(&self, path: &str) -> Result<Value, KitError> {
        self.request(0, "GET", path, &json!({}))
    }

    /// Writes to a path in the same way.
    pub fn write(&self, path: &str, body: &Value) -> Result<Value, KitError> {
        self.request(0, "POST", path, body)
    }

    /// Sends a request of the administrator. Returns the answer, or `null` if it is empty.
    ///
    /// # Errors
    /// The server does not answer with a success.
    pub fn request(
        &self,
        server: usize,
        method: &str,
        path: &str,
        body: &Value,
    ) -> Result<Value, KitError> {
        let failed =
            |output: String| KitError::Failed { command: format!("{method} {path}"), output };
        let address =
            self.addresses.get(server).ok_or_else(|| failed("no such server".to_owned()))?;
        let verb = method.parse().map_err(|_| failed("no such HTTP method".to_owned()))?;
        let answer = blocking_http_client(Some(&self.authority.pem))?
            .request(verb, format!("{address}/v1/{path}"))
            .header("X-Vault-Token", &self.root_token)
            .body(body.to_string())
            .send()
            .and_then(|answer| Ok((answer.status(), answer.text()?)));
        match answer.map_err(|error| failed(error.to_string()))? {
            (status, text) if status.is_success() => {
                Ok(serde_json::from_str(&text).unwrap_or_default())
            }
            (status, text) => Err(failed(format!("{status}: {text}"))),
        }
    }
}

fn text(answer: &Value, pointer: &'static str) -> Result<String, KitError> {
    let missing =
        || KitError::Missing { place: "the answer of Vault".to_owned(), expected: pointer };
    answer.pointer(pointer).and_then(Value::as_str).map(str::to_owned).ok_or_else(missing)
}
