"""Each command and each operation that changes data is used by a step, or is listed here with a reason."""

import ast
from pathlib import Path

import click
from twisted.trial import unittest

from sora.admin.audit_rules import is_recorded_command
from sora.admin.cli import main
from sora.admin.manual import NAME, iterate_commands
from sora.administration.operations.table import OPERATIONS as ADMIN_OPERATIONS
from sora.servers.user_api.table import OPERATIONS as USER_OPERATIONS

READING_COMMANDS = (
    "accounts access; accounts list; accounts show; acl list; administrators list; affinity list; api-keys list; "
    "audit; auth-cache status; backends list; cache stats; cells list; cells show; check; cluster status; "
    "config check; organisations list; organisations show; "
    "config show; connections list; credentials list; credentials show; domains list; export-maildir; "
    "forwards list; forwards list-outside; forwards show; messages purge; messages removals; senders list; "
    "teams signature; "
    "groups list; health; mailboxes deleted; mailboxes list; masters list; masters uses; messages deleted; "
    "messages trace; migrate version; providers show; quota show; relay list; relay show; relay stats; "
    "second-factor show; send-as list; shared list; sieve check; sieve explain; sieve list; sieve log; sieve show; "
    "stats blocked; stats connection; teams list; teams show; throttle list; tls list; tls show; "
    "uploader status; version; webhooks list"
)
NOT_STEPS = {
    "changes nothing, although it is audited": (
        "affinity get; cache metrics; cluster members; completion; config grants; directory test; dns; manual; "
        "messages search; migrate down; relay destinations; web-server"
    ),
    "sets a host up or probes it; tests/documentation runs it with Postfix": (
        "quickstart; dkim activate; dkim prepare; domains remove"
    ),
    "changes the schema, which is always the newest here; tests/faults/test_migration.py has upgrades": (
        "migrate force; migrate up"
    ),
    "routes connections among several nodes of a cell, and a cell has one node here": (
        "affinity delete; affinity set; backends drain; backends maintenance; backends undrain; cluster leave; "
        "POST /affinity; DELETE /affinity; POST /cluster/leave; POST /proxy/backends/{backend}/drain; "
        "POST /proxy/backends/{backend}/maintenance; POST /proxy/backends/{backend}/undrain"
    ),
    "ends a doubt that the steps end in the database; test_ordinary_events.py runs it": "confirm-clock",
    "concerns certificates, which no account owns": (
        "tls delete; tls import; tls renew; POST /certificates/{name}/renew; DELETE /certificates/{name}; "
        "PUT /certificates/{name}"
    ),
    "needs another mail server or its files; tests/integration/clients has them": (
        "forwards import; import-files; import-maildir; migrate-dovecot; pull; mailboxes fix-utf7"
    ),
    "needs an OpenID provider or an authenticator app, which the installation lacks": (
        "providers main-passwords; providers release; second-factor require; POST /provider-links/release; "
        "DELETE /accounts/{email}/provider-links; PUT /domains/{domain}/main-passwords; "
        "PUT /domains/{domain}/second-factor"
    ),
    "gives rights to operators, and the model has one operator with all rights": (
        "administrators remove; administrators set; api-keys create; api-keys revoke; masters add; masters remove; "
        "POST /masters; DELETE /masters/{name}; POST /api-keys; DELETE /api-keys/{name}; "
        "PUT /administrators/{email}; DELETE /administrators/{email}"
    ),
    "concerns a domain as a whole; the model has one domain, without mailboxes or a quota of its own": (
        "accounts purge-domain; cells close; cells open; shared create; shared delete; DELETE /domains/{domain}; "
        "organisations create; POST /organisations; organisations set; PATCH /organisations/{domain}; "
        "organisations set-default; PUT /default-owner; "
        "POST /domains/{domain}/mailboxes; PATCH /domains/{domain}/quota; DELETE /domains/{domain}/quota"
    ),
    "passes an account or a group to or from the directory; in the model each keeps its origin": (
        "directory link; directory link-group; directory unlink; directory unlink-group"
    ),
    "changes what the model does not have: subscriptions of own mailboxes, automatic replies, names of scripts": (
        "sieve rename; PUT /vacation; DELETE /vacation; "
        "POST /mailboxes/{mailbox}/subscribe; POST /mailboxes/{mailbox}/unsubscribe"
    ),
    "acts on one queued message, and the test's relay takes all at once": (
        "relay delete; POST /relay/queue/{id}/retry; DELETE /relay/queue/{id}"
    ),
    "is another form of a command or an operation that is a step": (
        "POST /check; POST /mailboxes/acl/grant; POST /mailboxes/acl/revoke; PUT /accounts/{email}/quota; "
        "PATCH /groups/{group}"
    ),
    "concerns the one receiver of webhooks, which the checks add and resume": (
        "webhooks add; webhooks remove; POST /webhooks; PATCH /webhooks/{name}; DELETE /webhooks/{name}; "
        "POST /webhooks/{name}/test"
    ),
    "ends ways out that the model does not have; test_securing.py sets each of them on a real server": (
        "accounts end-access; accounts secure; POST /accounts/{email}/access/end; POST /accounts/{email}/secure"
    ),
    "applies rules and removals that the model does not have; test_domain_in_two_cells.py runs each on a real server": (
        "accounts auto-reply; accounts set-name; forwards allow-outside; forwards end-outside; "
        "forwards forbid-outside; messages remove; messages undo-removal; senders block; senders unblock; "
        "POST /messages/remove; POST /removals/{id}/undo; PATCH /domains/{domain}/blocked-senders; "
        "PUT /domains/{domain}/forward-ban; DELETE /accounts/{email}/outside-forward"
    ),
    "only moves and expunges as the steps of users do; test_tidying.py compares it with IMAP on generated conditions": (
        "messages delete; messages move; messages undo; POST /accounts/{email}/messages/delete; "
        "POST /accounts/{email}/messages/move; POST /accounts/{email}/runs/{run}/undo"
    ),
    "logs commands or ends a grace period, which the model lacks; test_client_activity.py runs each on a server": (
        "accounts debug; PUT /accounts/{email}/debug; DELETE /accounts/{email}/debug; "
        "POST /accounts/{email}/messages/purge"
    ),
    "ends one token; the steps end sign-ins by password or by account": "POST /auth/logout; DELETE /auth/sessions/{id}",
}


def list_commands() -> set[str]:
    return {typed.removeprefix(f"{NAME} ") for typed, one in iterate_commands(main) if not isinstance(one, click.Group)}


def list_changing_doors() -> set[str]:
    changing = list_commands() - set(READING_COMMANDS.split("; "))
    return changing | {f"{one.method} {one.path}" for one in (*ADMIN_OPERATIONS, *USER_OPERATIONS) if one.changes}


def list_used_doors() -> set[str]:
    """Return the doors with which a string in the steps or in the set-up begins."""
    folder = Path(__file__).parent
    trees = [ast.parse(path.read_text()) for path in (folder / "installation.py", *folder.glob("steps/*.py"))]
    texts = {node.value for tree in trees for node in ast.walk(tree) if isinstance(node, ast.Constant)}
    return {door for door in list_changing_doors() if any(f"{text} ".startswith(f"{door} ") for text in texts)}


class DoorTests(unittest.SynchronousTestCase):
    listed = frozenset(door for doors in NOT_STEPS.values() for door in doors.split("; "))

    def test_each_changing_command_and_operation_is_a_step_or_has_a_reason(self) -> None:
        outside = list_changing_doors() - list_used_doors() - self.listed
        self.assertEqual(sorted(outside), [], "add a step (docs/develop/system-test.md), or a reason to NOT_STEPS")

    def test_audit_trail_leaves_out_only_the_commands_that_read(self) -> None:
        left_out = list_commands() & {
            typed.removeprefix(f"{NAME} ") for typed, one in iterate_commands(main) if not is_recorded_command(one, {})
        }
        self.assertEqual(
            sorted(left_out), sorted(READING_COMMANDS.split("; ")), "only a reading command may have @reads_only"
        )

    def test_no_reason_is_given_for_a_step_or_for_something_that_does_not_exist(self) -> None:
        self.assertEqual(sorted(self.listed - (list_changing_doors() - list_used_doors())), [])
