"""The section `[tls]`: the certificates of the servers."""

# ruff: noqa: RUF009  the calls declare attrs fields

from pathlib import Path

import attrs

from sora.config.kinds import BOOLEAN, PATH, SECRET, choice
from sora.config.letsencrypt import LetsEncryptSection
from sora.config.secret import Secret
from sora.config.setting import setting, table, tables


@attrs.frozen(kw_only=True)
class CertificateFilesSection:
    """A further certificate, for clients that ask for a host name in it.

    Those of a server that has certificates of its own are `[[servers.NAME.tls_certificates]]`.
    """

    cert_file: Path | None = setting(
        PATH, None, "PEM certificate with its chain.", example="/etc/sora/mail.example.net.pem"
    )
    key_file: Path | None = setting(
        PATH, None, "PEM private key of that certificate.", example="/etc/sora/mail.example.net.key"
    )
    key_password: Secret | None = setting(
        SECRET, None, "Password of that key, if it is encrypted.", example="env:SORA_TLS_KEY_PASSWORD"
    )


@attrs.frozen(kw_only=True)
class TlsSection:
    """The certificate of all servers without one of their own. The server reloads the files when they change."""

    enabled: bool = setting(BOOLEAN, True, "Use this certificate.")
    provider: str = setting(
        choice("file", "letsencrypt"), "file", "`file`: the files named here; `letsencrypt`: an ACME authority."
    )
    cert_file: Path | None = setting(
        PATH, None, "PEM certificate with its chain. Default: a self-signed one.", example="/etc/sora/tls.pem"
    )
    key_file: Path | None = setting(PATH, None, "PEM private key of that certificate.", example="/etc/sora/tls.key")
    key_password: Secret | None = setting(
        SECRET, None, "Password of that key, if it is encrypted.", example="env:SORA_TLS_KEY_PASSWORD"
    )
    certificates: tuple[CertificateFilesSection, ...] = tables(CertificateFilesSection)
    letsencrypt: LetsEncryptSection | None = table(LetsEncryptSection, optional=True)
