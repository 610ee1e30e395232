"""How the trials run Maven and a JVM."""

import os

import network
from process import run

# These programs live too briefly to gain from the optimizing compiler or a parallel collector.
QUICK_START = ["-XX:+UseSerialGC", "-XX:TieredStopAtLevel=1"]


def maven(project, *words):
    environment = os.environ | {"MAVEN_OPTS": " ".join(QUICK_START)}
    run("mvn", "--batch-mode", "--quiet", *words, cwd=project, env=environment)


def prepare_java(directory):
    """Returns the command for a JVM that accepts the sandbox's certificates. Call `network.prepare` first."""
    store, password = directory / "authorities.p12", "public"
    authority = ["-file", network.AUTHORITY, "-keystore", store, "-storepass", password]
    run("keytool", *(f"-J{option}" for option in QUICK_START), "-importcert", "-noprompt", *authority)
    trust = [f"-Djavax.net.ssl.trustStore={store}", f"-Djavax.net.ssl.trustStorePassword={password}"]
    return ["java", *QUICK_START, *trust]
