#!/bin/sh
# Usage: venv-fits.sh VENV [PYTHON]
# Succeeds if the virtual environment belongs to this checkout, and was made by PYTHON if that is given.
venv=$1 python=$2

# An environment contains absolute paths, so it does not work after the checkout was moved.
[ "$(cat "$venv"/lib/python3*/site-packages/sora-checkout.pth 2>/dev/null)" = "$(pwd -P)" ] || exit 1

identity='import sys; print(sys.base_prefix, sys.version)'
[ -z "$python" ] || [ "$("$venv/bin/python" -c "$identity" 2>/dev/null)" = "$($python -c "$identity" 2>/dev/null)" ]
