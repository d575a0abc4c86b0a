"""The tests, for Twisted's trial. docs/develop/tests.md says how to run and write them."""

import gc
import sys

# Looking for garbage after each 700 objects, as Python does, takes a twentieth of the time of tests.
gc.set_threshold(5_000)

# The programs in this package, such as `tests.ci`, run without trial.
if "twisted.trial" in sys.modules:
    from tests.support.trial_setup import set_up_trial

    set_up_trial()
