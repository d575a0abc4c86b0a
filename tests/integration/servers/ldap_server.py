"""An OpenLDAP server for tests, on loopback, with a certificate for 127.0.0.1 and the names in outside.test."""

import atexit
import shutil
import socket
import subprocess
import tempfile
import time
from pathlib import Path
from typing import Any

from tests.support.needs import require

SLAPD = Path("/usr/sbin/slapd")
SUFFIX = "dc=example,dc=org"
ADMIN = f"cn=admin,{SUFFIX}"
SEARCHER = f"cn=sora,{SUFFIX}"
SECRET = "searching secret"
_CONFIGURATION = """
include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/inetorgperson.schema
include /etc/ldap/schema/misc.schema
include /etc/ldap/schema/nis.schema
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
TLSCertificateFile {folder}/certificate.pem
TLSCertificateKeyFile {folder}/key.pem
database mdb
dbnosync
suffix {suffix}
rootdn {admin}
rootpw "{secret}"
directory {folder}
limits dn.exact="{searcher}" size=unlimited
limits anonymous size=2
"""


def find_free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


class Slapd:
    """A running server. It accepts binds with an empty password, as Active Directory does."""

    def __init__(self) -> None:
        require("python-ldap", "slapd", "openssl")
        import ldap

        folder = Path(tempfile.mkdtemp(prefix="sora-test-slapd-"))
        atexit.register(shutil.rmtree, folder, ignore_errors=True)
        self.certificate = folder / "certificate.pem"
        subprocess.run(
            [
                *("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"),
                *("-subj", "/CN=ldap", "-addext", "subjectAltName=IP:127.0.0.1,DNS:*.outside.test"),
                *("-keyout", str(folder / "key.pem"), "-out", str(self.certificate)),
            ],
            check=True,
            capture_output=True,
        )
        names = {"suffix": SUFFIX, "admin": ADMIN, "searcher": SEARCHER, "secret": SECRET}
        (folder / "slapd.conf").write_text(_CONFIGURATION.format(folder=folder, **names))
        deadline, process = time.monotonic() + 60, None
        while True:
            # Another process may take the port first.
            if process is None or process.poll() is not None:
                self.url = f"ldap://127.0.0.1:{find_free_port()}"
                self.tls_url = f"ldaps://127.0.0.1:{find_free_port()}"
                command = [str(SLAPD), "-d", "0", "-f", str(folder / "slapd.conf"), "-h", f"{self.url} {self.tls_url}"]
                process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
                atexit.register(process.wait)
                atexit.register(process.kill)
            try:
                self.admin: Any = ldap.initialize(self.url)
                # A signal must not interrupt a request.
                self.admin.set_option(ldap.OPT_RESTART, 1)
                self.admin.timeout = 20
                self.admin.simple_bind_s(ADMIN, SECRET)
                break
            except ldap.LDAPError:
                if time.monotonic() > deadline:
                    raise
                time.sleep(0.02)
        self.add(SUFFIX, objectClass=["dcObject", "organization"], o="example", dc="example")
        self.add(SEARCHER, objectClass="person", sn="sora", cn="sora", userPassword=SECRET)

    def add(self, dn: str, **attributes: str | list[str]) -> None:
        """Add an entry."""
        self.admin.add_s(dn, [(name, _encode(values)) for name, values in attributes.items()])

    def change(self, dn: str, **attributes: str | list[str]) -> None:
        """Replace attributes of an entry."""
        self.admin.modify_s(dn, [(2, name, _encode(values)) for name, values in attributes.items()])


def _encode(values: str | list[str]) -> list[bytes]:
    return [value.encode() for value in ([values] if isinstance(values, str) else values)]


_running: list[Slapd] = []


def get_slapd() -> Slapd:
    """Return this process's server, started if need be."""
    if not _running:
        _running.append(Slapd())
    return _running[0]
