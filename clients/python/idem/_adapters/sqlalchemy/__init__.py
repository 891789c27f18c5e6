"""The adapter for SQLAlchemy 2."""
