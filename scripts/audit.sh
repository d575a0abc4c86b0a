#!/bin/sh
# Usage: audit.sh PYTHON
# Checks the libraries of the Debian package. Exit code 1: one has a known vulnerability, or the support of OpenSSL
# ends soon; 75: nothing is known.
tools=build/audit-tools
report=$tools/report.txt

give_up() {
  echo "the libraries were NOT checked: $1" >&2
  exit 75
}

"$tools/bin/python" -c 'import pip_audit' 2>/dev/null ||
  { $1 -m venv --clear "$tools" && "$tools/bin/python" -m pip install --quiet --disable-pip-version-check pip-audit; } ||
  give_up "pip-audit cannot be installed"

# Answers from an earlier run could hide a new advisory, or an outage.
rm -rf "$tools/cache"
if "$tools/bin/python" -m pip_audit --strict --disable-pip --progress-spinner off --cache-dir "$tools/cache" \
  --requirement requirements/run.txt --requirement requirements/txpostgres.txt > "$report" 2>&1; then
  cat "$report"
  "$tools/bin/python" -B -c 'from scripts.fetch_python import check_support; check_support()'
elif grep -q '^Found [0-9]* known vulnerabilit' "$report"; then
  cat "$report"
  echo "SECURITY.md says how to build a package with corrected libraries."
  exit 1
else
  give_up "the advisories cannot be read: $(tail -n 1 "$report")"
fi
