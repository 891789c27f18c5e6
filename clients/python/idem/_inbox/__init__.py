"""The inbox's steps, and the consumer loop that takes them."""
