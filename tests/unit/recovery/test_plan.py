"""The plan of a restore, from facts alone."""

from typing import Any

import attrs

from sora.recovery.errors import BackupFailed
from sora.recovery.journal.comparison import HistoryRelation
from sora.recovery.restore.plan import (
    RestorePlan,
    RestoreSituation,
    RestoreTarget,
    RestoreWishes,
    StateOffer,
    StateSearch,
    choose_search,
    needs_last_segment,
    plan_restore,
)
from sora.recovery.restore.state_choice import LATEST, choose_backup
from sora.recovery.restore.take_over import LaterMail
from tests.unit.recovery.memory_backups import MemoryBackupCase


def pick_fields(kind: type, values: dict[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in values.items() if name in attrs.fields_dict(kind)}


class RestorePlanTests(MemoryBackupCase):
    """Each case differs by some facts from `restore --replace` of the database that has made the backup."""

    def setUp(self) -> None:
        super().setUp()
        self.back_up(0)
        self.state = self.wait(choose_backup(self.repository, None)).source

    def make_situation(self, **changes: Any) -> RestoreSituation:
        values = {"replace": True, "accounts": 1, "is_sora": True, "name": self.state.database} | changes
        facts = attrs.evolve(self.facts, **pick_fields(type(self.facts), values))
        return RestoreSituation(
            wishes=RestoreWishes(**pick_fields(RestoreWishes, values)),
            target=RestoreTarget(facts=facts, **pick_fields(RestoreTarget, values)),
            backup=self.state,
            **pick_fields(RestoreSituation, values),
        )

    def make_plan(self, **changes: Any) -> RestorePlan:
        offer = StateOffer(state=self.state, **pick_fields(StateOffer, changes))
        return plan_restore(self.make_situation(**changes), offer)

    def test_state_is_sought_where_the_table_says(self) -> None:
        for changes, search in (
            ({}, StateSearch.LAST_BACKUP),
            ({"accounts": 0}, StateSearch.EVERYWHERE),
            ({"at": LATEST}, StateSearch.EVERYWHERE),
            ({"name": "another"}, StateSearch.PLACE),
            ({"place": HistoryRelation.BEHIND}, StateSearch.PLACE),
            ({"place": HistoryRelation.PARTED}, StateSearch.PLACE),
            ({"loaded_moment": self.state.moment}, StateSearch.LAST_BACKUP),
        ):
            self.assertIs(choose_search(self.make_situation(**changes)), search, changes)

    def test_steps_follow_from_the_facts(self) -> None:
        for changes, actions in (
            ({}, "SAVE LOAD TAKE_OVER"),
            ({"accounts": 0, "replace": False}, "LOAD TAKE_OVER"),
            ({"has_newer_schema": True, "with_later_mail": False}, "LOAD TAKE_OVER"),
            ({"loaded_moment": self.state.moment, "replace": False}, "TAKE_OVER"),
            ({"accounts": 0, "latest_in_place": self.state}, "LOAD TAKE_OVER LOAD TAKE_OVER"),
            ({"is_rehearsal": True}, "LOAD REHEARSE"),
            ({"may_survive": True, "replace": False}, "COPY_BODIES"),
        ):
            self.assertEqual([step.action.name for step in self.make_plan(**changes).steps], actions.split(), changes)

    def test_only_the_latest_state_needs_the_last_segment(self) -> None:
        self.assertTrue(needs_last_segment(self.make_situation(at=LATEST)))
        self.assertFalse(needs_last_segment(self.make_situation()))

    def test_later_mail_is_named_only_if_there_may_be_some(self) -> None:
        self.assertIn("later mail", self.make_plan(has_later_state=True).describe_steps()[-1])
        self.assertNotIn("later mail", self.make_plan().describe_steps()[-1])

    def test_each_obstacle_is_refused_with_its_reason(self) -> None:
        for changes, reason in (
            ({"replace": False}, "--replace replaces all"),
            ({"connections": ["node"]}, "other connections, from node"),
            ({"foreign_tables": ["users"]}, "move users to another schema"),
            ({"has_newer_schema": True}, "newer version.*--without-later-mail"),
            ({"store": HistoryRelation.IN_USE}, "is using this object store"),
            ({"place": HistoryRelation.IN_USE}, "still copies its mail"),
            ({"place": HistoryRelation.PARTED, "at": LATEST}, "have different mail"),
            ({"loaded_moment": LATEST}, "another restore"),
            ({"skipped_backups": ["damaged"]}, f"--at {self.state.backup.name}"),
            ({"merge_obstacle": "damaged"}, "nothing was changed: damaged"),
            ({"cell": "two", "name": "another"}, "cannot replace the cell two"),
        ):
            with self.assertRaisesRegex(BackupFailed, reason):
                self.make_plan(**changes)

    def test_cell_is_replaced_only_by_itself_and_postpones_its_later_mail(self) -> None:
        self.assertIn("directory anew", self.make_plan(cell="one").warnings[0])
        self.state.facts.cell = "one"
        plan = self.make_plan(cell="one")
        self.assertIn("cells sync", plan.warnings[0])
        self.assertIs(plan.steps[-1].later_mail, LaterMail.POSTPONED)
        for changes in ({"cell": "two"}, {"selected_cell": "two"}):
            with self.assertRaisesRegex(BackupFailed, "cannot replace the cell two"):
                self.make_plan(**changes)
