//! A region's balancer: HAProxy with the file of `exequatur config export haproxy`.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::Command,
};

use exequatur_dev::kit::{KitError, Node, PATIENCE, Process, run, write_private};
use exequatur_platform::net::loopback::free_port;

use crate::{federation::confined_command, installed, network::Place};

/// The host of the issuer in the guides.
pub const BALANCED_HOST: &str = "eu-central.id.example";
/// The name of the exported file.
const FILE: &str = "haproxy.cfg";

/// The listeners of one of the region's nodes.
#[derive(Clone, Copy, Debug)]
pub struct Machine {
    /// `listen.public`.
    pub public: SocketAddr,
    /// `listen.operations`, whose host must be that of `public`.
    pub operations: SocketAddr,
}

/// The address at which the balancer reaches a stand-in, because no DNS has its host.
#[derive(Clone, Copy, Debug)]
pub struct Route {
    /// The name of the stand-in.
    pub region: &'static str,
    /// Its node, its balancer, or a relay to one of them.
    pub address: SocketAddr,
    /// Whether it speaks TLS.
    pub tls: bool,
}

/// The description of a balancer. All addresses are in the namespace of [`Self::listen`].
#[derive(Clone, Debug)]
pub struct BalancerSetup {
    /// The directory for its files and its log, which is created.
    pub directory: PathBuf,
    /// Where clients reach it.
    pub listen: Place,
    /// The region's machines.
    pub machines: Vec<Machine>,
    /// The ways to stand-ins. One that has none is reached at the host of its issuer.
    pub routes: Vec<Route>,
    /// A directory with the certificate of the issuer's host in `tls.pem` and `tls.key`, and the
    /// authority of machines and stand-ins in `ca.pem`. Without one, clients use plain HTTP.
    pub certificates: Option<PathBuf>,
}

/// Where a balancer sends a request for a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Serving {
    /// To a machine of the region that is in service. A new balancer assumes that there is one.
    Home,
    /// To the stand-in with this name.
    StandIn(String),
    /// Neither the region nor a stand-in is in service.
    None,
}

/// A running HAProxy. It ends when this value is dropped, or with the thread that has started it.
pub struct Balancer {
    process: Process,
    directory: PathBuf,
    listen: Place,
    metrics: Place,
}

impl Machine {
    /// Returns the listeners in the file of a node.
    #[must_use]
    pub const fn of(node: &Node) -> Self {
        Self { public: node.file.public, operations: node.file.operations }
    }
}

impl Route {
    /// Returns the direct way to a node of a stand-in.
    #[must_use]
    pub const fn to(node: &Node) -> Self {
        Self { region: node.file.region.name, address: node.file.public, tls: node.file.tls }
    }
}

impl BalancerSetup {
    /// Returns a balancer for plain HTTP that has no machines yet.
    #[must_use]
    pub fn new(directory: impl Into<PathBuf>, listen: impl Into<Place>) -> Self {
        Self {
            directory: directory.into(),
            listen: listen.into(),
            machines: Vec::new(),
            routes: Vec::new(),
            certificates: None,
        }
    }

    /// Exports the file on a machine of the region, starts HAProxy, and waits until it listens.
    ///
    /// # Errors
    /// A file cannot be used, the export fails, or HAProxy does not begin to listen.
    pub fn start(&self, home: &Node) -> Result<Balancer, KitError> {
        self.start_with(home.command(&["config", "export", "haproxy"]))
    }

    /// Does the same with a command of `exequatur config export haproxy`, to which it adds options.
    ///
    /// # Errors
    /// Those of [`Self::start`].
    pub fn start_with(&self, mut export: Command) -> Result<Balancer, KitError> {
        fs::create_dir_all(&self.directory).map_err(KitError::at(&self.directory))?;
        let address = free_port().map_err(KitError::Listen)?;
        let metrics = Place { address, ..self.listen.clone() };
        export.args(["--keep-user", "--listen", &self.listen.address.to_string()]);
        export.args(["--metrics", &address.to_string()]);
        for Machine { public, operations } in &self.machines {
            export.args(["--machine", &format!("{public}:{}", operations.port())]);
        }
        for Route { region, address, tls } in &self.routes {
            let scheme = if *tls { "" } else { "http://" };
            export.args(["--route", &format!("{region}={scheme}{address}")]);
        }
        if let Some(certificates) = &self.certificates {
            export.arg("--certificate").arg(self.write_pair(certificates)?);
            for option in ["--ca-file", "--stand-in-ca-file"] {
                export.arg(option).arg(certificates.join("ca.pem"));
            }
        } else {
            export.arg("--plain-http");
        }
        write_private(&self.directory.join(FILE), &run(&mut export)?)?;
        let process = launch(&self.directory, &metrics)?;
        let Self { directory, listen, .. } = self.clone();
        Ok(Balancer { process, directory, listen, metrics })
    }

    /// Writes the certificate and its key into one file, as HAProxy reads them.
    fn write_pair(&self, certificates: &Path) -> Result<PathBuf, KitError> {
        let read = |name: &str| {
            let path = certificates.join(name);
            fs::read_to_string(&path).map_err(KitError::at(&path))
        };
        let pair = self.directory.join("pair.pem");
        write_private(&pair, &[read("tls.pem")?, read("tls.key")?].concat())?;
        Ok(pair)
    }
}

impl Balancer {
    /// Returns the address for clients.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.listen.address
    }

    /// Returns the address of `/metrics` and `/serving`.
    #[must_use]
    pub const fn metrics_address(&self) -> SocketAddr {
        self.metrics.address
    }

    /// Asks where a request for a token would go now.
    ///
    /// # Errors
    /// HAProxy gives no such answer.
    pub fn serving(&self) -> Result<Serving, KitError> {
        serving(&self.metrics)
    }

    /// Waits until [`Self::serving`] returns this.
    ///
    /// # Errors
    /// HAProxy ends, or does not get there in time.
    pub fn wait_until(&mut self, expected: &Serving) -> Result<(), KitError> {
        self.process.wait_for(&format!("a balancer that chooses {expected:?}"), |process| {
            match serving(&self.metrics) {
                Ok(found) if found == *expected => Ok(()),
                other => Err(format!("{other:?}\n{}", process.log_end())),
            }
        })
    }

    /// Returns the number of clients' requests that this process has sent to a stand-in.
    ///
    /// # Errors
    /// HAProxy does not answer, or has no such stand-in.
    pub fn requests_to(&self, stand_in: &str) -> Result<u64, KitError> {
        self.metric("http_requests_total", &format!("stand_in_{stand_in}"))
    }

    /// Returns the text of `/metrics`.
    ///
    /// # Errors
    /// HAProxy does not answer.
    pub fn metrics(&self) -> Result<String, KitError> {
        get(&self.metrics, "/metrics")
    }

    /// Returns a metric of a backend, such as `active_servers` of `home`.
    ///
    /// # Errors
    /// HAProxy does not answer, or has no such metric.
    pub fn metric(&self, name: &str, backend: &str) -> Result<u64, KitError> {
        let series = format!("haproxy_backend_{name}{{proxy=\"{backend}\"}} ");
        let text = self.metrics()?;
        let value = text.lines().find_map(|line| line.strip_prefix(&series)?.parse::<u64>().ok());
        value.ok_or(KitError::Recipe { expected: series, text })
    }

    /// Kills HAProxy, and starts it with the same file. As after a reload, it has checked nothing.
    ///
    /// # Errors
    /// HAProxy does not begin to listen.
    pub fn restart(&mut self) -> Result<(), KitError> {
        self.process.kill();
        self.process = launch(&self.directory, &self.metrics)?;
        Ok(())
    }

    /// Checks that HAProxy still runs.
    ///
    /// # Errors
    /// It has ended.
    pub fn check_running(&mut self) -> Result<(), KitError> {
        self.process.check_running()
    }

    /// Returns what HAProxy has logged since its last start.
    #[must_use]
    pub fn log(&self) -> String {
        self.process.log()
    }
}

/// Starts HAProxy. It opens all its listeners before it answers at one.
fn launch(directory: &Path, metrics: &Place) -> Result<Process, KitError> {
    let haproxy = installed::command("haproxy");
    let mut command = confined_command(&metrics.namespace, None, haproxy.get_program().as_ref());
    command.args(["-db", "-f"]).arg(directory.join(FILE));
    let mut process = Process::start(&mut command, &directory.join("haproxy.log"))?;
    process.wait_for("HAProxy's listeners", |_| serving(metrics))?;
    Ok(process)
}

fn serving(metrics: &Place) -> Result<Serving, KitError> {
    let text = get(metrics, "/serving")?;
    match text.trim_end().split_once(' ').unwrap_or((text.trim_end(), "")) {
        ("home", "") => Ok(Serving::Home),
        ("stand-in", region) => Ok(Serving::StandIn(region.to_owned())),
        ("none", "") => Ok(Serving::None),
        _ => Err(KitError::Recipe { expected: "home, stand-in or none".to_owned(), text }),
    }
}

/// Returns the body of a page. HTTP/1.0 needs no client: the body ends with the connection.
fn get(place: &Place, path: &str) -> Result<String, KitError> {
    let ask = || -> io::Result<String> {
        let mut stream = place.namespace.within(|| TcpStream::connect(place.address))?;
        stream.set_read_timeout(Some(PATIENCE))?;
        stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        Ok(answer.split_once("\r\n\r\n").unwrap_or_default().1.to_owned())
    };
    ask().map_err(|error| KitError::Failed {
        command: format!("GET http://{}{path}", place.address),
        output: error.to_string(),
    })
}
