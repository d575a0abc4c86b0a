"""The journal: every change of the database, in the object store, a few seconds later.

A base has all rows at one moment. A segment has the rows that changed since the segment before it, read from one
snapshot. So a base and the segments up to any one are the database at one moment, and nothing is ever inferred.
docs/design/recovery.md has the rules.
"""
