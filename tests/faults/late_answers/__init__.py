"""Clients change the same mail while a proxy delays each answer of PostgreSQL at random."""
