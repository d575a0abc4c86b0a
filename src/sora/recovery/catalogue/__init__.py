"""The reader of the catalogue, which releases up to schema 91 have written into the object store. It is frozen.

Their buckets must open as they always did, so this package gets no further rules. It reads only into a new database:
an empty one, one with accounts that the operator has made in advance, or one that an earlier run has half filled. It
writes nothing below `catalogue/`. The database has the progress, and the catalogue stays until `remains.py` removes it.

    layout.py, formats.py            the keys and the contents of the objects
    survey.py, labels.py, plan.py    step 1: what the object store proves goes into a plan
    accounts.py, mailboxes.py        step 2: the plan goes into the database
    bodies.py                        step 3: bodies without a known mailbox go into the recovery folder
    rebuild.py                       runs the steps
"""
