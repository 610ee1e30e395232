//! The example programs, and their ways to the regions.

use std::{
    fs, io,
    net::{SocketAddr, TcpStream as StdStream},
    path::{Path, PathBuf},
    process::Command,
    sync::Arc,
};

use exequatur_dev::kit::{self, Authority, Process};
use exequatur_lab::{
    LabError,
    federation::{DrillLab, confined_command},
    network::Namespace,
    recipe::{FailoverProxy, Issuer},
    services::RESOURCE,
};
use exequatur_platform::net::loopback::free_port;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, copy_bidirectional},
    net::{TcpListener, TcpStream},
    sync::RwLock,
    task::JoinSet,
};

use super::{
    super::{
        HOME,
        front::{self, Front},
        until,
    },
    verdict::Service,
};

/// The folder into which `.ci/examples.sh` builds the programs.
const BUILT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../target/examples");
/// The JVMs run for minutes and share the machine, so they get the cheapest collector and compiler.
const JVM_OPTIONS: [&str; 3] = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1", "-Xmx256m"];
/// The password of Java's trust store, which has only a public certificate.
const STORE_PASSWORD: &str = "public";

/// A service, as its users reach it.
pub(super) struct Endpoint {
    pub(super) service: Service,
    pub(super) address: SocketAddr,
    /// Each call reads it, and a start writes it. So users wait for the port, and for nothing else.
    pub(super) port: RwLock<()>,
}

/// The services and the failover proxy. They end when this value is dropped.
pub(super) struct Programs {
    pub(super) proxy_address: SocketAddr,
    proxy: Process,
    services: Vec<Program>,
}

struct Program {
    endpoint: Arc<Endpoint>,
    command: Command,
    log: PathBuf,
    process: Option<Process>,
}

/// What the commands of the services name.
struct Surroundings<'a> {
    lab: &'a DrillLab,
    front: &'a Front,
    directory: PathBuf,
    authority: PathBuf,
    trust_store: PathBuf,
    /// The URL of the failover proxy.
    proxy: String,
    /// The address of [`serve_tunnels`].
    tunnels: SocketAddr,
}

impl Programs {
    /// Starts the failover proxy, and the libraries' way to the regions as one of `tasks`. No
    /// service runs yet.
    pub(super) fn prepare(
        lab: &DrillLab,
        front: &Front,
        authority: &Authority,
        tasks: &mut JoinSet<()>,
    ) -> Result<Self, LabError> {
        let directory = lab.directory().join("services");
        fs::create_dir(&directory)?;
        let authority_file = directory.join("ca.pem");
        fs::write(&authority_file, &authority.pem)?;
        let trust_store = directory.join("ca.p12");
        let mut keytool = Command::new("keytool");
        keytool.args(["-importcert", "-noprompt", "-storepass", STORE_PASSWORD]);
        kit::run(keytool.arg("-file").arg(&authority_file).arg("-keystore").arg(&trust_store))?;

        let routes = vec![front.home.clone(), front.stand_in.clone()];
        let proxy_address = free_port()?;
        let settings = FailoverProxy {
            listen: proxy_address,
            directory: directory.clone(),
            authority: Some(authority_file.clone()),
            routes: routes.clone(),
        };
        let nginx = settings.command(lab.node(HOME))?;
        let proxy = front::start(&nginx, &directory.join("nginx.log"), proxy_address)?;

        let tunnels = free_port()?;
        let listener = TcpListener::from_std(Namespace::default().listen(tunnels)?)?;
        tasks.spawn(serve_tunnels(listener, routes));

        let surroundings = Surroundings {
            lab,
            front,
            directory,
            authority: authority_file,
            trust_store,
            proxy: format!("http://{proxy_address}"),
            tunnels,
        };
        let services = Service::ALL.into_iter().map(|service| surroundings.program(service));
        Ok(Self { proxy_address, proxy, services: services.collect::<Result<_, _>>()? })
    }

    pub(super) fn endpoint(&self, service: Service) -> Result<Arc<Endpoint>, LabError> {
        let program = self.services.iter().find(|program| program.endpoint.service == service);
        Ok(Arc::clone(&program.ok_or("the service has no program")?.endpoint))
    }

    /// Kills a service if it runs, once its calls have ended. Then starts it, and waits for its port.
    pub(super) async fn start(&mut self, service: Service) -> Result<(), LabError> {
        // A restart must not hide that a service has ended by itself.
        self.check_running()?;
        let program = self.services.iter_mut().find(|program| program.endpoint.service == service);
        let Program { endpoint, command, log, process } =
            program.ok_or("the service has no program")?;
        let _closed = endpoint.port.write().await;
        *process = None;
        let started = process.insert(Process::start(command, log)?);
        // On a busy machine, a JVM needs more time than the kit's own wait allows.
        let attempt = || match started.check_running() {
            Ok(()) => match StdStream::connect(endpoint.address) {
                Ok(_) => Ok(None),
                Err(error) => Err(error.to_string()),
            },
            Err(ended) => Ok(Some(ended)),
        };
        let what = format!("the port of {}", service.name());
        let ended = until(&what, attempt).await?;
        ended.map_or(Ok(()), |error| Err(error.into()))
    }

    /// Checks that nothing has ended that was started.
    pub(super) fn check_running(&mut self) -> Result<(), LabError> {
        self.proxy.check_running()?;
        let mut started = self.services.iter_mut().filter_map(|program| program.process.as_mut());
        Ok(started.try_for_each(Process::check_running)?)
    }

    /// Returns the names of the logs in the evidence, and their files.
    pub(super) fn logs(&self) -> Vec<(String, &Path)> {
        let mut logs = vec![("failover-proxy.log".to_owned(), self.proxy.log_path())];
        for Program { endpoint, log, .. } in &self.services {
            logs.push((format!("{}.log", endpoint.service.name()), log.as_path()));
        }
        logs
    }
}

impl Surroundings<'_> {
    fn program(&self, service: Service) -> Result<Program, LabError> {
        let address = free_port()?;
        let client = &self.lab.parties.client;
        let mut command = match service {
            Service::SpringIntrospection => {
                let options = ["--level", "introspection", "--proxy", self.proxy.as_str()];
                self.spring(service, &options, address)?
            }
            Service::SpringLibrary => self.spring(service, &["--level", "library"], address)?,
            Service::GoIntrospection => {
                let endpoint = format!("{}/introspect", self.proxy);
                self.go(service, &["-endpoint", &endpoint, "-client-id", client.id()], address)?
            }
            Service::GoLibrary => {
                let home = format!("https://{}", self.front.home.host);
                let stand_in =
                    format!("https://{}/for/{}", self.front.stand_in.host, self.lab.name(HOME));
                self.go(service, &["-issuer", &home, "-stand-in", &stand_in], address)?
            }
        };
        command.env("EXEQUATUR_CLIENT_SECRET", client.secret());
        let log = self.directory.join(format!("{}.log", service.name()));
        let endpoint = Arc::new(Endpoint { service, address, port: RwLock::new(()) });
        Ok(Program { endpoint, command, log, process: None })
    }

    /// Returns the command of a Spring service, with the settings that the home region exports.
    fn spring(
        &self,
        service: Service,
        options: &[&str],
        address: SocketAddr,
    ) -> Result<Command, LabError> {
        let export = [&["config", "export", "spring", RESOURCE][..], options].concat();
        let settings = self.directory.join(format!("{}.properties", service.name()));
        fs::write(&settings, self.lab.node(HOME).run(&export)?)?;
        let mut command = confined_command(&Namespace::default(), None, Path::new("java"));
        command.args(JVM_OPTIONS).args([
            format!("-Dhttps.proxyHost={}", self.tunnels.ip()),
            format!("-Dhttps.proxyPort={}", self.tunnels.port()),
            format!("-Djavax.net.ssl.trustStore={}", self.trust_store.display()),
            format!("-Djavax.net.ssl.trustStorePassword={STORE_PASSWORD}"),
            // A JVM that is killed leaves its temporary files.
            format!("-Djava.io.tmpdir={}", self.directory.display()),
        ]);
        command.arg("-jar").arg(built(&format!("{}.jar", service.name()))?).args([
            format!("--spring.config.location=file:{}", settings.display()),
            format!("--server.address={}", address.ip()),
            format!("--server.port={}", address.port()),
        ]);
        Ok(command)
    }

    fn go(
        &self,
        service: Service,
        flags: &[&str],
        address: SocketAddr,
    ) -> Result<Command, LabError> {
        let mut command = confined_command(&Namespace::default(), None, &built(service.name())?);
        command.args(["-listen", &address.to_string(), "-audience", RESOURCE]).args(flags);
        command.env("HTTPS_PROXY", format!("http://{}", self.tunnels));
        command.env_remove("NO_PROXY").env_remove("no_proxy");
        command.env("SSL_CERT_FILE", &self.authority);
        Ok(command)
    }
}

/// Returns the path of a file that `.ci/examples.sh` has built.
fn built(name: &str) -> Result<PathBuf, LabError> {
    let path = Path::new(BUILT).join(name);
    if path.is_file() {
        Ok(path)
    } else {
        Err(format!("`{}` is missing: run `.ci/examples.sh`", path.display()).into())
    }
}

/// Serves `CONNECT` (RFC 9110 section 9.3.6) for the regions' hosts, which no DNS has. So the
/// libraries use the real issuers and check their certificates, and need no code for the drill.
async fn serve_tunnels(listener: TcpListener, routes: Vec<Issuer>) {
    let mut tunnels = JoinSet::new();
    loop {
        // A failure concerns one connection, and the service that has opened it reports it.
        if let Ok((client, _)) = listener.accept().await {
            tunnels.spawn(tunnel(client, routes.clone()));
        }
        while tunnels.try_join_next().is_some() {}
    }
}

async fn tunnel(client: TcpStream, routes: Vec<Issuer>) -> io::Result<()> {
    client.set_nodelay(true)?;
    let mut client = BufReader::new(client);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if client.read_line(&mut head).await? == 0 {
            return Ok(());
        }
    }
    let is_named = |route: &&Issuer| head.starts_with(&format!("CONNECT {}:443 ", route.host));
    let address = routes.iter().find(is_named).ok_or(io::ErrorKind::NotFound)?.address;
    let mut server = TcpStream::connect(address).await?;
    server.set_nodelay(true)?;
    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}
