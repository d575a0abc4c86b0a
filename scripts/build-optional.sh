#!/bin/sh
# Usage: build-optional.sh VENV
# Builds the two optional parts where that is possible: the compiled module, and python-ldap.
# Tries again only after the C sources have changed, or a compiler or headers were installed.
set -u
python=$1/bin/python stamp=$1/.compiled

headers=$("$python" -c 'import sysconfig; print(sysconfig.get_path("include"))')
tools=$(command -v cc; ls "$headers/Python.h" /usr/include/ldap.h /usr/include/sasl/sasl.h 2>/dev/null)
[ -z "$(find setup.py src/sora/core/octets -newer "$stamp" 2>&1)" ] && [ "$tools" = "$(cat "$stamp")" ] && exit

if [ -e "$headers/Python.h" ]; then
  "$python" setup.py -q build_ext --inplace
  "$python" -m pip install --quiet python-ldap
fi >/dev/null 2>&1
echo "$tools" > "$stamp"
