"""Random actions on a server in memory, compared with the model (V1, V11, V12)."""

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.internet.defer import Deferred
from twisted.trial import unittest

from tests.model.actions import ACTIONS, FREQUENT_ACTIONS, Action
from tests.model.run import run_in_memory
from tests.support.long import long_test

ACTION_LISTS = st.lists(
    st.tuples(
        st.sampled_from([*FREQUENT_ACTIONS, *ACTIONS]), st.integers(0, 2), st.integers(0, 255), st.integers(0, 255)
    ),
    max_size=60,
)


class ModelTests(unittest.SynchronousTestCase):
    """Transports are in memory, and the store blocks, so nothing is delayed."""

    # Covers V1 of docs/develop/test-cases.md.
    @settings(deadline=None, max_examples=12)
    @given(ACTION_LISTS)
    def test_server_behaves_like_the_reference_model_under_random_client_commands(self, actions: list[Action]) -> None:
        self.successResultOf(Deferred.fromCoroutine(run_in_memory(actions)))

    @long_test
    @settings(deadline=None, max_examples=60)
    @given(ACTION_LISTS)
    def test_server_behaves_like_the_reference_model_in_more_runs(self, actions: list[Action]) -> None:
        self.successResultOf(Deferred.fromCoroutine(run_in_memory(actions)))
