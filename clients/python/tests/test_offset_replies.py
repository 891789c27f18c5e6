"""aiokafka's own request for a group's offsets, with scripted replies.  python_consumers.pl has real brokers."""

import asyncio
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock, patch

import pytest
from aiokafka import TopicPartition
from aiokafka.consumer.group_coordinator import GroupCoordinator
from aiokafka.errors import GroupAuthorizationFailedError
from aiokafka.protocol.commit import OffsetFetchResponse_v1, OffsetFetchResponse_v3
from idem._inbox.kafka.aio import AioClient
from support import empty_tables  # noqa: F401

PARTITION = TopicPartition('t', 0)
TOPICS = [('t', [(0, 20, '', 0)])]
AT_TWENTY = OffsetFetchResponse_v3(0, TOPICS, 0)


def refusal(code):
    return OffsetFetchResponse_v3(0, [], code)


async def start(coordinator):
    consumer = Mock(start=AsyncMock(), _coordinator=coordinator)
    with patch('idem._inbox.kafka.aio.AIOKafkaConsumer', return_value=consumer):
        await AioClient({}, Mock(topics=['t'])).start()


def offsets_after(*replies):
    async def ask():
        coordinator = GroupCoordinator.__new__(GroupCoordinator)  # without its task, which would join a group
        client = Mock(send=AsyncMock(side_effect=replies))
        vars(coordinator).update(group_id='g', coordinator_id=1, _retry_backoff_ms=0, _client=client)
        await start(coordinator)
        return await coordinator.fetch_committed_offsets([PARTITION])

    return [committed.offset for committed in asyncio.run(ask()).values()]


@pytest.mark.parametrize('code', [14, 15, 16], ids=['loading', 'not available', 'not the coordinator'])
def test_refusal_is_no_new_group(code, caplog):
    assert (offsets_after(refusal(code), refusal(code), AT_TWENTY), caplog.messages) == ([20], [])


def test_lasting_refusal_is_raised():
    with pytest.raises(GroupAuthorizationFailedError):
        offsets_after(refusal(30))


def test_other_replies_pass(caplog):
    assert offsets_after(OffsetFetchResponse_v3(0, [('t', [(0, -1, '', 0)])], 0)) == []
    assert (offsets_after(OffsetFetchResponse_v1(TOPICS)), caplog.messages) == ([20], [])


def test_reply_that_looks_different_is_logged_once(caplog):
    assert [offsets_after(SimpleNamespace(topics=TOPICS)) for _ in range(2)] == [[20], [20]]
    assert ['is off' in line for line in caplog.messages] == [True]


@pytest.mark.parametrize('members', [{}, {'_send_req': print}], ids=['missing', 'no coroutine'])
def test_method_that_looks_different_is_logged_once(members, caplog):
    coordinator = SimpleNamespace(**members)
    for _ in range(2):
        asyncio.run(start(coordinator))
    assert (vars(coordinator), ["aiokafka's _send_req" in line for line in caplog.messages]) == (members, [True])
