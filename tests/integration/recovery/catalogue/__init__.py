"""Tests of the frozen reader of catalogues, on buckets that an earlier release has written."""
