"""A transaction that really commits, its guards, and what it needs of a database library."""
