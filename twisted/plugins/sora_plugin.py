"""The commands of `twistd`: `sora` runs all configured servers, `sora-TYPE` only the servers of one type."""

from collections.abc import Callable
from functools import partial

from twisted.application.service import IService, ServiceMaker
from twisted.python.reflect import namedAny


class OneTypeServiceMaker(ServiceMaker):
    """A `twistd` command that runs only the servers of one type."""

    def __init__(self, name: str, server_type: str, description: str) -> None:
        command = f"sora-{server_type.replace('_', '-')}"
        super().__init__(f"sora {name}", "sora.tap", f"A mail store: {description} only.", command)
        self.server_type = server_type

    @property
    def makeService(self) -> Callable[..., IService]:
        """Return the function that builds the service from the command's options."""
        return partial(namedAny("sora.tap.makeService"), only=self.server_type)


sora = ServiceMaker("sora", "sora.tap", "A mail store: everything the configuration names.", "sora")
sora_imap = OneTypeServiceMaker("IMAP", "imap", "its IMAP servers")
sora_lmtp = OneTypeServiceMaker("LMTP", "lmtp", "its LMTP servers")
sora_managesieve = OneTypeServiceMaker("ManageSieve", "managesieve", "its ManageSieve servers")
sora_pop3 = OneTypeServiceMaker("POP3", "pop3", "its POP3 servers")
sora_acme = OneTypeServiceMaker("ACME", "acme", "what answers certificate authorities")
sora_dovecot_auth = OneTypeServiceMaker("Dovecot auth", "dovecot_auth", "its servers for sign-ins by SMTP")
sora_milter = OneTypeServiceMaker("milter", "milter", "its servers that check outgoing mail for Postfix")
sora_policy = OneTypeServiceMaker("policy", "policy", "its servers for Postfix's policy questions")
sora_socketmap = OneTypeServiceMaker("socketmap", "socketmap", "its servers for lookups by Postfix")
sora_imap_proxy = OneTypeServiceMaker("IMAP proxy", "imap_proxy", "its IMAP proxies")
sora_lmtp_proxy = OneTypeServiceMaker("LMTP proxy", "lmtp_proxy", "its LMTP proxies")
sora_managesieve_proxy = OneTypeServiceMaker("ManageSieve proxy", "managesieve_proxy", "its ManageSieve proxies")
sora_pop3_proxy = OneTypeServiceMaker("POP3 proxy", "pop3_proxy", "its POP3 proxies")
