"""Runs `twistd` for `make run`, so that Ctrl-C during the imports ends it without a traceback.

The imports take seconds on a busy computer. The server installs its own handler before it opens anything.
"""

import signal

if __name__ == "__main__":
    signal.signal(signal.SIGINT, signal.SIG_DFL)

    from twisted.scripts.twistd import run

    run()
