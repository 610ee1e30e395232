//! A real Vault with the mount of `eu-central`, and what its administrator can do to it.

use std::{
    ops::{Deref, DerefMut},
    path::PathBuf,
    process::Command,
};

use serde_json::json;
use tempfile::TempDir;

use super::{
    process::{require, run_to_end},
    programs, site,
};
use crate::vault;

/// The path of the transit engine of `eu-central`.
pub const MOUNT: &str = vault::Vault::MOUNT;
/// The least permissions of that region, in HCL.
pub const POLICY: &str = vault::Vault::POLICY;

/// Servers in a temporary directory. An error of theirs fails the test.
pub struct Vault {
    cluster: vault::Vault,
    /// The lines of the region's `[keys]`.
    pub keys: String,
    directory: TempDir,
}

impl Vault {
    /// Starts servers with the mount, the policy and the AppRole of `eu-central`.
    pub fn start(servers: usize) -> Self {
        let vault = Self::start_empty(servers);
        Self { keys: require(vault.add_region("eu-central")), ..vault }
    }

    /// Starts servers that know no region.
    pub fn start_empty(servers: usize) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let cluster = require(vault::Vault::start(&programs::vault(), directory.path(), servers));
        Self { cluster, keys: String::new(), directory }
    }

    /// Returns the path of a file in the directory in which scripts [run](Self::run).
    pub fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a script of the administrator in the directory of Vault, and returns its output.
    pub fn run(&self, script: &str) -> String {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("PATH=\"${{0%/*}}:${{1%/*}}:$PATH\"; {script}")]);
        shell.arg(programs::vault()).arg(site::program()).current_dir(&self.directory);
        shell.env("VAULT_ADDR", &self.addresses[0]).env("VAULT_CACERT", self.ca_file());
        run_to_end(shell.env("VAULT_TOKEN", &self.root_token))
    }

    /// Returns the paths of the keys whose names contain a text, oldest first.
    pub fn key_paths(&self, text: &str) -> Vec<String> {
        let listed = require(self.read(&format!("{MOUNT}/keys?list=true")));
        let names =
            listed["data"]["keys"].as_array().unwrap().iter().map(|name| name.as_str().unwrap());
        names
            .filter(|name| name.contains(text))
            .map(|name| format!("{MOUNT}/keys/{name}"))
            .collect()
    }

    /// Turns on an attribute, such as `exportable`, of the key at this path.
    pub fn allow(&self, key: &str, attribute: &str) {
        require(self.write(&format!("{key}/config"), &json!({ attribute: true })));
    }

    /// Destroys the key at this path, without the knowledge of the region.
    pub fn delete(&self, key: &str) {
        self.allow(key, "deletion_allowed");
        require(self.request(0, "DELETE", key, &json!({})));
    }

    /// Replaces the region's permissions with a text in HCL.
    pub fn set_policy(&self, policy: &str) {
        require(self.write(&format!("sys/policies/acl/{MOUNT}"), &json!({ "policy": policy })));
    }
}

impl Deref for Vault {
    type Target = vault::Vault;

    fn deref(&self) -> &vault::Vault {
        &self.cluster
    }
}

impl DerefMut for Vault {
    fn deref_mut(&mut self) -> &mut vault::Vault {
        &mut self.cluster
    }
}
