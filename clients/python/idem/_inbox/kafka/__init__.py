"""The Kafka clients of the consumer loop.  Each is imported only when it is used."""
