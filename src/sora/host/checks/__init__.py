"""Tests a mail service from end to end, and names the next step for each finding."""
