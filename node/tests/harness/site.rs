//! The directory of one node: its files, and the command line in it.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::{Command, Output, Stdio},
    time::Duration,
};

use serde_json::Value;

use super::{
    certificate::{Authority, write_whole},
    files::{self, FEDERATION, REGIONS, RegionNames},
    wait::wait_for,
};

/// Where one node lives. Its files stay when its process goes.
pub(crate) struct Site {
    directory: PathBuf,
    region: &'static RegionNames,
    address: String,
    id: Option<String>,
    identity: Option<String>,
    voter: bool,
}

/// What a command said.
#[derive(Debug)]
pub(crate) struct Said {
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl Said {
    fn of(output: Output) -> Self {
        let text = |bytes| String::from_utf8(bytes).unwrap();
        Self { code: output.status.code(), out: text(output.stdout), err: text(output.stderr) }
    }

    /// Its standard output, if it succeeded.
    #[track_caller]
    pub(crate) fn done(self) -> String {
        assert_eq!(self.code, Some(0), "{}{}", self.out, self.err);
        self.out
    }

    /// Asserts that it ended a block. Asked again, since the federation was busy, the block may be gone.
    #[track_caller]
    pub(crate) fn lifted(self) {
        let lifted = self.code == Some(0) || self.err.contains("nothing is blocked by this name");
        assert!(lifted, "{}{}", self.out, self.err);
    }

    /// Its standard error, if it ended with this code.
    #[track_caller]
    pub(crate) fn refused(self, code: i32) -> String {
        assert_eq!(self.code, Some(code), "{}{}", self.out, self.err);
        self.err
    }
}

/// What a node says that is busy. An operator may ask five times a second, and a test asks oftener.
/// After a pause of the machine, the nodes may have to elect a leader first.
const ASK_AGAIN: [&str; 3] = [
    "too many requests",
    "the other regions do not have it yet",
    "too few voters can be reached: start the missing nodes",
];
/// When a test asks again.
const SOON: Duration = Duration::from_millis(500);

impl Site {
    /// Writes the region file of a node that other nodes reach at `address`.
    pub(crate) fn new(
        directory: PathBuf,
        region: &'static RegionNames,
        address: String,
        voter: bool,
        issuer: &str,
    ) -> Self {
        fs::create_dir_all(directory.join("tls")).unwrap();
        fs::create_dir_all(directory.join("anchor")).unwrap();
        let file = files::region_file(region, &address, issuer);
        fs::write(directory.join("region.toml"), file).unwrap();
        Self { directory, region, address, id: None, identity: None, voter }
    }

    pub(crate) const fn region(&self) -> &'static RegionNames {
        self.region
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Where clients reach it; only nodes without networks of their own.
    pub(crate) fn public(&self) -> String {
        files::public_address(&self.address)
    }

    pub(crate) const fn is_voter(&self) -> bool {
        self.voter
    }

    /// The node's id, once `init` has run.
    pub(crate) fn id(&self) -> Option<&str> {
        self.id.as_deref()
    }

    /// The region's identity key, once `init` has run.
    pub(crate) fn identity(&self) -> Option<&str> {
        self.identity.as_deref()
    }

    /// Says in `federation.toml`, when it is next written, whether the node votes.
    pub(crate) const fn set_voter(&mut self, voter: bool) {
        self.voter = voter;
    }

    /// The ticket that `init` wrote.
    pub(crate) fn ticket(&self) -> String {
        self.path("cluster/node.ticket").display().to_string()
    }

    pub(crate) fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }

    pub(crate) fn directory(&self) -> &Path {
        &self.directory
    }

    /// Where the region file says that the database is.
    pub(crate) fn store(&self) -> Option<String> {
        let file = fs::read_to_string(self.path("region.toml")).unwrap();
        let (_, store) = file.split_once("[store]\nurl = \"")?;
        Some(store.split_once('"')?.0.to_owned())
    }

    /// Puts the database elsewhere, from the next start on.
    pub(crate) fn set_store(&self, url: &str) {
        let (file, before) = (self.path("region.toml"), self.store().unwrap());
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.replacen(&before, url, 1)).unwrap();
    }

    /// Runs `exequatur init`, which draws a new id if the node has no directory.
    pub(crate) fn init(&mut self) {
        self.make();
    }

    /// The same in a region that another one has invited. Returns the file with its request, and
    /// its fingerprint.
    pub(crate) fn init_invited(&mut self) -> [String; 2] {
        let made = self.make();
        ["path", "fingerprint"].map(|member| text(&made["request"], member))
    }

    fn make(&mut self) -> Value {
        let said = self.exequatur(&["--output", "json", "init"]).done();
        let made: Value = serde_json::from_str(&said).unwrap();
        self.id = Some(text(&made["node"], "id"));
        self.identity = Some(text(&made["node"], "identity"));
        made
    }

    /// Writes `federation.toml` from the invite of another region. The region file stays.
    pub(crate) fn accept_invite(&self, invite: &str) -> Said {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        command.args(["init", "region", "--invite", invite]).current_dir(&self.directory);
        Said::of(command.output().unwrap())
    }

    /// Gives the node a certificate for its id.
    pub(crate) fn certify(&self, authority: &Authority) {
        authority.sign(&self.uri()).write(&self.directory, "peer");
    }

    /// What a certificate calls the node, once `init` has run.
    pub(crate) fn uri(&self) -> String {
        let id = self.id().unwrap();
        format!("spiffe://{FEDERATION}/region/{}/node/{id}", self.region.name)
    }

    /// Writes this site's copy of `federation.toml`.
    pub(crate) fn write_federation(&self, text: &str) {
        write_whole(&self.path("federation.toml"), text);
    }

    /// Writes this site's copies of the authorities.
    pub(crate) fn write_authorities(&self, authorities: &[Authority]) {
        for (region, authority) in REGIONS.iter().zip(authorities) {
            let file = self.path("tls").join(format!("{}-ca.pem", region.name));
            write_whole(&file, &authority.pem);
        }
    }

    /// The program with this site's files. The files come behind the verbs.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_exequatur"));
        // What stands behind `--` may begin with a hyphen, and comes last.
        let end = arguments.iter().position(|word| *word == "--").unwrap_or(arguments.len());
        let (words, values) = arguments.split_at(end);
        command.args(words).args(self.files()).args(values).current_dir(&self.directory);
        command.stdin(Stdio::null());
        command
    }

    /// The arguments that name this site's files.
    pub(crate) fn files(&self) -> [String; 4] {
        let file = |name| self.path(name).display().to_string();
        [
            "--config".to_owned(),
            file("region.toml"),
            "--federation".to_owned(),
            file("federation.toml"),
        ]
    }

    /// Runs the program to its end.
    ///
    /// Repeats the command as long as its error asks for a retry.
    pub(crate) fn exequatur(&self, arguments: &[&str]) -> Said {
        wait_for("an answer of the program", || {
            let said = Said::of(self.command(arguments).output().unwrap());
            if !ASK_AGAIN.iter().any(|why| said.err.contains(why)) {
                return Some(said);
            }
            std::thread::park_timeout(SOON);
            None
        })
    }

    /// Runs a line as an operator types it in this site's directory.
    pub(crate) fn shell(&self, line: &str) -> Said {
        let programs = Path::new(env!("CARGO_BIN_EXE_exequatur")).parent().unwrap();
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", line]).env("PATH", programs).current_dir(&self.directory);
        Said::of(shell.stdin(Stdio::null()).output().unwrap())
    }

    /// Moves the node's directory and its anchor away, as the way out of a refusal says.
    pub(crate) fn move_away(&mut self) {
        for name in ["cluster", "anchor"] {
            let gone = self.path(&format!("{name}.gone"));
            if gone.exists() {
                fs::remove_dir_all(&gone).unwrap();
            }
            match fs::rename(self.path(name), gone) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => panic!("{name}: {error}"),
                _ => {}
            }
        }
        fs::create_dir(self.path("anchor")).unwrap();
        self.id = None;
    }
}

/// A copy of a directory with everything in it.
pub(crate) fn copy_directory(from: &Path, to: &Path) {
    let copied = Command::new("cp").args(["-a", "--"]).arg(from).arg(to).output().unwrap();
    assert!(copied.status.success(), "{}", String::from_utf8_lossy(&copied.stderr));
}

/// Writes a file until nothing more fits on its file system.
pub(crate) fn fill(path: &Path) {
    let mut file = File::create(path).unwrap();
    for chunk in [1 << 20, 4_096, 1] {
        let zeros = vec![0; chunk];
        while file.write(&zeros).is_ok_and(|written| written > 0) {}
    }
}

fn text(object: &Value, member: &str) -> String {
    let found = object.get(member).and_then(Value::as_str);
    found.unwrap_or_else(|| panic!("no `{member}` in {object}")).to_owned()
}
