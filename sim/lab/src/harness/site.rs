//! The directory of one node: its files, and the command line in it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use exequatur_dev::kit::{self, Node, Output, Region, RegionFile};
use exequatur_testkit::{certificate::Authority, wait::retry};
use rcgen::SanType;
use serde_json::Value;

use super::process::require;
use crate::built;

/// Returns the `exequatur` [under test](built::program), or fails the test if it is not built.
pub fn program() -> PathBuf {
    built::program("exequatur").unwrap_or_else(|error| panic!("{error}"))
}

/// A node of the kit with its id. An error of the kit fails the test.
pub struct Site {
    /// The machine, with commands that return their errors.
    pub node: Node,
    pub(crate) id: Option<String>,
}

/// What a command said.
#[derive(Debug)]
pub struct CommandOutput {
    /// The exit code, or `None` if a signal ended the command.
    pub code: Option<i32>,
    /// Standard output.
    pub out: String,
    /// Standard error.
    pub err: String,
}

impl From<Output> for CommandOutput {
    fn from(Output { code, out, err }: Output) -> Self {
        Self { code, out, err }
    }
}

impl CommandOutput {
    /// Its standard output, if it succeeded.
    #[track_caller]
    pub fn done(self) -> String {
        assert_eq!(self.code, Some(0), "{}{}", self.out, self.err);
        self.out
    }

    /// Asserts that it ended a block. Asked again, since the federation was busy, the block may be gone.
    #[track_caller]
    pub fn lifted(self) {
        let lifted = self.code == Some(0) || self.err.contains("the region has no such block");
        assert!(lifted, "{}{}", self.out, self.err);
    }

    /// Its standard error, if it ended with this code.
    #[track_caller]
    pub fn refused(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        self.err
    }
}

/// Makes the sites, one of each region, a federation.
pub fn form(sites: &mut [Site]) {
    let nodes: Vec<Node> = sites.iter().map(|site| site.node.clone()).collect();
    for (site, id) in sites.iter_mut().zip(require(kit::form(&nodes))) {
        site.id = Some(id);
    }
}

impl From<Node> for Site {
    fn from(node: Node) -> Self {
        Self { node, id: None }
    }
}

impl Site {
    /// Writes the region file of a node that runs the built program.
    pub fn new(directory: &Path, file: RegionFile) -> Self {
        Self { node: require(Node::new(directory, program(), file)), id: None }
    }

    /// Returns the name and the jurisdiction in the region file.
    pub const fn region(&self) -> Region {
        self.node.file.region
    }

    /// Where clients reach it; only nodes without networks of their own.
    pub fn public(&self) -> String {
        self.node.file.public.to_string()
    }

    /// The node's id, once `init` has run.
    pub fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// Returns the absolute path of a file in the node's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.node.path(name)
    }

    /// Returns the absolute path at which commands run.
    pub fn directory(&self) -> &Path {
        &self.node.directory
    }

    /// Where the region file says that the database is.
    pub fn store(&self) -> Option<String> {
        let file = fs::read_to_string(self.path("region.toml")).unwrap();
        let (_, store) = file.split_once("[store]\nurl = \"")?;
        Some(store.split_once('"')?.0.to_owned())
    }

    /// Puts the database elsewhere, from the next start on.
    pub fn set_store(&self, url: &str) {
        let file = self.path("region.toml");
        let before = self.store().unwrap();
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replacen(&before, url, 1)).unwrap();
    }

    /// Runs `exequatur init`, which draws a new id if the node has no directory.
    pub fn init(&mut self) {
        self.id = Some(require(self.node.init()));
    }

    /// Runs `exequatur recover`, which must make a node, and returns its result. It is repeated while it
    /// refuses, because the other regions may be in an election.
    pub fn recover(&mut self, arguments: &[&str]) -> Value {
        let command = [&["recover", "--yes", "--output", "json"], arguments].concat();
        let said = retry("a recovery", || {
            let said = self.exequatur(&command);
            if said.code == Some(3) { Err(said) } else { Ok(said) }
        });
        let result: Value = serde_json::from_str(&said.done()).unwrap();
        let id = result["node"].as_str().unwrap_or_else(|| panic!("no node is made: {result}"));
        self.id = Some(id.to_owned());
        result
    }

    /// Gets an invite from another region, and runs `init` with it.
    pub fn init_invited(&mut self, host: &Node) -> kit::JoinRequest {
        let request = require(kit::invite(host, &self.node));
        self.id = Some(request.node.clone());
        request
    }

    /// Gives the node a certificate for its id.
    pub fn certify(&self, authority: &Authority) {
        authority.sign(&self.uri()).write(self.directory(), "peer");
    }

    /// Gives the public listener a certificate for its address and for `REGION.id.example`, and writes
    /// that of the authority to `ca.pem`.
    pub fn certify_listener(&self, authority: &Authority) {
        let certified =
            authority.sign_after(&format!("{}.id.example", self.region().name), |params| {
                let address = self.node.file.public.ip();
                // HAProxy compares an address with DNS names only.
                let name = SanType::DnsName(address.to_string().try_into().unwrap());
                params.subject_alt_names.extend([SanType::IpAddress(address), name]);
            });
        certified.write(self.directory(), "tls");
        fs::write(self.path("ca.pem"), &authority.pem).unwrap();
    }

    /// What a certificate calls the node, once `init` has run.
    pub fn uri(&self) -> String {
        let federation = &self.node.file.federation;
        let id = self.id().unwrap();
        format!("spiffe://{federation}/region/{}/node/{id}", self.region().name)
    }

    /// Returns the node's copy of the federation document.
    pub fn document(&self) -> Value {
        serde_json::from_str(&require(self.node.read("cluster/federation.json"))).unwrap()
    }

    /// The program with this site's files.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = self.node.command(arguments);
        command.stdin(Stdio::null());
        command
    }

    /// Runs the program to its end, and again while the node is busy.
    #[track_caller]
    pub fn exequatur(&self, arguments: &[&str]) -> CommandOutput {
        require(self.node.output(arguments)).into()
    }

    /// Runs a line as an operator types it in this site's directory.
    pub fn shell(&self, line: &str) -> CommandOutput {
        let programs = self.node.program.parent().unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).env("PATH", programs).current_dir(self.directory());
        require(kit::output(&mut shell)).into()
    }

    /// Moves the node's directory and its rollback guard away, as if the machine were replaced.
    pub fn move_state_aside(&mut self) {
        for name in ["cluster", "guard"] {
            let gone = self.path(&format!("{name}.gone"));
            if gone.exists() {
                fs::remove_dir_all(&gone).unwrap();
            }
            match fs::rename(self.path(name), gone) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => panic!("{name}: {error}"),
                _ => {}
            }
        }
        fs::create_dir(self.path("guard")).unwrap();
        self.id = None;
    }
}

/// A copy of a directory with everything in it.
pub fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "--"]).arg(from).arg(to).output().unwrap();
    assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
}

/// Writes a file until nothing more fits on its file system.
pub fn fill(path: &Path) {
    let mut file = File::create(path).unwrap();
    for chunk in [1 << 20, 4_096, 1] {
        let zeros = vec![0; chunk];
        while file.write(&zeros).is_ok_and(|written| written > 0) {}
    }
}
