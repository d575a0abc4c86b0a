"""Judges the published DNS records of a mail domain, for `doctor` and for the admin page."""
