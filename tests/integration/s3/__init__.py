"""Tests of the S3 client, and the servers for them."""
