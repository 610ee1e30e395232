//! Tests of a failing server: unreachable, silent, or without durable commits.

use std::{str::FromStr, time::Duration};

use exequatur_store::{AppendOutcome, Location, LoginFiles, OpenError, OpenMode, StoreError, open};
use sqlx::{Connection, PgConnection, postgres::PgConnectOptions};
use tokio::{
    io::copy_bidirectional,
    net::{TcpListener, TcpStream},
    sync::watch,
    task::JoinSet,
    time::timeout,
};

use super::{
    new_database,
    suite::fixture::{Fixture, append, binding, item},
};

pub(super) async fn connect(fixture: &Fixture) -> PgConnection {
    let Location::Postgres { url, .. } = &fixture.location else { panic!("a server is needed") };
    PgConnection::connect_with(&PgConnectOptions::from_str(url).unwrap()).await.unwrap()
}

/// Selects a connection of the node that waits for a lock.
pub(super) const WAITING: &str = "SELECT pid::text FROM pg_stat_activity WHERE datname = current_database() \
                       AND application_name = 'exequatur' AND wait_event_type = 'Lock'";

#[tokio::test]
async fn a_connection_that_is_cut_during_an_append_is_unavailable_and_then_recovers() {
    new_database()
        .await
        .run(async |fixture| {
            let store = fixture.created().await;
            append(&*store, vec![item(0)]).await;
            let base = store.audit_tail().await.unwrap();
            let mut holder = connect(fixture).await;
            let mut held = holder.begin().await.unwrap();
            sqlx::query("SELECT 1 FROM audit_log FOR UPDATE").execute(&mut *held).await.unwrap();

            let mut killer = connect(fixture).await;
            let kill = async {
                let pid: String = loop {
                    let waiting = sqlx::query_scalar(WAITING).fetch_optional(&mut killer).await;
                    if let Some(pid) = waiting.unwrap() {
                        break pid;
                    }
                };
                sqlx::query("SELECT pg_terminate_backend($1::int)")
                    .bind(pid)
                    .execute(&mut killer)
                    .await
                    .unwrap();
            };
            let (appended, ()) = tokio::join!(store.append(&base, vec![item(1)]), kill);
            let error = appended.unwrap_err();
            assert!(matches!(error, StoreError::Unavailable { .. }), "{error:?}");

            held.rollback().await.unwrap();
            assert_eq!(store.audit_tail().await.unwrap(), base);
            assert_eq!(append(&*store, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
        })
        .await;
}

/// Forwards connections to a server. Once `silent` is true, connections stay open but transfer no
/// more data.
async fn pass(listener: TcpListener, server: (String, u16), silent: watch::Receiver<bool>) {
    let mut connections = JoinSet::new();
    loop {
        let (mut near, _) = listener.accept().await.unwrap();
        let mut far = TcpStream::connect(&server).await.unwrap();
        let mut silent = silent.clone();
        connections.spawn(async move {
            tokio::select! {
                _ = copy_bidirectional(&mut near, &mut far) => return,
                _ = silent.wait_for(|silent| *silent) => {}
            }
            std::future::pending::<()>().await;
        });
    }
}

#[tokio::test]
async fn idle_connections_that_were_cut_are_replaced_unnoticed() {
    const CUT: &str = "SELECT pg_terminate_backend(pid)::text FROM pg_stat_activity \
                       WHERE datname = current_database() AND application_name = 'exequatur'";
    new_database()
        .await
        .run(async |fixture| {
            let store = fixture.created().await;
            append(&*store, vec![item(0)]).await;
            assert!(!fixture.texts(CUT).await.is_empty());
            assert_eq!(append(&*store, vec![item(1)]).await, [AppendOutcome::Saved { seq: 1 }]);
        })
        .await;
}

#[tokio::test]
async fn server_without_durable_commits_is_refused() {
    new_database()
        .await
        .run(async |fixture| {
            fixture.create().await.unwrap();
            fixture
                .execute(
                    "DO $$ BEGIN EXECUTE 'ALTER DATABASE ' || current_database() || \
                     ' SET synchronous_commit = off'; END $$",
                )
                .await;
            let error = fixture.open().await.err().unwrap();
            assert!(matches!(error, OpenError::NotSynchronous { .. }), "{error:?}");
        })
        .await;
}

#[tokio::test]
async fn missing_database_error_names_the_remedy() {
    new_database()
        .await
        .run(async |fixture| {
            let Location::Postgres { url, .. } = &fixture.location else { panic!("no server") };
            let url = url.replace("exequatur_test_", "exequatur_absent_");
            let location = Location::Postgres { url, files: LoginFiles::default() };
            let error = open(&location, &binding("eu-central", 1), OpenMode::Write).await;
            let error = error.err().unwrap();
            assert!(matches!(error, OpenError::NoDatabase { .. }), "{error:?}");
            assert!(error.to_string().contains("createdb"));
        })
        .await;
}

mod long {
    use super::*;

    #[tokio::test]
    async fn silent_server_does_not_delay_shutdown() {
        new_database()
            .await
            .run(async |fixture| {
                fixture.create().await.unwrap();
                let Location::Postgres { url, .. } = &fixture.location else { panic!("no server") };
                let options = PgConnectOptions::from_str(url).unwrap();
                let server = (options.get_host().to_owned(), options.get_port());
                let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
                let near = listener.local_addr().unwrap().to_string();
                let url = url.replace(&format!("{}:{}", server.0, server.1), &near);
                let (silence, silent) = watch::channel(false);
                let mut paths = JoinSet::new();
                paths.spawn(pass(listener, server, silent));

                let location = Location::Postgres { url, files: LoginFiles::default() };
                let store =
                    open(&location, &binding("eu-central", 1), OpenMode::Write).await.unwrap();
                let base = store.audit_tail().await.unwrap();
                let mut holder = connect(fixture).await;
                let mut watcher = connect(fixture).await;
                let mut held = holder.begin().await.unwrap();
                sqlx::query("SELECT 1 FROM audit_log FOR UPDATE")
                    .execute(&mut *held)
                    .await
                    .unwrap();
                let waits = async {
                    let mut waiting: Option<String> = None;
                    while waiting.is_none() {
                        waiting =
                            sqlx::query_scalar(WAITING).fetch_optional(&mut watcher).await.unwrap();
                    }
                };
                tokio::select! {
                    saved = store.append(&base, vec![item(0)]) => panic!("{saved:?}"),
                    () = waits => {}
                }
                silence.send_replace(true);
                // The connection returns to the pool, which checks it with a request to the server.
                tokio::task::yield_now().await;
                timeout(Duration::from_secs(60), store.close()).await.unwrap();
            })
            .await;
    }
}
