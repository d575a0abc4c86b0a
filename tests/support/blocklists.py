"""Imitates the DNS with its blocklists, for a network namespace or a container. It needs only Twisted.

    python3 blocklists.py answering ADDRESS...    # all name servers of the internet, for Unbound
    python3 blocklists.py refusing ADDRESS...     # a public resolver, which the lists refuse

It prints `listening` when it has port 53. `make_unbound_settings` leads Unbound there instead of to the root servers.
"""

# ruff: noqa: T201  this is a program
import select
import socket
import sys
from typing import Any, Final

from twisted.names import dns

LISTED_CLIENT: Final = "198.51.100.66"
LISTED_DOMAIN: Final = "listed-example.com"
GOOD_CLIENT: Final = "198.51.100.7"
"""The only client that may send for `strict-example.com`, which has `p=reject`, and `mild-example.com` (`p=none`)."""
RELAYING_CLIENT: Final = "198.51.100.9"
RELAYING_DOMAIN: Final = "relaying-example.net"
"""Has a mailing list, forwards and a web site on that client."""
ENTRIES: Final = {
    "2.0.0.127.zen.spamhaus.org": ["127.0.0.2", "127.0.0.4", "127.0.0.10"],
    "dbltest.com.dbl.spamhaus.org": ["127.0.1.2"],
    "test.uribl.com.multi.uribl.com": ["127.0.0.14"],
    "test.surbl.org.multi.surbl.org": ["127.0.0.126"],
    "66.100.51.198.zen.spamhaus.org": ["127.0.0.3"],
    f"{LISTED_DOMAIN}.dbl.spamhaus.org": ["127.0.1.2"],
}
REFUSALS: Final = {".spamhaus.org": "127.255.255.254", ".uribl.com": "127.0.0.1", ".surbl.org": "127.0.0.1"}
_TEXTS: Final = {
    LISTED_DOMAIN: f"v=spf1 ip4:{LISTED_CLIENT} -all",
    "strict-example.com": f"v=spf1 ip4:{GOOD_CLIENT} -all",
    "mild-example.com": f"v=spf1 ip4:{GOOD_CLIENT} -all",
    "cautious-example.com": f"v=spf1 ip4:{GOOD_CLIENT} ~all",
    RELAYING_DOMAIN: f"v=spf1 ip4:{RELAYING_CLIENT} -all",
    "_dmarc.cautious-example.com": "v=DMARC1; p=quarantine",
    "_dmarc.strict-example.com": "v=DMARC1; p=reject",
    "_dmarc.mild-example.com": "v=DMARC1; p=none",
}
_ROOT_SERVER: Final = b"a.root-servers.net"
_TTL: Final = 60
_dns: Any = dns


def make_unbound_settings(address: str) -> str:
    """Return a file for `/etc/unbound/unbound.conf.d` with which this address stands for the root servers."""
    return f'server:\n  do-not-query-localhost: no\nstub-zone:\n  name: "."\n  stub-addr: {address}\n'


def answer_query(query: bytes, own_address: str, *, refuses: bool) -> bytes:
    """Return the answer to a DNS query."""
    message = _dns.Message()
    message.fromStr(query)
    [question] = message.queries
    name = str(question.name).lower()
    refusals = [code for zone, code in REFUSALS.items() if refuses and name.endswith(zone)]
    records = [_dns.Record_A(address) for address in refusals or ENTRIES.get(name, [])]
    if name in _TEXTS:
        records.append(_dns.Record_TXT(_TEXTS[name].encode()))
    if "." not in name:
        records.append(_dns.Record_SOA(_ROOT_SERVER, b"admin.example"))
    if not name:
        records.append(_dns.Record_NS(_ROOT_SERVER))
    if question.name.name == _ROOT_SERVER:
        records.append(_dns.Record_A(own_address))
    message.answer = message.auth = 1
    message.recAv, message.rCode, message.additional = int(refuses), dns.OK if records else dns.ENAME, []
    message.answers = [
        dns.RRHeader(question.name.name, one.TYPE, ttl=_TTL, payload=one)
        for one in records
        if question.type == one.TYPE
    ]
    if not name:
        message.additional = [dns.RRHeader(_ROOT_SERVER, ttl=_TTL, payload=_dns.Record_A(own_address))]
    return bytes(message.toStr())


if __name__ == "__main__":
    is_refusing = {"answering": False, "refusing": True}[sys.argv[1]]
    servers = []
    for listening in sys.argv[2:]:
        servers.append(socket.socket(socket.AF_INET, socket.SOCK_DGRAM))
        servers[-1].bind((listening, 53))
    print("listening", flush=True)
    while True:
        for server in select.select(servers, [], [])[0]:
            datagram, client = server.recvfrom(4096)
            server.sendto(answer_query(datagram, server.getsockname()[0], refuses=is_refusing), client)
