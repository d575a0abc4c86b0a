"""Writes a web page for users with the settings to enter, and a form that downloads Apple's profile."""

from html import escape
from typing import Final

from sora.core.network.mail_service import IMAP, POP3, SUBMISSION
from sora.protocols.autoconfig.offer import AutoconfigOffer

CONTENT_SECURITY_POLICY: Final = (
    "default-src 'none'; style-src 'unsafe-inline'; form-action 'self'; frame-ancestors 'none'"
)
"""The Content-Security-Policy of the page."""
_PROTOCOL_NAMES: Final = {IMAP: "IMAP", POP3: "POP3", SUBMISSION: "SMTP (to send)"}

_PAGE_TEMPLATE: Final = """<!DOCTYPE html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width">
<title>{title}</title>
<style>body {{ font: 1em/1.5 sans-serif; max-width: 40em; margin: 2em auto; padding: 0 1em }}
th, td {{ text-align: left; padding-right: 1.5em }}</style>
<h1>{title}</h1>
{webmail}<p>Most mail programs set themselves up: enter your address and your password.</p>
<h2>iPhone, iPad and Mac</h2>
<form action="/apple.mobileconfig">
<label>Your address <input type="email" name="email" required></label>
<button>Get the profile</button>
</form>
<p>Then open it in the settings, which ask for your password.</p>
<h2>By hand</h2>
<table>
<tr><th>Protocol<th>Server<th>Port<th>Security
{rows}
</table>
<p>The user name is your whole address.</p>
{more}</html>
"""


def make_page(offer: AutoconfigOffer) -> bytes:
    """Return the page in HTML."""
    rows = [
        f"<tr><td>{_PROTOCOL_NAMES[service.protocol]}<td>{escape(service.host)}"
        f"<td>{service.port}<td>{'SSL/TLS' if service.tls else 'STARTTLS'}"
        for service in offer.find_services(IMAP, POP3, SUBMISSION)
    ]
    more = ""
    if offer.documentation is not None:
        more = f'<p><a href="{escape(offer.documentation)}">More about this</a></p>\n'
    title = "Set up mail" if offer.display_name is None else f"Set up mail: {offer.display_name}"
    webmail = "" if offer.webmail is None else f'<p><a href="{escape(offer.webmail)}">Open the webmail</a></p>\n'
    return _PAGE_TEMPLATE.format(title=escape(title), rows="\n".join(rows), webmail=webmail, more=more).encode()
