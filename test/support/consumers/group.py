"""For the group with its topic's name, prints the members that have partitions, how many have joined, and the lags.

Usage: group.py BROKERS TOPIC PARTITIONS
"""

import json
import sys

from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.admin import AdminClient

brokers, topic, partitions = sys.argv[1:]
admin = AdminClient({'bootstrap.servers': brokers})
group = admin.describe_consumer_groups([topic])[topic].result()
observer = Consumer({'bootstrap.servers': brokers, 'group.id': topic})     # it never joins
offsets = observer.committed([TopicPartition(topic, number) for number in range(int(partitions))])
print(json.dumps({'members': sorted(member.member_id for member in group.members if member.assignment.topic_partitions),
                  'joined': len(group.members),
                  'lags': [observer.get_watermark_offsets(each)[1] - max(each.offset, 0) for each in offsets]}))
observer.close()
