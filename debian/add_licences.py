"""Adds the licences that bundled libraries lack: `python3 add_licences.py ROOT`.

The wheel of psycopg2 has no text for the libraries in it, and conda-forge's libuuid only that of other parts of its
source. Each gets the copyright file of Debian's package of the same project, which the build depends on.
"""

import re
import shutil
import sys
from pathlib import Path

DEBIAN_PACKAGES = {
    **dict.fromkeys(("libgssapi_krb5", "libk5crypto", "libkrb5", "libkrb5support"), "libkrb5-3"),
    **dict.fromkeys(("libcrypto", "libssl"), "openssl"),
    **dict.fromkeys(("liblber", "libldap"), "libldap-dev"),
    "libcom_err": "libcom-err2",
    "libcrypt": "libcrypt1",
    "libkeyutils": "libkeyutils1",
    "libpcre": "libpcre2-8-0",
    "libpq": "libpq5",
    "libsasl2": "libsasl2-dev",
    "libselinux": "libselinux1",
    "libuuid": "libuuid1",
}


def add_licences(root: Path, debian_docs: Path = Path("/usr/share/doc")) -> None:
    """Write a file for each project, and an index. Exits if a library is not known."""
    folder, own = root / "usr/share/doc/sora/licences", root / "usr/lib/sora"
    folder.mkdir(parents=True)
    index = []
    for file in sorted([*own.glob("lib/*/site-packages/psycopg2*.libs/*"), *own.glob("python/lib/libuuid.so.*.*")]):
        name = re.split("[-.]", file.name)[0]
        if name not in DEBIAN_PACKAGES:
            sys.exit(f"{file.name} has no licence: add it to debian/add_licences.py")
        shutil.copyfile(debian_docs / DEBIAN_PACKAGES[name] / "copyright", folder / DEBIAN_PACKAGES[name])
        index.append(f"/{file.relative_to(root)}: {DEBIAN_PACKAGES[name]}\n")
    (folder / "index").write_text("".join(index))


if __name__ == "__main__":
    add_licences(Path(sys.argv[1]))
