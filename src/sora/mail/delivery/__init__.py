"""Delivers incoming messages: finds the recipients, follows their forwards, and stores the copies."""
