//! Tests of logins to PostgreSQL: passwords that change while the node runs, and refused logins.

use std::{
    io,
    path::PathBuf,
    sync::{Arc, Mutex},
};

use exequatur_platform::private_file::Replacement;
use exequatur_store::{
    AdvisoryLockError, AppendOutcome, Location, LoginFiles, OpenError, OpenMode, SharingMode,
    Store, StoreError, lock_database, open,
};
use sqlx::postgres::PgConnectOptions;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

use super::{
    new_database,
    suite::fixture::{Fixture, append, binding, item},
};

/// Ends all connections of the node.
const CUT: &str = "SELECT pg_terminate_backend(pid)::text FROM pg_stat_activity \
                   WHERE datname = current_database() AND application_name = 'exequatur'";

/// The request for TLS, which has the place of a protocol version.
const TLS_REQUEST: [u8; 4] = 80_877_103_u32.to_be_bytes();
/// The message `AuthenticationCleartextPassword`.
const ASK_PASSWORD: [u8; 9] = [b'R', 0, 0, 0, 8, 0, 0, 0, 3];

/// Stands in front of the server of the tests, which accepts every login, and asks for a password.
struct Gate {
    location: Location,
    door: Arc<Mutex<FakeLoginServer>>,
    directory: TempDir,
    _connections: JoinSet<()>,
}

struct FakeLoginServer {
    /// The only accepted password.
    password: &'static str,
    /// SQLSTATE and message for other passwords.
    refusal: (&'static str, &'static str),
    /// The password of the last login.
    presented: String,
    /// The first message of the last login.
    startup: Vec<u8>,
}

impl Gate {
    /// Starts a gate that accepts `password`, which is also in the password file.
    async fn start(fixture: &Fixture, password: &'static str) -> Self {
        let Location::Postgres { url, .. } = &fixture.location else { panic!("no server") };
        let options: PgConnectOptions = url.parse().unwrap();
        let server = (options.get_host().to_owned(), options.get_port());
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let near = listener.local_addr().unwrap().to_string();
        let url = url.replace(&format!("{}:{}", server.0, server.1), &near);
        let door = Arc::new(Mutex::new(FakeLoginServer {
            password,
            refusal: ("28P01", "password authentication failed for user \"exequatur\""),
            presented: String::new(),
            startup: Vec::new(),
        }));
        let mut connections = JoinSet::new();
        connections.spawn(serve(listener, server, Arc::clone(&door)));
        let directory = tempfile::tempdir().unwrap();
        let files = LoginFiles { user: None, password: Some(directory.path().join("password")) };
        let location = Location::Postgres { url, files };
        let gate = Self { location, door, directory, _connections: connections };
        gate.write(password);
        gate
    }

    fn file(&self) -> PathBuf {
        self.directory.path().join("password")
    }

    fn write(&self, password: &str) {
        let text = format!("{password}\n");
        Replacement::begin(&self.file()).unwrap().commit(text.as_bytes()).unwrap();
    }

    fn accept(&self, password: &'static str) {
        self.door.lock().unwrap().password = password;
    }

    fn presented(&self) -> String {
        self.door.lock().unwrap().presented.clone()
    }
}

async fn serve(listener: TcpListener, server: (String, u16), door: Arc<Mutex<FakeLoginServer>>) {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.unwrap();
        let server = server.clone();
        let door = Arc::clone(&door);
        // A connection that breaks is a part of the tests.
        connections.spawn(async move { drop(admit(client, server, &door).await) });
    }
}

async fn admit(
    mut client: TcpStream,
    server: (String, u16),
    door: &Mutex<FakeLoginServer>,
) -> io::Result<()> {
    let mut startup = message(&mut client).await?;
    if startup[4..] == TLS_REQUEST {
        client.write_all(b"N").await?;
        startup = message(&mut client).await?;
    }
    client.write_all(&ASK_PASSWORD).await?;
    assert_eq!(client.read_u8().await?, b'p');
    let answer = message(&mut client).await?;
    let refused = {
        let mut door = door.lock().unwrap();
        door.presented = String::from_utf8_lossy(&answer[4..answer.len() - 1]).into_owned();
        door.startup.clone_from(&startup);
        (door.presented != door.password).then_some(door.refusal)
    };
    if let Some((code, text)) = refused {
        let fields = format!("SFATAL\0C{code}\0M{text}\0\0");
        let length = u32::try_from(fields.len() + 4).unwrap().to_be_bytes();
        return client.write_all(&[b"E".as_slice(), &length, fields.as_bytes()].concat()).await;
    }
    let mut server = TcpStream::connect(server).await?;
    server.write_all(&startup).await?;
    copy_bidirectional(&mut client, &mut server).await.map(drop)
}

/// Reads a message with its length, which comes first.
async fn message(client: &mut TcpStream) -> io::Result<Vec<u8>> {
    let length = client.read_u32().await?;
    let mut message = length.to_be_bytes().to_vec();
    message.resize(usize::try_from(length).unwrap(), 0);
    client.read_exact(&mut message[4..]).await?;
    Ok(message)
}

/// Waits until the server refuses a login of the store.
async fn until_refused(store: &dyn Store) {
    loop {
        let refused = store.audit_tail().await.err();
        if let Some(error @ StoreError::Unavailable { code }) = &refused
            && code.starts_with("28P01")
        {
            assert!(error.to_string().starts_with("the region's database refuses the login"));
            return;
        }
        tokio::task::yield_now().await;
    }
}

#[tokio::test]
async fn a_new_password_needs_no_restart_and_open_connections_continue() {
    let test = async |fixture: &Fixture| {
        fixture.create().await.unwrap();
        let gate = Gate::start(fixture, "first").await;
        let store = open(&gate.location, &binding("eu-central", 1), OpenMode::Write).await.unwrap();
        assert_eq!(append(&*store, vec![item(0)]).await, [AppendOutcome::Saved { seq: 0 }]);
        // The server has a new password before the file has it.
        gate.accept("second");
        // A connection returns to the pool shortly after its use.
        while store.audit_tail().await.is_err() {
            tokio::task::yield_now().await;
        }
        fixture.texts(CUT).await;
        until_refused(&*store).await;
        gate.write("second");
        assert_eq!(append(&*store, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
        assert_eq!(gate.presented(), "second");
        // A file that cannot be read does not end the use of the last password.
        std::fs::remove_file(gate.file()).unwrap();
        fixture.texts(CUT).await;
        while store.audit_tail().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn the_lock_is_taken_again_with_the_new_password() {
    let test = async |fixture: &Fixture| {
        let store = fixture.created().await;
        let gate = Gate::start(fixture, "first").await;
        let mut advisory_lock =
            lock_database(&gate.location, SharingMode::Alone).await.unwrap().unwrap();
        gate.accept("second");
        gate.write("second");
        fixture.texts(CUT).await;
        loop {
            match advisory_lock.confirm(store.log(), store.writer_epoch()).await {
                Ok(_) if gate.presented() == "second" => break,
                // The connection is not cut yet, or the server has not yet noticed that it is.
                Ok(_) | Err(AdvisoryLockError::Store(_)) => tokio::task::yield_now().await,
                Err(error @ AdvisoryLockError::Taken { .. }) => panic!("{error}"),
            }
        }
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_refused_login_says_what_to_check() {
    let test = async |fixture: &Fixture| {
        let gate = Gate::start(fixture, "right").await;
        gate.write("hunter2");
        let own = binding("eu-central", 1);
        for (refusal, words) in [
            (("28P01", "?"), "PostgreSQL refuses the password of `"),
            (("28P01", "?"), "check `store.password_file`"),
            (("28000", "PAM authentication failed"), "(28000: PAM authentication failed)"),
            (("3D000", "?"), "createdb"),
            (("08P01", "no such parameter"), "(`08P01: no such parameter`)"),
            (("53300", "too many clients"), "(`53300: too many clients`)"),
        ] {
            gate.door.lock().unwrap().refusal = refusal;
            let error = open(&gate.location, &own, OpenMode::Write).await.err().unwrap();
            let said = format!("{error} {error:?}");
            assert!(said.contains(words) && !said.contains("hunter2"), "{said}");
        }
        std::fs::remove_file(gate.file()).unwrap();
        let error = open(&gate.location, &own, OpenMode::Write).await.err().unwrap();
        assert!(matches!(error, OpenError::PasswordFile(_)), "{error:?}");
    };
    new_database().await.run(test).await;
}

#[tokio::test]
async fn a_login_sends_only_parameters_that_pgbouncer_accepts() {
    let test = async |fixture: &Fixture| {
        fixture.create().await.unwrap();
        let gate = Gate::start(fixture, "right").await;
        let store = open(&gate.location, &binding("eu-central", 1), OpenMode::Write).await.unwrap();
        append(&*store, vec![item(0)]).await;
        let startup = gate.door.lock().unwrap().startup.clone();
        let words: Vec<&[u8]> = startup[8..].split(|byte| *byte == 0).collect();
        let names = words.chunks(2).map(|pair| String::from_utf8_lossy(pair[0]).into_owned());
        let mut names: Vec<String> = names.filter(|name| !name.is_empty()).collect();
        names.sort();
        let known =
            ["DateStyle", "TimeZone", "application_name", "client_encoding", "database", "user"];
        assert_eq!(names, known);
    };
    new_database().await.run(test).await;
}
