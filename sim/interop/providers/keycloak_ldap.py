"""Keycloak with two directories in OpenLDAP. It imports the users of one, and not those of the other."""

import contextlib
import subprocess
import uuid

import requests

from browser import CALLBACK
from component import PACKAGES, TOP, Component
from keycloak_realm import ISSUER, OIDC, SERVER, Login, Realm, send
from leavers import IN_DOUBT, ISSUED, KEEPS_LOGINS, QUICKLY, StoredLogin, wait_for_status, write_secret
from process import answers, require, run, wait_for
from provider import CLIENT, PASSWORD, REGION_CLIENT, SECRET
from region import DEGRADED, RESOURCE, Region

INSTALL = TOP / ".ci/keycloak.sh"
AUDIENCE = "https://exequatur.example"
LDAP, SUFFIX = "ldap://127.0.0.1:3890", "dc=example"
MANAGER = f"cn=manager,{SUFFIX}"
SLAPD = f"""
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
moduleload ppolicy
database mdb
directory .
suffix {SUFFIX}
rootdn {MANAGER}
rootpw "{PASSWORD}"
overlay ppolicy
ppolicy_default cn=policy,{SUFFIX}
"""
TOP_ENTRIES = f"""dn: {SUFFIX}
objectClass: dcObject
objectClass: organization
o: example

dn: cn=policy,{SUFFIX}
objectClass: organizationalRole
objectClass: pwdPolicy
pwdAttribute: userPassword
pwdLockout: TRUE
"""
# What node/docs/reference/keycloak.md recommends, with a shorter time.
SHORT_CACHE = {"cachePolicy": "MAX_LIFESPAN", "maxLifespan": "1000"}
BY_ENTRY = 'profile = { subject = ["/ldap_id", "/sub"] }'


def ldap(command, *words, text=None):
    login = ["-x", "-H", LDAP, "-D", MANAGER, "-w", PASSWORD]
    return run(command, *login, *words, **({"input": text, "stdin": None} if text else {}))


def mapper(name, kind, config):
    config = config | {"access.token.claim": "true"}
    return {"name": name, "protocol": "openid-connect", "protocolMapper": kind, "config": config}


class Directory:
    """A subtree of OpenLDAP, and Keycloak's user federation provider for it."""

    def __init__(self, realm, name, is_imported):
        self.realm, self.base = realm, f"ou={name},{SUFFIX}"
        ldap("ldapadd", text=f"dn: {self.base}\nobjectClass: organizationalUnit\n")
        config = {
            "enabled": "true",
            "cachePolicy": "DEFAULT",
            "vendor": "other",
            "editMode": "READ_ONLY",
            "importEnabled": str(is_imported).lower(),
            "connectionUrl": LDAP,
            "bindDn": MANAGER,
            "bindCredential": PASSWORD,
            "usersDn": self.base,
            "userObjectClasses": "inetOrgPerson",
            "usernameLDAPAttribute": "uid",
            "rdnLDAPAttribute": "uid",
            "uuidLDAPAttribute": "entryUUID",
        }
        self.component = {
            "name": name,
            "providerId": "ldap",
            "providerType": "org.keycloak.storage.UserStorageProvider",
            "config": {key: [value] for key, value in config.items()},
        }
        self.id = realm.admin("POST", "components", self.component).headers["Location"].rsplit("/", 1)[1]
        self.control = Login(self.add_user(), client=CLIENT).claims["sub"]

    def add_user(self, name=None):
        name = name or uuid.uuid4().hex
        person = f"cn: Noah\nsn: Example\nmail: {name}@example.com\nuserPassword: {PASSWORD}"
        ldap("ldapadd", text=f"dn: uid={name},{self.base}\nobjectClass: inetOrgPerson\n{person}\n")
        return {"username": name}

    def delete(self, user):
        ldap("ldapdelete", f"uid={user['username']},{self.base}")

    def lock(self, user):
        change = "add: pwdAccountLockedTime\npwdAccountLockedTime: 000001010000Z"
        ldap("ldapmodify", text=f"dn: uid={user['username']},{self.base}\nchangetype: modify\n{change}\n")

    @contextlib.contextmanager
    def changed(self, **settings):
        """Changes the provider for a while."""
        config = self.component["config"] | {key: [value] for key, value in settings.items()}
        self.realm.admin("PUT", f"components/{self.id}", self.component | {"config": config})
        try:
            yield
        finally:
            self.realm.admin("PUT", f"components/{self.id}", self.component)


class KeycloakLdap(Component):
    title = "Keycloak with OpenLDAP"
    debian = ["slapd", "ldap-utils", "maven"]

    def install(self):
        super().install()
        run(INSTALL, PACKAGES)

    @classmethod
    def recipe(cls):
        return super().recipe() + INSTALL.read_text()

    def version(self):
        return f"{(PACKAGES / 'keycloak/version.txt').read_text().split()[-1]}, {super().version()}"

    def start(self):
        super().start()
        self.write("slapd.conf", SLAPD)
        self.start_ldap()
        ldap("ldapadd", text=TOP_ENTRIES)
        self.start_keycloak()
        self.create_realm()
        self.imported = Directory(self.realm, "imported", is_imported=True)
        self.direct = Directory(self.realm, "direct", is_imported=False)
        self.directories = [self.imported, self.direct]
        write_secret(self, "keycloak.secret", SECRET)
        self.region = Region(self.directory, self.program, provider_lines=self.provider_lines(), gateway=KEEPS_LOGINS)
        self.region.run("init")

    def start_ldap(self):
        self.slapd = self.spawn("/usr/sbin/slapd", "-d", "0", "-f", "slapd.conf", "-h", LDAP)
        probe = ["ldapwhoami", "-x", "-H", LDAP]
        wait_for("OpenLDAP", lambda: subprocess.run(probe, capture_output=True).returncode == 0, self.slapd)

    def start_keycloak(self):
        admin = {"KC_BOOTSTRAP_ADMIN_USERNAME": "admin", "KC_BOOTSTRAP_ADMIN_PASSWORD": PASSWORD}
        java = {"JAVA_HOME": PACKAGES / "java", "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
        process = self.spawn(PACKAGES / "keycloak/bin/kc.sh", "start-dev", "--http-host=127.0.0.1", **admin, **java)
        wait_for("Keycloak", lambda: answers(f"{SERVER}/realms/master") == 200, process, seconds_max=900, pause=1)

    def create_realm(self):
        self.realm = Realm(PASSWORD)
        entry = {"user.attribute": "LDAP_ID", "claim.name": "ldap_id"}
        mappers = [
            mapper("exequatur", "oidc-audience-mapper", {"included.custom.audience": AUDIENCE}),
            mapper("ldap_id", "oidc-usermodel-attribute-mapper", entry),
        ]
        application = {"clientId": CLIENT, "secret": SECRET, "redirectUris": [CALLBACK], "protocolMappers": mappers}
        account = {"username": f"service-account-{REGION_CLIENT}", "serviceAccountClientId": REGION_CLIENT}
        realm = {
            "realm": "global",
            "enabled": True,
            "clients": [
                application | {"directAccessGrantsEnabled": True},
                {"clientId": REGION_CLIENT, "secret": SECRET, "serviceAccountsEnabled": True},
            ],
            "users": [account | {"enabled": True, "clientRoles": {"realm-management": ["view-users"]}}],
        }
        send("POST", f"{SERVER}/admin/realms", self.realm.access_token(), json=realm)

    def provider_lines(self, *keys, line="", controls=True):
        keys = [f'client_id = "{REGION_CLIENT}"', 'secret_file = "keycloak.secret"', QUICKLY, *keys]
        if controls:
            keys.append(f"control_user = {[directory.control for directory in self.directories]}")
        api = f"user_api = {{ {', '.join(keys)} }}"
        return "\n".join(['preset = "keycloak"', f'issuer = "{ISSUER}"', 'scopes = "policy"', api, line])

    def restart(self, *keys, **options):
        """Starts the region with further keys of `user_api`. It then knows no absences of earlier trials."""
        self.region.write(provider_lines=self.provider_lines(*keys, **options))
        self.region.start()

    def log_in(self, user):
        """Returns a login in a browser, and the one that the region stores for it."""
        login = Login(user, client=CLIENT)
        stored = StoredLogin(self.region, login.token)
        require(stored.refresh() == ISSUED, "the user can refresh")
        return login, stored

    def require_survival(self, login, stored):
        stored.wait_for(ISSUED)
        self.region.exchange(Login(login.user, login.device, client=CLIENT, prompt="none").token)

    def accepts_password(self, user, password=PASSWORD):
        form = {"grant_type": "password", "username": user["username"], "password": password}
        return requests.post(f"{OIDC}/token", data=form, auth=(CLIENT, SECRET), timeout=60).ok

    def try_outage(self):
        """An outage of LDAP ends no login, also while Keycloak has the control account in its cache."""
        self.restart()
        for is_cached in [True, False]:
            logins = [self.log_in(directory.add_user()) for directory in self.directories]
            self.realm.admin("POST", "clear-user-cache")
            for directory in self.directories if is_cached else []:
                self.realm.admin("GET", f"users/{directory.control}")
            self.slapd.terminate()
            self.slapd.wait()
            try:
                logins[0][1].require_lasting(IN_DOUBT)
                wait_for_status(self.region, "cannot search the directory" if is_cached else "as disabled")
                logins[1][1].require_lasting(ISSUED)
            finally:
                self.start_ldap()
            for login in logins:
                self.require_survival(*login)
        return "works: refreshes get 503 with import on, and continue with import off"

    def try_provider_off(self):
        """A provider that is switched off for a while ends no login, with import on and off."""
        for controls in [True, False]:
            self.restart(controls=controls)
            for directory in self.directories:
                login, stored = self.log_in(directory.add_user())
                with directory.changed(enabled="false"):
                    stored.require_lasting(IN_DOUBT)
                self.require_survival(login, stored)
        wait_for_status(self.region, "add a user of that directory to `control_user`")

    def try_deleted(self):
        """The logins of a user who is deleted in LDAP end, with import on and off."""
        self.restart()
        for directory in self.directories:
            for is_short in [False, True]:
                with directory.changed(**(SHORT_CACHE if is_short else {})):
                    login, stored = self.log_in(directory.add_user())
                    # The first login changes the user, which takes the user out of the cache.
                    self.realm.admin("GET", f"users/{login.claims['sub']}")
                    directory.delete(login.user)
                    if is_short:
                        stored.require_end()
                    else:
                        stored.require_lasting(ISSUED)
        return "works with the cache policy `MAX_LIFESPAN`; with the default, the user keeps refreshing"

    def try_locked(self):
        """A user who is locked by `ppolicy`, with import on and off."""
        self.restart()
        for directory in self.directories:
            with directory.changed(**SHORT_CACHE):
                login, stored = self.log_in(directory.add_user())
                directory.lock(login.user)
                require(not self.accepts_password(login.user), "Keycloak refuses the password")
                stored.require_lasting(ISSUED)
        return "keeps refreshing, because Keycloak reports the user as enabled"

    def try_many(self):
        """Six users who are deleted together stay refused, until the operator follows `status`."""
        self.restart()
        with self.imported.changed(**SHORT_CACHE):
            logins = [self.log_in(self.imported.add_user()) for _ in range(6)]
            for login, _ in logins:
                self.imported.delete(login.user)
            for _, stored in logins:
                stored.wait_for(IN_DOUBT)
            logins[0][1].require_lasting(IN_DOUBT)
            wait_for_status(self.region, "`leavers_max = 16`")
            require(self.region.status().returncode == DEGRADED, "`status` fails")
            self.region.write(provider_lines=self.provider_lines("leavers_max = 16"))
            self.region.run("apply", "--yes")
            for _, stored in logins:
                stored.require_end()

    def try_lockout(self):
        """A permanent lockout after wrong passwords refuses refreshes, and ends no login."""
        self.restart()
        protection = {"bruteForceProtected": True, "permanentLockout": True, "failureFactor": 2}
        self.realm.admin("PUT", "", protection | {"quickLoginCheckMilliSeconds": 0})
        try:
            login, stored = self.log_in(self.realm.add_user(organizations=()))

            def is_locked():
                self.accepts_password(login.user, "wrong")
                return not self.realm.admin("GET", f"users/{login.user['id']}").json()["enabled"]

            wait_for("the lockout", is_locked, pause=1)
            stored.require_lasting(IN_DOUBT)
            self.realm.update_user(login.user, enabled=True)
            stored.wait_for(ISSUED)
            self.realm.update_user(login.user, enabled=False)
            stored.require_end()
        finally:
            self.realm.admin("PUT", "", {"bruteForceProtected": False})

    def reuse_name(self):
        """Returns the stored logins of a user, and of another person who gets that user's name."""
        login, leaver = self.log_in(self.direct.add_user())
        self.direct.delete(login.user)
        self.direct.add_user(login.user["username"])
        self.realm.admin("POST", "clear-user-cache")
        return leaver, self.log_in(login.user)[1]

    def is_warned(self, directory):
        token = self.write("sample.jwt", Login(directory.add_user(), client=CLIENT).token)
        return "former user's name" in self.region.run("config", "try", token, "--resource", RESOURCE)

    def try_reused_name(self):
        """With import off, a new person with a leaver's user name gets another pseudonym."""
        self.restart()
        require(self.is_warned(self.direct) and not self.is_warned(self.imported), "`config try` warns of `f:`")
        leaver, newcomer = self.reuse_name()
        require(leaver.subject == newcomer.subject, "Keycloak reuses `sub`")
        self.restart('id_claim = "/sub"', line=BY_ENTRY)
        require(not self.is_warned(self.direct), "the warning ends")
        leaver, newcomer = self.reuse_name()
        require(leaver.subject != newcomer.subject, "the pseudonyms differ")
        leaver.require_lasting(IN_DOUBT)
        require(newcomer.refresh() == ISSUED, "the new person can refresh")
        return "works with `ldap_id` as the subject, which `config try` advises; the leaver's refreshes are refused"
