"""Judges generated organisations by the model of routes: `python -m tests.system.routes $(seq 20)`."""

import argparse
import sys
from collections import Counter
from itertools import batched
from pathlib import Path

from tests.support import warm
from tests.system.routes.generator import OrganisationGenerator
from tests.system.routes.host import RouteHost
from tests.system.routes.laws import Finding
from tests.system.routes.organisation import Organisation, format_briefly
from tests.system.routes.shrinking import shrink_organisation
from tests.system.routes.site import Site

_AT_ONCE = 5
"""Organisations that wait for the queue together."""


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="python -m tests.system.routes", description=__doc__)
    parser.add_argument("seeds", type=int, nargs="+", help="each gives one organisation with four letters")
    parser.add_argument("--cells", action="store_true", help="spread the accounts over two cells")
    parser.add_argument("--workers", type=int, default=0, help="of each node (default: a single process)")
    parser.add_argument("--shrink", type=int, default=1, metavar="N", help="shrink the first N findings (default: 1)")
    parser.add_argument("--checkout", type=Path, help="test the sora of another checkout, which has its own .venv")
    return parser.parse_args()


def _print_findings(title: str, site: Site, findings: list[tuple[int, Finding]]) -> None:
    print(f"{title}: {format_briefly(site.organisation)}")
    for number, (law, text) in findings:
        print(f"    {law}, letter {number}, {text}")


def _shrink(host: RouteHost, organisation: Organisation, letter: int, law: str) -> None:
    def fails(smaller: Organisation) -> bool:
        [(_, findings)] = host.judge([smaller])
        return any(finding.law == law for _, finding in findings)

    [(site, findings)] = host.judge([shrink_organisation(organisation, letter, fails)])
    _print_findings("shrunk", site, findings)
    for way, message in site.sent[0].items():
        print(f"    {way}: {dict(message.effects)} {[answer[:3] for answer in message.answers.values()]}")


def main() -> int:
    options = _parse_options()
    sys.stdout.reconfigure(line_buffering=True)
    warm.use_own_template(options.checkout / ".venv/bin/python" if options.checkout else Path(sys.executable))
    host, broken_laws, message_count = RouteHost(has_cells=options.cells, workers=options.workers), Counter(), 0
    try:
        host.start()
        for seeds in batched(options.seeds, _AT_ONCE):
            organisations = [OrganisationGenerator(seed, has_cells=options.cells).generate() for seed in seeds]
            for seed, (site, findings) in zip(seeds, host.judge(organisations), strict=True):
                message_count += len(site.messages)
                if not findings:
                    continue
                _print_findings(f"seed {seed}", site, findings)
                broken_laws.update({finding.law for _, finding in findings})
                if options.shrink > 0:
                    options.shrink -= 1
                    _shrink(host, site.organisation, findings[0][0], findings[0][1].law)
    finally:
        host.stop()
    print(f"{len(options.seeds)} organisations, {message_count} messages; findings by law: {dict(broken_laws)}")
    return 1 if broken_laws else 0


if __name__ == "__main__":
    sys.exit(main())
