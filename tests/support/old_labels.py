"""Object labels as earlier versions have written them. These octets must stay readable."""

from sora.storage.seal import KeyRing

NAME = "global/00/a"
LABEL = '[{"account":"ann@example.org"}]'
RING = KeyRing([bytes(range(32))])
SEALED_LABEL = (
    "iXNvcmEtUzHgLbTr10uFNanSTT0Dr1pNi7ADguNlegMBp0dTes+PPizOA5zESxtxAAAAAAAAAV7tVuoEs247fZkVaQl+y5/yjJ4CtGdERz1p06WG"
    "gmAZLuVhV1pUDnFph7EyM4D2LOJ2Au56APFCx4oQ+q8X6o6bnZ5kIQlOcRnuMmQgKjD8IIWMJebS1QsqA6szfS1zda3e49dz8qbhYI9oz1BjQhSY"
    "DtxamjHDHrVbopkrjk4N4e51tSPu50DkWxi7Rtc7RbjUmc6JgO4SRm+wBppggmcwSw6kt54OMd0SB6I+8jgnLQeVBY+HBETzans0I9sg3nyG9Wcw"
    "DXpYZpH5l93alRr9OTOnryJBc0/G6yWxrhvWPqpwS9Kl1hhZQ3e+M1+zk5hIIjEswxdqKOB+HdlXmJR7JAaNDVDSCDog3YwNUuPZmMYJu8oxDbLD"
    "RQY73PCfsDOgsvOUnUppWsQQqJlm5ic2MsdHTXhh+9IThaVAEVwca6pqUDnzarBuQDgzPKCfwYLgcu99UHGLe79JYeI9/neVE13uapkFwnXWCp1a"
    "od0="
)
"""`LABEL` of the object `NAME`, sealed with `RING`."""
PACK_KEY = "pack/00/" + "0" * 30
PACKED_KEYS = [f"{PACK_KEY}/0+3+6/{NAME}", f"{PACK_KEY}/3+3+6/global/00/b"]
LABELLED_PACK = (
    b'onetwo[["global/00/a",0,3,"[{\\"account\\":\\"ann@example.org\\"}]"],["global/00/b",3,3,""]]'
    b"\x00\x00\x00\x00\x00\x00\x00R\x89soraP-1"
)
"""A pack with the bodies `one`, which has `LABEL`, and `two`."""
UNLABELLED_PACK = b'onetwo[["global/00/a",0,3,""],["global/00/b",3,3,""]]\x00\x00\x00\x00\x00\x00\x00/\x89soraP-1'
PACK_WITH_SEALED_LABEL = (
    b'onetwo[["global/00/a",0,3,"'
    + SEALED_LABEL.encode()
    + b'"],["global/00/b",3,3,""]]\x00\x00\x00\x00\x00\x00\x02c\x89soraP-1'
)
LABEL_FILE = b'global/00/a [{"account":"ann@example.org"}]\n'
"""The file of one day in the folder `labels` of a directory store."""
