"""The regions' databases, read without the program."""

import contextlib
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from sandbox import Machine, Word

SERVER = "postgres://exequatur@127.0.0.1:5432"
URL = f"{SERVER}/region"

type Row = dict[str, Any]


@dataclass
class Table:
    columns: list[str]
    # By the values of the primary key.
    rows: dict[tuple[Any, ...], Row]


class Postgres:
    """A new server of the machine's latest version."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        servers = Path("/usr/lib/postgresql").glob("*/bin/initdb")
        self.programs = max(servers, key=lambda path: int(path.parts[-3])).parent
        self.run("initdb", "postgres", "--username=exequatur", "--encoding=UTF8", "--auth=trust", "--no-sync")

    def run(self, program: str, *words: Word) -> str:
        return self.machine.run(self.programs / program, *words, cwd=self.machine.place)

    def start(self) -> None:
        settings = ["--listen_addresses=127.0.0.1", "--port=5432", "--unix_socket_directories=", "--fsync=off"]
        place = self.machine.place
        self.machine.start("postgres", self.programs / "postgres", "-D", "postgres", *settings, cwd=place)
        ask: list[Word] = [self.programs / "pg_isready", "--dbname", f"{SERVER}/postgres"]
        self.machine.wait_for("PostgreSQL", lambda: self.machine.attempt(*ask, cwd=place).returncode == 0)

    def empty(self) -> None:
        commands = ["--command=DROP DATABASE IF EXISTS region", "--command=CREATE DATABASE region"]
        self.run("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", *commands, f"{SERVER}/postgres")

    def dump(self, file: Path) -> None:
        """Writes plain SQL, which later major versions read too."""
        self.run("pg_dump", "--no-owner", "--no-privileges", "--file", file, URL)

    def restore(self, file: Path) -> None:
        self.empty()
        self.run("psql", "--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file", file, URL)


class Database:
    """An SQLite file, or else the database in PostgreSQL."""

    def __init__(self, file: Path | None) -> None:
        self.file = file

    @contextlib.contextmanager
    def connect(self) -> Iterator[Any]:
        # `mode=rw` creates no file.
        connection = sqlite3.connect(f"{self.file.as_uri()}?mode=rw", uri=True) if self.file else psycopg.connect(URL)
        try:
            yield connection
        finally:
            connection.close()

    def select(self, query: str) -> list[Row]:
        with self.connect() as connection:
            cursor = connection.execute(query)
            names = [column[0] for column in cursor.description]
            return [dict(zip(names, row, strict=True)) for row in cursor]

    def read(self) -> dict[str, Table]:
        """Returns all tables."""
        columns = self.select(SQLITE_COLUMNS if self.file else POSTGRES_COLUMNS)
        tables = {}
        for name in {column["relation"] for column in columns}:
            own = [column for column in columns if column["relation"] == name]
            key = sorted(column["name"] for column in own if column["is_key"])
            assert key, f"{name} has no primary key"
            rows = {tuple(row[part] for part in key): row for row in self.select(f'SELECT * FROM "{name}"')}
            tables[name] = Table([column["name"] for column in own], rows)
        return tables


SQLITE_COLUMNS = """
SELECT t.name AS relation, c.name, c.pk AS is_key FROM sqlite_schema t, pragma_table_info(t.name) c
WHERE t.type = 'table' AND t.name NOT LIKE 'sqlite%'
"""
POSTGRES_COLUMNS = """
SELECT t.relname AS relation, c.attname AS name, c.attnum = ANY(i.indkey) AS is_key
FROM pg_class t JOIN pg_attribute c ON c.attrelid = t.oid LEFT JOIN pg_index i ON i.indrelid = t.oid AND i.indisprimary
WHERE t.relkind = 'r' AND t.relnamespace = 'public'::regnamespace AND c.attnum > 0 AND NOT c.attisdropped
"""
