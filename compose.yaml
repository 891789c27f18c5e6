# PostgreSQL with idem, and Kafka with a topic, for a look on a laptop: docker compose up
# They share a network, so each of them and every program outside finds the other at localhost.
services:
  # An idle container owns that network, so that restarting postgres or kafka does not cut off the other.
  network:
    image: apache/kafka:4.4.0
    entrypoint: [tail, -f, /dev/null]
    init: true
    ports: ["127.0.0.1:5432:5432", "127.0.0.1:9092:9092"]
  postgres:
    build: .
    command: postgres -c shared_preload_libraries=idem -c idem.kafka_brokers=localhost:9092
    environment:
      POSTGRES_DB: shop
      POSTGRES_PASSWORD: shop
    network_mode: service:network
    # Without this condition, "up --wait" takes the exit of topic for a failure.
    depends_on:
      topic: {condition: service_completed_successfully}
    # The image's first server only sets up the database, and does not listen on TCP.
    healthcheck:
      test: [CMD, pg_isready, --host=127.0.0.1, --username=postgres]
      interval: 2s
      start_period: 3m
  kafka:
    image: apache/kafka:4.4.0
    network_mode: service:network
  topic:
    image: apache/kafka:4.4.0
    network_mode: service:network
    depends_on: [kafka]
    command: >
      /opt/kafka/bin/kafka-topics.sh --bootstrap-server localhost:9092
      --create --if-not-exists --topic shop.orders
    restart: on-failure
