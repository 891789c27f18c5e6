"""Idempotent requests, external calls, and the recovery of calls."""
