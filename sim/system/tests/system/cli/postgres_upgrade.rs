//! Follows `node/docs/operate/upgrade-postgresql.md`, from Debian's PostgreSQL to that of conda-forge.

/// What `make interop` runs.
mod interop {
    use std::{fs, process::Command};

    use exequatur_lab::{
        harness::{
            cli::running::{OLD, Running, with_provider},
            markdown::blocks,
            programs,
        },
        postgres::program,
    };
    use exequatur_platform::net::loopback::free_port;
    use exequatur_testkit::{keys::Key, region::SECRET, request::OAuthRequest, wait::wait_until};
    use rustix::process::Signal;
    use tempfile::TempDir;

    const PAGE: &str = include_str!("../../../../../node/docs/operate/upgrade-postgresql.md");

    /// The machine of the database.
    struct Database {
        folder: TempDir,
        port: u16,
    }

    impl Database {
        fn start() -> Self {
            let folder = tempfile::tempdir().unwrap();
            let database = Self { folder, port: free_port().unwrap().port() };
            database.shell(
                r#""$old_bin/initdb" --pgdata "$old_data" --encoding UTF8 --no-sync
                echo "unix_socket_directories = '$PWD'" >>"$old_data/postgresql.auto.conf"
                "$old_bin/pg_ctl" start --pgdata "$old_data" --log old.log
                "$old_bin/psql" -c 'CREATE USER eu' -c 'CREATE DATABASE eu OWNER eu' postgres"#,
            );
            database
        }

        /// Returns a shell with the variables of the page's step 2.
        fn command(&self, script: &str) -> Command {
            let folder = self.folder.path();
            // PostgreSQL refuses root, and the user `postgres` may be unable to read the checkout.
            let mut command = Command::new("unshare");
            command.args(["--map-user=1", "--map-group=1", "sh", "-euc", script]);
            command.env("old_bin", program("initdb").unwrap().parent().unwrap());
            command.env("new_bin", programs::new_postgresql("initdb").parent().unwrap());
            command.env("old_data", folder.join("old")).env("new_data", folder.join("new"));
            command.env("PGHOST", folder).env("PGPORT", self.port.to_string());
            command.env("LC_ALL", "C.UTF-8").env_remove("PGUSER").current_dir(folder);
            command
        }

        fn shell(&self, script: &str) -> String {
            let done = self.command(script).output().unwrap();
            let said = String::from_utf8_lossy(&[done.stdout, done.stderr].concat()).into_owned();
            assert!(done.status.success(), "{script}\n{said}");
            said
        }

        /// Runs the page's block of commands that has this text.
        fn follow(&self, text: &str) -> String {
            let page: Vec<&str> = PAGE.lines().map(str::trim_start).collect();
            let page = page.join("\n");
            let scripts = blocks(&page).into_iter().map(|block| block.lines.join("\n"));
            self.shell(&scripts.into_iter().find(|script| script.contains(text)).unwrap())
        }
    }

    impl Drop for Database {
        fn drop(&mut self) {
            for age in ["old", "new"] {
                let stop = format!(r#""${age}_bin/pg_ctl" stop -D "${age}_data" -m immediate"#);
                // At most one of the servers runs.
                let _ = self.command(&stop).output();
            }
        }
    }

    /// A region with one stored login.
    struct Site {
        running: Running,
        refresh_token: String,
        database: Database,
    }

    impl Site {
        fn start() -> Self {
            let database = Database::start();
            let key = Key::ec();
            let region = with_provider(&key);
            let url = format!("postgres://eu@127.0.0.1:{}/eu", database.port);
            let text = fs::read_to_string(region.config()).unwrap();
            region.file("region.toml", &text.replace("sqlite:region.db", &url));
            let running = Running::start_in(region);
            let refresh_token =
                running.exchange(&key, OLD, "ada").member("refresh_token").to_owned();
            database.follow("initdb");
            Self { running, refresh_token, database }
        }

        fn upgrade(&self) {
            assert!(self.database.follow("--old-bindir").contains("Upgrade Complete"));
        }

        fn start_again(&mut self) {
            self.database.follow("vacuumdb");
            let version = r#""$new_bin/psql" -Atc 'SHOW server_version' postgres"#;
            assert!(self.database.shell(version).starts_with("18."));
            self.running.node = self.running.region.serve();
        }

        fn refresh(&mut self) -> u16 {
            let request = OAuthRequest::new("/token").set("grant_type", "refresh_token");
            let request = request.set("refresh_token", &self.refresh_token);
            let mut status = 0;
            wait_until("a decision", || {
                let answer = self.running.post(request.clone(), "orders-gateway", SECRET);
                status = answer.status;
                if status == 200 {
                    answer.member("refresh_token").clone_into(&mut self.refresh_token);
                }
                status != 503
            });
            status
        }

        #[track_caller]
        fn assert_nothing_ended(&mut self) {
            assert_eq!(self.refresh(), 200, "{}", self.running.node.log());
            let verified = self.running.run(&["audit", "verify"]);
            assert_eq!(verified.code, Some(0), "{}{}", verified.out, verified.err);
            assert!(verified.out.starts_with("ok"), "{}", verified.out);
        }
    }

    #[test]
    fn the_steps_of_the_page_end_no_login() {
        let mut site = Site::start();
        assert!(site.running.node.terminate().success());
        let log = site.running.node.log();
        assert!(log.contains("stopped after a signal") && !log.contains("cannot close"), "{log}");
        site.upgrade();
        site.start_again();
        site.assert_nothing_ended();

        // The section "Move to another server".
        assert!(site.running.node.terminate().success());
        site.database.shell(
            r#""$new_bin/pg_dumpall" --file dump
            "$new_bin/pg_ctl" stop --pgdata "$new_data"
            mv "$new_data" former
            "$new_bin/initdb" --pgdata "$new_data" --encoding UTF8 --no-sync
            cp former/postgresql.auto.conf "$new_data"
            "$new_bin/pg_ctl" start --pgdata "$new_data" --log moved.log
            "$new_bin/psql" --quiet --file dump postgres"#,
        );
        site.running.node = site.running.region.serve();
        site.assert_nothing_ended();
    }

    #[test]
    fn a_node_that_stops_after_the_database_ends_no_login() {
        let mut site = Site::start();
        site.upgrade();
        assert!(site.running.node.terminate().success());
        site.start_again();
        site.assert_nothing_ended();
    }

    #[test]
    fn a_node_that_keeps_running_ends_no_login() {
        let mut site = Site::start();
        site.upgrade();
        site.database.follow("vacuumdb");
        site.assert_nothing_ended();
    }

    #[test]
    fn an_earlier_stop_does_not_excuse_a_node_that_was_killed() {
        let mut site = Site::start();
        assert!(site.running.node.terminate().success());
        site.running.node = site.running.region.serve();
        site.running.node.signal(Signal::KILL);
        site.running.node.ended();
        site.upgrade();
        site.start_again();
        assert_eq!(site.refresh(), 400);
        assert_eq!(site.running.run(&["audit", "verify"]).code, Some(4));
    }
}
