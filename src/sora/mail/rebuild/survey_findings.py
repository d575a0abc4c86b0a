"""The findings that a survey of the object store reports."""

import attrs

from sora.mail.rebuild.catalogue_listing import CatalogueListing


@attrs.define
class SurveyFindings:
    """The results of a survey, besides the plan."""

    listing: CatalogueListing = attrs.Factory(CatalogueListing)
    objects: int = 0
    deleted_count: int = 0
    """Bodies that had been deleted from all accounts."""
    source: str = ""
    """The names of the databases whose catalogue was read."""
    unreadable: list[str] = attrs.Factory(list)
    refusals: list[str] = attrs.Factory(list)
    """The objects that the catalogue lacks. They stop the survey, unless the operator accepts their loss."""
    notices: list[str] = attrs.Factory(list)
    has_unreadable_account: bool = False
    """Whether the record of an account is among the unreadable objects."""
    disputes: list[str] = attrs.Factory(list)
    """Contradictions between objects, which the operator must settle."""
    since: float = float("inf")
    """The catalogue knows nothing of objects that were stored before this time."""
    unclaimed: frozenset[str] = frozenset()
    """The bodies for which an earlier rebuild has found no owner."""
