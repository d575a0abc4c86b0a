"""Stores new messages and uploads, one by one or in the batches of an import."""
