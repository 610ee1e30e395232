//! Services and clients that use other people's libraries at their defaults, and none of ours.
//!
//! Each call has a new user and a new token. Calls are due at fixed times, and none is repeated.

use std::{
    collections::BTreeMap,
    fs,
    net::SocketAddr,
    process::Command,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use exequatur_dev::kit::REGION_FILE;
use exequatur_lab::{
    LabError,
    federation::{DrillLab, Parties},
    load::open_loop,
    services::{ClientTable, EMAIL_RULE, RATE, RESOURCE, SCOPE, ServiceTable},
};
use exequatur_platform::{net::loopback::free_port, sync::lock};
use serde::Deserialize;
use serde_json::json;
use tokio::{sync::RwLock, task::block_in_place, time::Instant};

use super::super::{
    HOME, MACHINES,
    calls::{Answer, Calls, Served, StockClient, User},
    front::Front,
    loss::ANSWERS_WITHIN,
    programs::{Launcher, Program},
    users::{Users, admitted, json_of, send},
};

/// The resource of the Spring service. By default, Spring refuses the `typ` of RFC 9068.
const SPRING_RESOURCE: &str = "https://api.eu.example/spring";
/// The id of the client with `private_key_jwt`, and the file with its public key.
const KEY_CLIENT: &str = "stock-key";
const KEY_FILE: &str = "stock-key.jwks";
/// The time after a fetch of the keys in which PyJWT and jose do not fetch them again.
const FETCH_PAUSE: Duration = Duration::from_secs(30);
/// Interval between two calls. The [`ROUTES`] take turns, so each has one call a second.
const EVERY: Duration = Duration::from_millis(100);
/// Who calls which service. None of the four libraries checks proofs of possession by default, so the
/// client with DPoP calls the gateway, which leaves that to the region.
const ROUTES: [(Service, User); 10] = [
    (Service::Spring, User::Of(StockClient::Secret)),
    (Service::GoOidc, User::Of(StockClient::Secret)),
    (Service::PyJwt, User::Of(StockClient::Secret)),
    (Service::Exchanging, User::Of(StockClient::Dpop)),
    (Service::Jose, User::Of(StockClient::Secret)),
    (Service::GoOidc, User::Of(StockClient::PrivateKeyJwt)),
    (Service::Spring, User::Of(StockClient::PrivateKeyJwt)),
    (Service::PyJwt, User::Of(StockClient::PrivateKeyJwt)),
    (Service::Exchanging, User::New),
    (Service::Jose, User::Of(StockClient::PrivateKeyJwt)),
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    Spring,
    GoOidc,
    PyJwt,
    Jose,
    /// The service behind nginx with `exchange=true`. [`User::New`] sends it the global token.
    Exchanging,
}

/// The programs. They end when this value is dropped.
pub(super) struct Programs {
    /// The services that verify tokens themselves.
    pub(super) verifiers: BTreeMap<Service, Program>,
    clients: Program,
}

/// The callers of all services, and their calls so far.
#[derive(Clone)]
pub(super) struct Load(Arc<Parts>);

struct Parts {
    users: Users,
    /// The address of `stock_clients.mjs`.
    clients: SocketAddr,
    targets: BTreeMap<Service, Target>,
    calls: Mutex<BTreeMap<Service, Calls>>,
}

struct Target {
    url: String,
    /// It cannot be read while the service starts.
    port: Arc<RwLock<()>>,
}

/// An answer of `stock_clients.mjs`.
#[derive(Deserialize)]
#[serde(untagged)]
enum ClientOutcome {
    Served { subject: String, token: String },
    Failed { failure: String },
}

impl Service {
    pub(super) const ALL: [Self; 5] =
        [Self::Spring, Self::GoOidc, Self::PyJwt, Self::Jose, Self::Exchanging];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Spring => "spring",
            Self::GoOidc => "go-oidc",
            Self::PyJwt => "pyjwt",
            Self::Jose => "jose",
            Self::Exchanging => "nginx-exchange",
        }
    }

    /// Returns the criterion for the time from a loss until the service answers again, and its limit.
    pub(super) const fn limit(self) -> (&'static str, Duration) {
        let with_pause = ANSWERS_WITHIN.saturating_add(FETCH_PAUSE);
        match self {
            Self::Spring => ("spring_s", ANSWERS_WITHIN),
            Self::GoOidc => ("go_oidc_s", ANSWERS_WITHIN),
            Self::PyJwt => ("pyjwt_s", with_pause),
            Self::Jose => ("jose_s", with_pause),
            Self::Exchanging => ("nginx_exchange_s", ANSWERS_WITHIN),
        }
    }

    const fn resource(self) -> &'static str {
        if matches!(self, Self::Spring) { SPRING_RESOURCE } else { RESOURCE }
    }

    /// Returns the command of a service that verifies tokens. It gets only the issuer and its audience.
    fn command(
        self,
        launcher: &Launcher,
        address: SocketAddr,
        issuer: &str,
    ) -> Result<Option<Command>, LabError> {
        let audience = self.resource();
        let in_order = [&address.to_string(), issuer, audience].map(str::to_owned).to_vec();
        let (mut command, arguments) = match self {
            Self::Spring => {
                let prefix = "--spring.security.oauth2.resourceserver.jwt";
                let settings = vec![
                    format!("{prefix}.issuer-uri={issuer}"),
                    format!("{prefix}.audiences={audience}"),
                ];
                (launcher.spring("spring-offline", address)?, settings)
            }
            Self::GoOidc => {
                let flags = vec![format!("-issuer={issuer}"), format!("-audience={audience}")];
                (launcher.go("go-oidc", address)?, flags)
            }
            Self::PyJwt => (launcher.python("pyjwt_service.py"), in_order),
            Self::Jose => (launcher.javascript("jose_service.mjs"), in_order),
            Self::Exchanging => return Ok(None),
        };
        command.args(arguments);
        Ok(Some(command))
    }
}

/// Returns the claim rule, the services and the client with a secret.
pub(in super::super) fn tables(parties: &Parties) -> String {
    let client = &parties.client;
    let orders = ServiceTable::orders(client.id());
    let spring = ServiceTable { id: SPRING_RESOURCE, ..orders };
    let client = client_table(ClientTable::with_secret(client.id(), client.hash()));
    format!("{EMAIL_RULE}{orders}{spring}typ = \"JWT\"\n{client}")
}

fn client_table(usual: ClientTable<'_>) -> String {
    let table = ClientTable { rate: Some(RATE), resource: None, ..usual };
    format!("{table}resources    = {:?}\n", [RESOURCE, SPRING_RESOURCE])
}

impl Programs {
    /// Starts the programs, and adds the client with a key to the home region.
    pub(super) async fn start(lab: &DrillLab, front: &Front) -> Result<Self, LabError> {
        let launcher = block_in_place(|| Launcher::new(lab, front))?;
        let address = free_port()?;
        let key_file = launcher.directory.join(KEY_FILE);
        let plan = json!({
            "listen": address,
            "issuer": front.issuer,
            "secret_client": lab.parties.client.id(),
            "secret": lab.parties.client.secret(),
            "key_client": KEY_CLIENT,
            "key_file": key_file,
        });
        let plan_file = launcher.directory.join("clients.json");
        fs::write(&plan_file, plan.to_string())?;
        let mut command = launcher.javascript("stock_clients.mjs");
        command.arg(plan_file);
        let mut clients = launcher.program("clients", address, command);
        clients.start().await?;

        let table = client_table(ClientTable::with_keys(KEY_CLIENT, KEY_FILE));
        for node in MACHINES.map(|machine| lab.node(machine)) {
            node.write(KEY_FILE, &fs::read_to_string(&key_file)?)?;
            node.write(REGION_FILE, &format!("{}{table}", node.file))?;
        }
        block_in_place(|| lab.node(HOME).run(&["apply", "--yes"]))?;

        let mut verifiers = BTreeMap::new();
        for service in Service::ALL {
            let address = free_port()?;
            if let Some(command) = service.command(&launcher, address, &front.issuer)? {
                let mut program = launcher.program(service.name(), address, command);
                program.start().await?;
                verifiers.insert(service, program);
            }
        }
        Ok(Self { verifiers, clients })
    }

    pub(super) fn all(&mut self) -> impl Iterator<Item = &mut Program> {
        self.verifiers.values_mut().chain([&mut self.clients])
    }
}

impl Load {
    pub(super) fn new(programs: &Programs, front: &Front, users: Users) -> Self {
        let verifiers = programs.verifiers.iter().map(|(service, Program { endpoint, .. })| {
            let url = format!("http://{}/orders", endpoint.address);
            (*service, Target { url, port: Arc::clone(&endpoint.port) })
        });
        let exchanging = Target { url: front.exchanging_api.clone(), port: Arc::default() };
        Self(Arc::new(Parts {
            users,
            clients: programs.clients.endpoint.address,
            targets: verifiers.chain([(Service::Exchanging, exchanging)]).collect(),
            calls: Mutex::new(Service::ALL.map(|service| (service, Calls::default())).into()),
        }))
    }

    /// Returns the calls of each service.
    pub(super) fn calls(&self) -> MutexGuard<'_, BTreeMap<Service, Calls>> {
        lock(&self.0.calls)
    }

    /// Calls the services until the future is dropped. A service gets no call while it has no port.
    pub(super) async fn run(self) {
        let mut routes = ROUTES.into_iter().cycle();
        let turns = |_, due: Instant| {
            let (service, user) = routes.next()?;
            let target = self.0.targets.get(&service)?;
            let open = Arc::clone(&target.port).try_read_owned().ok()?;
            let url = target.url.clone();
            let due = self.0.users.since_beginning(due);
            let number = self.calls().get_mut(&service)?.begin(due, user);
            let load = self.clone();
            Some(async move {
                let result = load.call(service, user, &url).await;
                drop(open);
                let answer = Answer { at: load.0.users.since_beginning(Instant::now()), result };
                load.calls().entry(service).or_default().end(number, answer);
            })
        };
        open_loop(EVERY, turns).await;
    }

    async fn call(&self, service: Service, user: User, url: &str) -> Result<Served, String> {
        let users = &self.0.users;
        let global = users.global_token(None)?;
        let User::Of(client) = user else { return admitted(users.ask_api(url, &global).await) };
        let order = json!({
            "client": client,
            "subject_token": global,
            "resource": service.resource(),
            "scope": SCOPE,
            "url": url,
        });
        let request = users.http().post(format!("http://{}", self.0.clients));
        match json_of("the client", send(request.body(order.to_string())).await)? {
            ClientOutcome::Served { subject, token } => Served::new(subject, &token),
            ClientOutcome::Failed { failure } => Err(format!("{client:?}: {failure}")),
        }
    }
}
