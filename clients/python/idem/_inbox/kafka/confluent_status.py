"""What confluent-kafka tells no callback: whether it is in its group, and whether its topics exist."""

import json
import logging
import math
import time
from typing import Any

from confluent_kafka import Consumer, KafkaException

from idem._inbox.consumer import ConsumerLoop

log = logging.getLogger('idem')

STATISTICS_MS = 2000
METADATA_SECONDS = 1
RECHECK_SECONDS = 10  # while a topic is missing


class GroupStatistics:
    """With group.protocol=consumer, only the statistics tell of an empty assignment, or of brokers that are away."""

    def __init__(self, config: dict[str, Any]) -> None:
        own_interval = int(config.get('statistics.interval.ms', 0))  # the application's statistics stay as they are
        self.own_callback = config.get('stats_cb') if own_interval else None
        self.settings = {'statistics.interval.ms': own_interval or STATISTICS_MS, 'stats_cb': self.receive}
        self.is_fresh = False
        self.has_coordinator = False

    def receive(self, statistics: str) -> None:
        self.has_coordinator = json.loads(statistics).get('cgrp', {}).get('state') == 'up'
        self.is_fresh = True
        if self.own_callback:
            self.own_callback(statistics)

    def take_is_in_group(self) -> bool:
        self.is_fresh = False
        return self.has_coordinator


class TopicCheck:
    """Looks for the topics at the start, after each rebalance, and again while one is missing."""

    def __init__(self, loop: ConsumerLoop) -> None:
        self.loop = loop
        self.names = {topic for topic in loop.topics if not topic.startswith('^')}  # a pattern may match none
        self.due = 0.0
        loop.health.begin('topics', 'waiting_for_kafka')

    def repeat(self) -> None:
        self.due = 0.0

    def run_if_due(self, consumer: Consumer) -> None:
        if time.monotonic() < self.due:
            return
        self.due = time.monotonic() + RECHECK_SECONDS
        missing = self.names - {partition.topic for partition in consumer.assignment()}
        try:
            if missing:  # a request by name could create the topic
                missing -= consumer.list_topics(timeout=METADATA_SECONDS).topics.keys()
        except KafkaException as error:
            log.warning('Kafka: could not list the topics: %s', error)
            self.loop.set_missing_topics(self.loop.missing_topics)  # a slow listing is no missing topic
            return
        self.loop.set_missing_topics(missing)
        if not missing:
            self.due = math.inf
