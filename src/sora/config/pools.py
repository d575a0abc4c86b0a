"""The sections of named pools: servers behind proxies that have the same mail."""

# ruff: noqa: RUF009  the calls declare attrs fields

from collections.abc import Iterable, Iterator
from pathlib import Path

import attrs

from sora.config.kinds import BOOLEAN, HOSTPORT, PATH, TEXT, integer, list_of
from sora.config.servers import ServerSection
from sora.config.setting import setting, table
from sora.config.storage import DatabaseSection, S3Section


@attrs.frozen(kw_only=True)
class BackendPoolSection:
    """A pool: backends that serve the same mail, under a name that accounts, lookups and cells use.

    Settings that begin with `remote_` replace those of the proxy, if they are set. The storage of a cell is needed
    only on hosts that administer all cells or answer Postfix's lookups.
    """

    name: str = setting(TEXT, "", "The name of the pool, and of its cell.", example="old")
    backends: tuple[str, ...] = setting(
        list_of(HOSTPORT), (), "The backends of this pool.", example=["old1.example.org"]
    )
    default: bool = setting(BOOLEAN, False, "Use this pool for proxies without remote_addrs.")
    remote_port: int | None = setting(integer(1, 65_535), None, "As for a proxy.", example=143)
    remote_tls: bool | None = setting(BOOLEAN, None, "As for a proxy.", example=True)
    remote_tls_use_starttls: bool | None = setting(BOOLEAN, None, "As for a proxy.", example=True)
    remote_tls_verify: bool | None = setting(BOOLEAN, None, "As for a proxy.", example=True)
    remote_tls_ca_file: Path | None = setting(PATH, None, "As for a proxy.", example="/etc/sora/old-ca.pem")
    remote_tls_cert_file: Path | None = setting(PATH, None, "As for a proxy.", example="/etc/sora/proxy.pem")
    remote_tls_key_file: Path | None = setting(PATH, None, "As for a proxy.", example="/etc/sora/proxy.key")
    remote_use_proxy_protocol: bool | None = setting(BOOLEAN, None, "As for a proxy.", example=True)
    objects: Path | None = setting(
        PATH, None, "The cell's storage.objects, if it has no S3 store.", example="/srv/sora/cell-two"
    )
    database: DatabaseSection | None = table(DatabaseSection, optional=True)
    s3: S3Section | None = table(S3Section, optional=True)

    def apply_to_proxy(self, server: ServerSection) -> ServerSection:
        """Return a proxy's settings with the backends of this pool."""
        own = {name: value for name, value in attrs.asdict(self, recurse=False).items() if name.startswith("remote_")}
        return attrs.evolve(
            server, remote_addrs=self.backends, **{name: value for name, value in own.items() if value is not None}
        )


def apply_default_pool(server: ServerSection, pools: Iterable[BackendPoolSection]) -> ServerSection:
    """Return a proxy's settings, with the backends of the default pool if it has none."""
    default = None if server.remote_addrs else next((pool for pool in pools if pool.default), None)
    return server if default is None else default.apply_to_proxy(server)


def find_pool_mistakes(pools: Iterable[BackendPoolSection]) -> Iterator[tuple[int, str]]:
    """Yield the errors of pools, each with the index of its pool."""
    names: set[str] = set()
    defaults = 0
    for number, pool in enumerate(pools):
        if not pool.name or pool.name in names:
            yield number, f"the name {pool.name} is taken" if pool.name else "needs a name"
        if not pool.backends:
            yield number, "must name at least one backend"
        if (pool.remote_tls_cert_file is None) != (pool.remote_tls_key_file is None):
            yield number, "remote_tls_cert_file and remote_tls_key_file must be set together"
        names.add(pool.name)
        defaults += pool.default
        if pool.default and defaults > 1:
            yield number, "is a second default pool, but only one is allowed"
