"""Records how a store differs from AWS, as learned from its responses. Each difference is logged once."""

from enum import Enum

from twisted.logger import Logger

log = Logger()


class StorePeculiarity(Enum):
    """A difference from AWS, and its consequence."""

    NO_CHECKSUMS = "it refuses x-amz-checksum-sha256: Content-MD5 is sent instead"
    OTHER_TAGS = "its ETags are not the MD5 of what was sent: the length is asked for after each upload"
    SINGLE_DELETES = "it deletes objects only one by one"
    NO_PARTS = "it takes no uploads in parts: large messages are sent in one"
    BY_PATH = "the bucket has no host name of its own: it is named in the path, as with path_style = true"
    LISTS_ANEW = "it begins each listing at the first object (start-after is ignored), which makes checks slower"
    OTHER_TIME = "its clock and that of this machine are minutes apart: requests are signed with its time"

    VERSIONS = "it keeps old versions: deleted mail stays, and is billed, until a lifecycle rule removes those"


class StorePeculiarities:
    """The known differences of one store from AWS."""

    def __init__(self) -> None:
        self._known: dict[StorePeculiarity, None] = {}

    def __contains__(self, way: StorePeculiarity) -> bool:
        return way in self._known

    def learn(self, way: StorePeculiarity) -> None:
        """Record a difference, and log it if it is new."""
        if way not in self._known:
            self._known[way] = None
            log.info("about the object store: {way}", event="store-way", way=way.value)

    def list_descriptions(self) -> list[str]:
        """Return a sentence for each difference, in the order in which they were learned."""
        return [peculiarity.value for peculiarity in self._known]
