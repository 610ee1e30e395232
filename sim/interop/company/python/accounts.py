"""A service that stores accounts by `sub`, and opens one for each `sub` that it does not know."""

import contextlib
import sqlite3

from readers import Handler, serve


class Accounts(Handler):
    audience = "accounts-api"

    def answer(self, claims):
        with contextlib.closing(sqlite3.connect("accounts.db", timeout=30)) as database, database:
            database.execute("CREATE TABLE IF NOT EXISTS accounts (number INTEGER PRIMARY KEY, sub TEXT UNIQUE)")
            database.execute("INSERT OR IGNORE INTO accounts (sub) VALUES (:sub)", claims)
            return {"account": database.execute("SELECT number FROM accounts WHERE sub = :sub", claims).fetchone()[0]}


serve(Accounts)
