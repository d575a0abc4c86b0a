"""The base of tests that run `sora-admin` on a real database."""

from functools import partial
from pathlib import Path
from subprocess import CompletedProcess

from tests.integration.database import DatabaseTests
from tests.integration.serving import HOST, in_thread
from tests.support import warm

USER = "user@example.com"


class AdminCase(DatabaseTests):
    """Calls the commands against PostgreSQL."""

    timeout = 300

    async def _set_up(self) -> None:
        await super()._set_up()
        self.folder = Path(self.mktemp())
        self.folder.mkdir()
        self.objects = self.folder / "objects"
        self.config = self.folder / "config.toml"
        self.config.write_text(
            "[auth]\nbcrypt_cost = 10\n"
            f'[database]\nhosts = ["{self.settings.socket_dir}"]\nport = {self.settings.port}\n'
            f'name = "{self.settings.name}"\nallow_unsafe = true\n'
            '[storage]\nobjects = "objects"\n'
        )

    async def admin(self, *arguments: str, code: int = 0) -> str:
        words = ("sora-admin", *arguments, "--config", str(self.config))
        done: CompletedProcess[str] = await in_thread(partial(warm.run, *words, expect=code))
        return done.stdout


KEY = "your-secure-api-key-here"
TABLE = f"""
[servers.http_api]
start = true
addr = "{HOST}:0"
api_key = "{KEY}"
allowed_hosts = ["127.0.0.1", "10.0.0.0/8"]
"""
