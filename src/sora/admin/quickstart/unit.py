"""Writes the systemd units.

`python -m sora.admin.quickstart.unit FILE` writes the server's unit for an installation in `/opt/sora`. With
`--package FOLDER` it writes all units of the Debian package.
"""

import sys
from pathlib import Path

from sora.host.setup.unit import make_package_units, make_unit

if __name__ == "__main__":
    if sys.argv[1] == "--package":
        Path(sys.argv[2]).mkdir(parents=True, exist_ok=True)
        for name, text in make_package_units().items():
            Path(sys.argv[2], name).write_text(text, "utf-8")
    else:
        Path(sys.argv[1]).write_text(make_unit(), "utf-8")
