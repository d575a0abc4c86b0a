"""Checks the section [s3] or [backup.s3] before its bucket is opened."""

from pathlib import Path
from urllib.parse import urlsplit

from sora.config.storage import S3Section


def find_s3_complaints(section: S3Section) -> list[str]:
    """Return all errors in a section that the kinds of its single settings do not exclude."""
    try:
        url = urlsplit(section.url)
        port = url.port
    except ValueError:
        return ["endpoint must be an http:// or https:// URL"]
    checks = [
        (
            url.scheme in ("http", "https") and bool(url.hostname) and port != 0,
            "endpoint must be an http:// or https:// URL",
        ),
        (url.scheme != "http" or section.disable_tls, "endpoint does not use TLS; set disable_tls to accept that"),
        (not url.path.strip("/") and not url.query, "endpoint must not have a path"),
        (bool(section.bucket), "bucket is missing"),
        (
            (section.access_key is None) == (section.secret_key is None),
            "access_key and secret_key must be set together",
        ),
        (
            section.ca_file is None or _has_certificate(section.ca_file),
            "ca_file cannot be read or holds no certificate",
        ),
        (section.kms_key_id is None or section.sse == "aws:kms", "kms_key_id needs sse aws:kms"),
        (section.multipart_threshold >= section.part_size, "multipart_threshold must be at least part_size"),
        (section.deadline >= section.timeout, "deadline must be at least timeout"),
    ]
    return [complaint for good, complaint in checks if not good]


def _has_certificate(path: Path) -> bool:
    try:
        return b"-----BEGIN CERTIFICATE-----" in path.read_bytes()
    except OSError:
        return False
