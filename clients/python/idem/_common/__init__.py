"""What all other layers use.  It knows nothing of transactions."""
