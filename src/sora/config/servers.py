"""The sections of servers: what listens, where, and how."""

# ruff: noqa: RUF009  the calls declare attrs fields

from pathlib import Path
from typing import Final

import attrs

from sora.config.guards import AuthRateLimitSection, ClientFilterSection, RemoteLookupSection
from sora.config.kinds import (
    BOOLEAN,
    DURATION,
    DURATION_MAX,
    HOST_NAME,
    HOSTPORT,
    LISTEN,
    MODE,
    NETWORK,
    PAGE_FOLDER,
    PATH,
    SECRET,
    SIZE,
    SWITCH,
    TEXT,
    WEB_ORIGIN,
    Network,
    choice,
    in_range,
    integer,
    list_of,
    requirement,
)
from sora.config.secret import Secret
from sora.config.setting import setting, table, tables
from sora.config.tls import CertificateFilesSection
from sora.core import limits
from sora.core.network.listening import Address, parse_address

METRICS: Final = "metrics"
HTTP_API: Final = "http_api"
USER_API: Final = "http_user_api"
AUTOCONFIG: Final = "autoconfig"
CHALLENGES: Final = "acme"
JOBS_PROCESS_TYPES: Final = frozenset({HTTP_API, AUTOCONFIG, CHALLENGES})
"""Types of servers that run in the jobs process, so that they do not delay mail clients."""
SINGLE_PROCESS_TYPES: Final = frozenset({METRICS, *JOBS_PROCESS_TYPES})
"""Types of servers that run in one process instead of all workers."""
MAIL: Final = ("imap", "pop3", "managesieve")
SIGNING_PROXIES: Final = ("imap_proxy", "pop3_proxy", "managesieve_proxy")
PROXIES: Final = (*SIGNING_PROXIES, "lmtp_proxy", "user_api_proxy")
SIGN_IN_TYPES: Final = (*MAIL, *SIGNING_PROXIES)
"""Types of servers with sign-ins."""
HTTP: Final = (HTTP_API, USER_API, "user_api_proxy", METRICS)
MTA: Final = ("dovecot_auth", "socketmap", "policy", "milter")
"""Types of servers for other mail servers, which ask about addresses, passwords and messages."""
TYPES: Final = (*dict.fromkeys(("imap", "lmtp", "pop3", "managesieve", *MTA, *PROXIES, *HTTP, AUTOCONFIG, CHALLENGES)),)
IMAP: Final = ("imap", "imap_proxy")
TIMEOUTS: Final = (
    "auth_idle_timeout",
    "command_timeout",
    "idle_timeout",
    "absolute_session_timeout",
    "min_bytes_per_minute",
)
"""Settings that may stand in a table `timeouts` of their server as well."""


@attrs.frozen(kw_only=True)
class ServerSection:
    """A server: a protocol on an address. The name of the table is the name of the server; several servers may have
    the same type.
    """

    name: str = ""
    type: str = setting(choice(*TYPES), "", "The type of the server. Default: the name of the table.", example="imap")
    start: bool = setting(SWITCH, True, "Start the server. With false, its settings are kept for later.")
    optional: bool = setting(
        BOOLEAN, False, "Do not start the server if its port is below 1024 and sora lacks the privilege to open it."
    )
    addr: str = setting(
        LISTEN,
        "",
        'Address to listen on: ":143", "127.0.0.1:1143", "[::1]:143" or "unix:/path".',
        example="127.0.0.1:1143",
    )
    listen_backlog: int = setting(
        integer(1, 65_535), 1_024, "Connections that the system queues until the server accepts them."
    )
    socket_mode: int = setting(MODE, 0o660, "Permissions of a unix socket, which decide who may connect.")
    socket_group: str | None = setting(
        TEXT, None, "Group of a unix socket. Default: that of its directory or of the server.", example="postfix"
    )
    tls: bool = setting(BOOLEAN, False, "Use TLS from the start of the connection.")
    tls_use_starttls: bool = setting(BOOLEAN, False, "Begin without TLS, and let clients start it with STARTTLS.")
    tls_cert_file: Path | None = setting(
        PATH, None, "PEM certificate with its chain. Default: the certificates of [tls].", example="/etc/sora/imap.pem"
    )
    tls_key_file: Path | None = setting(
        PATH, None, "PEM private key of that certificate.", example="/etc/sora/imap.key"
    )
    tls_key_password: Secret | None = setting(
        SECRET, None, "Password of that key, if it is encrypted.", example="env:SORA_IMAP_KEY_PASSWORD"
    )
    tls_certificates: tuple[CertificateFilesSection, ...] = tables(CertificateFilesSection)
    tls_handshake_timeout: float = setting(
        in_range(DURATION, 1, 300),
        limits.TLS_HANDSHAKE_TIME_MAX,
        "How long a client may take for the TLS handshake.",
        types=(*SIGN_IN_TYPES, "lmtp", "lmtp_proxy"),
    )
    tls_verify: str = setting(
        requirement(),
        "off",
        "Ask for client certificates, signed by an authority in tls_ca_file. `required` (or true): clients without"
        " one cannot connect by TLS.",
        types=(*MAIL, "lmtp"),
    )
    tls_ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates of the authorities for client certificates, and their revocation lists, if any.",
        example="/etc/sora/clients-ca.pem",
        types=(*MAIL, "lmtp"),
    )
    max_connections: int | None = setting(
        integer(1, 1_000_000),
        None,
        "Connections over all workers. Default: limits.max_connections; for http_api, autoconfig and acme 200; for "
        "metrics 16.",
        example=1_000,
    )
    max_connections_per_ip: int | None = setting(
        integer(1, 1_000_000),
        None,
        "The same from one address (for IPv6: one /64), divided among the workers. Default: unlimited.",
        example=100,
    )
    max_connections_per_user: int = setting(
        integer(1, 1_000_000),
        limits.USER_CONNECTIONS_MAX,
        "Connections of one account, over all nodes of a cluster. Phones keep one open for each folder they watch, and "
        "seem broken with less than 20. For the user API: clients waiting for events, in each worker.",
        types=(*SIGN_IN_TYPES, USER_API),
    )
    max_connections_per_user_per_ip: int | None = setting(
        integer(1, 1_000_000),
        None,
        "The same from one address (for IPv6: one /64). Default: unlimited.",
        example=50,
        types=(*SIGN_IN_TYPES, USER_API),
    )
    auth_rate_limit: AuthRateLimitSection = table(
        AuthRateLimitSection, types=(*SIGN_IN_TYPES, "dovecot_auth", USER_API)
    )
    hostname: str | None = setting(
        HOST_NAME,
        None,
        "Host name in greetings and Received fields. Default: process.hostname.",
        example="mx1.example.org",
    )
    insecure_auth: bool | None = setting(
        BOOLEAN,
        None,
        "Allow passwords without TLS. Default: auth.insecure_auth.",
        example=False,
        types=(*MAIL, "dovecot_auth", USER_API, *PROXIES),
    )
    append_limit: int | None = setting(
        in_range(SIZE, 1024, limits.IMAP_DRAIN_MAX),
        None,
        "Maximum size of a message that APPEND stores. Default: limits.append_limit.",
        example="25mb",
        types=("imap",),
    )
    disabled_caps: tuple[str, ...] = setting(
        list_of(TEXT), (), "Capabilities that are hidden from all clients.", example=["IDLE"], types=IMAP
    )
    enabled_caps: tuple[str, ...] = setting(
        list_of(TEXT),
        (),
        "Capabilities that are offered only if they are listed here: UIDONLY, with which Outlook shows no mail.",
        example=["UIDONLY"],
        types=("imap",),
    )
    client_filters: tuple[ClientFilterSection, ...] = tables(ClientFilterSection, types=IMAP)
    max_message_size: int | None = setting(
        in_range(SIZE, 1024, limits.IMAP_DRAIN_MAX),
        None,
        "Maximum size of a message. Default: limits.message_max.",
        example="50mb",
        types=("lmtp", "lmtp_proxy"),
    )
    duplicate_window: float = setting(
        DURATION,
        86_400.0,
        "The same message to the same recipient within this time counts as a retry and is stored once, if it has a "
        "Received, Message-ID or Date field. 0: every "
        "delivery is stored.",
        types=("lmtp",),
    )
    trusted_networks: tuple[Network, ...] = setting(
        list_of(NETWORK),
        (),
        "Proxies that may name the client they connect for; for LMTP also the hosts that may deliver; for the user"
        " API web servers. Default: server.trusted_networks; for LMTP without either, loopback and private "
        "networks.",
        example=["127.0.0.0/8", "10.0.0.0/8"],
        types=(*SIGN_IN_TYPES, "lmtp", USER_API, "lmtp_proxy", "user_api_proxy"),
    )
    proxy_protocol: str = setting(
        requirement(),
        "off",
        "Accept a PROXY header with the client's address from proxies in trusted_networks. `required` (or true): "
        "accept no other connections.",
        types=(*SIGN_IN_TYPES, "lmtp", "lmtp_proxy"),
    )
    proxy_protocol_timeout: float = setting(
        in_range(DURATION, 0.1, 60),
        5.0,
        "How long a proxy may take to send the header.",
        types=(*SIGN_IN_TYPES, "lmtp", "lmtp_proxy"),
    )
    idle_timeout: float = setting(
        in_range(DURATION, 60),
        1_800.0,
        "A signed-in client is disconnected after this time without a command. RFC 3501 requires at least 30 "
        "minutes, RFC 1939 10 for POP3.",
        types=SIGN_IN_TYPES,
    )
    auth_idle_timeout: float = setting(
        in_range(DURATION, 1, 600),
        limits.UNAUTHENTICATED_TIME_MAX,
        "How long a client may take to sign in.",
        types=SIGN_IN_TYPES,
    )
    absolute_session_timeout: float = setting(
        in_range(DURATION, 60),
        limits.SESSION_TIME_MAX,
        "Maximum duration of a connection.",
        types=(*SIGN_IN_TYPES, "lmtp", "lmtp_proxy"),
    )
    min_bytes_per_minute: int = setting(
        SIZE,
        limits.OCTETS_PER_MINUTE_MIN,
        "Minimum rate at which a command or message must arrive once the client has begun to send it. 0: no minimum.",
        types=(*MAIL, "lmtp"),
    )
    min_upload_per_minute: int = setting(
        SIZE,
        limits.UPLOAD_PER_MINUTE_MIN,
        "The minimum that must arrive in each minute of a request body larger than 64 KB. 0: no minimum.",
        types=(HTTP_API, USER_API),
    )
    lock_inbox: bool = setting(
        BOOLEAN,
        False,
        "Allow only one POP3 session at a time for each INBOX, as in RFC 1939. Safety does not need this.",
        types=("pop3",),
    )
    keep_deleted: bool = setting(
        BOOLEAN,
        False,
        "Keep messages that POP3 clients delete; IMAP shows them with the keyword $POP3Deleted.",
        types=("pop3",),
    )
    command_timeout: float = setting(
        in_range(DURATION, 1),
        limits.COMMAND_TIME_MAX,
        "Maximum duration of a command, without the time that the client takes to read; for IMAP, of commands that"
        " search, sort, copy or change.",
        types=MAIL,
    )
    refuse_unknown: bool = setting(
        BOOLEAN,
        True,
        "Refuse unknown addresses in domains that have accounts here. Use false if the mail server in front has "
        "aliases in these domains.",
        types=("policy",),
    )
    unavailable_action: str = setting(
        choice("defer", "dunno"),
        "defer",
        "Answer while the database cannot be reached. `defer`: the sending server keeps the mail; `dunno`: the "
        "mail server in front accepts and keeps it.",
        types=("policy",),
    )
    max_script_size: int | None = setting(
        SIZE, None, "Maximum size of a script. Default: sieve.max_script_size.", example="16kb", types=("managesieve",)
    )
    remote_addrs: tuple[str, ...] = setting(
        list_of(HOSTPORT), (), "The backends.", example=["backend1:143", "backend2:143"], types=PROXIES
    )
    remote_port: int | None = setting(
        integer(1, 65_535),
        None,
        "Port of backends that are listed without one. Default: that of the protocol.",
        example=143,
        types=PROXIES,
    )
    remote_balance: str = setting(
        choice("user", "turns"),
        "user",
        "`user`: each user always gets the same backend; `turns`: each connection goes to the next backend.",
        types=PROXIES,
    )
    remote_tls: bool = setting(BOOLEAN, False, "Use TLS to the backends.", types=PROXIES)
    remote_tls_use_starttls: bool = setting(
        BOOLEAN,
        False,
        "Start TLS to the backends with STARTTLS, and send nothing to backends that do not offer it.",
        types=PROXIES,
    )
    remote_tls_verify: bool = setting(
        BOOLEAN, True, "Check the backends' certificates and the names in them.", types=PROXIES
    )
    remote_tls_ca_file: Path | None = setting(
        PATH,
        None,
        "PEM certificates to trust for the backends. Default: the system's.",
        example="/etc/sora/backends-ca.pem",
        types=PROXIES,
    )
    remote_tls_cert_file: Path | None = setting(
        PATH,
        None,
        "PEM client certificate, for backends that ask for one.",
        example="/etc/sora/proxy.pem",
        types=PROXIES,
    )
    remote_tls_key_file: Path | None = setting(
        PATH, None, "PEM private key of that certificate.", example="/etc/sora/proxy.key", types=PROXIES
    )
    remote_use_proxy_protocol: bool = setting(
        BOOLEAN, False, "Send the client's address to the backends in a PROXY header.", types=PROXIES
    )
    remote_use_id_command: bool = setting(
        BOOLEAN, True, "Send the client's address to the backends with ID.", types=("imap_proxy",)
    )
    remote_use_xclient: bool = setting(
        BOOLEAN,
        True,
        "Send the client's address by XCLIENT to backends that trust this host.",
        types=("pop3_proxy", "managesieve_proxy", "lmtp_proxy"),
    )
    remote_health_checks: bool = setting(
        BOOLEAN,
        True,
        "Check the backends every three seconds. Otherwise they are checked only after a failure.",
        types=PROXIES,
    )
    remote_dns_refresh: float = setting(
        in_range(DURATION, 1), 300.0, "How long resolved addresses of the backends are used.", types=PROXIES
    )
    remote_lookup: RemoteLookupSection = table(RemoteLookupSection, types=PROXIES)
    master_sasl_username: str | None = setting(
        TEXT,
        None,
        "Name that the proxy signs in with at the backends, after it has checked the user's password itself. "
        "Default: the user's own name and password are passed on.",
        example="proxy",
        types=SIGNING_PROXIES,
    )
    master_sasl_password: Secret | None = setting(
        SECRET, None, "Password for master_sasl_username.", example="env:SORA_MASTER_PASSWORD", types=SIGNING_PROXIES
    )
    connect_timeout: float = setting(
        in_range(DURATION, 0.1), 30.0, "Timeout for connecting to a backend, including greeting and TLS.", types=PROXIES
    )
    enable_affinity: bool = setting(
        BOOLEAN, False, "Keep each user on one backend, whatever remote_balance says.", types=PROXIES
    )
    api_key: Secret | None = setting(
        SECRET,
        None,
        "The key that callers must present. The HTTP API takes a published example only from this host.",
        example="env:SORA_API_KEY",
        types=(HTTP_API, METRICS),
    )
    audit_kept: float = setting(
        in_range(DURATION, 86_400, DURATION_MAX),
        90 * 86_400.0,
        "How long the record of API calls is kept.",
        types=(HTTP_API,),
    )
    allowed_hosts: tuple[Network, ...] = setting(
        list_of(NETWORK),
        (),
        "Hosts and networks that may connect. Default: loopback.",
        example=["127.0.0.1", "10.0.0.0/8"],
        types=(*HTTP, *MTA),
    )
    enable_domain_metrics: bool = setting(
        BOOLEAN, False, "Also count commands, sign-ins, bytes and messages for each domain.", types=(METRICS,)
    )
    enable_user_metrics: bool = setting(
        BOOLEAN, False, "Also count commands and sign-ins of the most active users.", types=(METRICS,)
    )
    user_metrics_threshold: int = setting(
        integer(0, 1_000_000_000),
        1_000,
        "Commands and sign-ins in a worker from which a user is counted separately.",
        types=(METRICS,),
    )
    max_tracked_users: int = setting(
        integer(1, 100_000), 1_000, "Maximum number of such users in each worker.", types=(METRICS,)
    )
    hash_usernames: bool = setting(
        BOOLEAN,
        True,
        "Show users as the first 16 digits of the HMAC-SHA256 of their address, with api_key as the key.",
        types=(METRICS,),
    )
    jwt_secret: Secret | None = setting(
        SECRET,
        None,
        "Key that signs the tokens of users, with at least 32 characters. Default: one that all nodes with the "
        "same database share.",
        example="env:SORA_JWT_SECRET",
        types=(USER_API, "user_api_proxy"),
    )
    token_duration: float = setting(
        in_range(DURATION, 60, 7 * 86_400),
        3_600.0,
        "How long a token is valid. Until then its holder can exchange it for a new one.",
        types=(USER_API,),
    )
    session_duration: float = setting(
        in_range(DURATION, 60, DURATION_MAX),
        30 * 86_400.0,
        "How long tokens can be renewed before the user must sign in again.",
        types=(USER_API,),
    )
    password_changes: bool = setting(
        BOOLEAN, True, "Let users change their main password, also in webmail.", types=(USER_API,)
    )
    allowed_origins: tuple[str, ...] = setting(
        list_of(WEB_ORIGIN),
        (),
        "Origins of web pages on other hosts that may call the API (CORS). `*`: all. Default: only pages of this host.",
        example=["https://webmail.example.org"],
        types=(USER_API,),
    )
    webmail: bool | Path = setting(
        PAGE_FOLDER,
        False,
        "Serve a webmail page: true for sora's own, or the directory of another one that speaks JMAP.",
        example=True,
        types=(USER_API,),
    )
    max_unsubscribes: int = setting(
        integer(0, 100_000),
        100,
        "Mailing lists that an account may leave by one click in the webmail within an hour, in each worker.",
        types=(USER_API,),
    )
    max_size_request: int = setting(
        in_range(SIZE, 100_000), limits.JMAP_REQUEST_MAX, "Size of a JMAP request.", types=(USER_API,)
    )
    max_size_response: int = setting(
        in_range(SIZE, 1_000_000), limits.JMAP_RESPONSE_MAX, "Size of the answer to a JMAP request.", types=(USER_API,)
    )
    max_size_read: int = setting(
        in_range(SIZE, 1_000_000),
        limits.JMAP_READ_MAX,
        "Size of the messages and blobs that one JMAP request reads.",
        types=(USER_API,),
    )
    max_size_stored: int = setting(
        in_range(SIZE, 1_000_000),
        limits.JMAP_STORED_MAX,
        "Size of the messages and blobs that one JMAP request stores.",
        types=(USER_API,),
    )
    max_steps_in_request: int = setting(
        integer(1_000_000, 10**12),
        limits.JMAP_STEPS_MAX,
        "Work of one JMAP request. A step is about one condition for one message.",
        types=(USER_API,),
    )
    max_contacts: int = setting(
        integer(1, 200_000), limits.CONTACTS_MAX, "Contacts and groups of one account.", types=(USER_API,)
    )
    max_size_contact: int = setting(
        in_range(SIZE, 10_000), limits.CONTACT_SIZE_MAX, "Size of one contact, with its photo.", types=(USER_API,)
    )
    max_size_contacts: int = setting(
        in_range(SIZE, 10_000), limits.CONTACTS_SIZE_MAX, "Size of all contacts of one account.", types=(USER_API,)
    )
    max_calls_in_request: int = setting(
        integer(16, 10_000), limits.JMAP_CALLS_MAX, "Method calls in one JMAP request.", types=(USER_API,)
    )
    max_objects_in_get: int = setting(
        integer(500, 100_000), limits.JMAP_OBJECTS_MAX, "Objects in one JMAP `/get`.", types=(USER_API,)
    )
    max_objects_in_set: int = setting(
        integer(500, 100_000), limits.JMAP_OBJECTS_MAX, "Objects in one JMAP `/set`.", types=(USER_API,)
    )
    max_concurrent_requests: int = setting(
        integer(4, 10_000),
        limits.JMAP_CONCURRENT_REQUESTS_MAX,
        "JMAP requests of an account that are carried out at the same time. Further ones wait.",
        types=(USER_API,),
    )

    @property
    def listen_address(self) -> Address:
        """The listening address. Raises `ValueError` without `addr`."""
        return parse_address(self.addr)

    @property
    def counting_name(self) -> str:
        """The name under which nodes add up a user's connections. A proxy must not add those of its backends."""
        return f"{self.name} (proxy)" if self.type in PROXIES else self.name

    @property
    def backend_addresses(self) -> list[tuple[str, int | None]]:
        """The servers behind it: hosts in small letters, and ports if they are named."""
        addresses = []
        for address in self.remote_addrs:
            host, _, port = (
                address.rpartition(":") if not address.endswith("]") and ":" in address else (address, "", "")
            )
            addresses.append((host.strip("[]").lower(), int(port) if port else None))
        return addresses
