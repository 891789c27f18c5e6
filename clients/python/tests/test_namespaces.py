"""Workers of two namespaces that share a database and an operation."""

from unittest.mock import Mock

from calls import STATES, sms, working
from support import empty_tables, sql, wait_until  # noqa: F401


def schedule(namespace, count):
    sql(f"SELECT idem_schedule('{namespace}', n, 'sms', namespace => '{namespace}') FROM generate_series(1, {count}) n")


def principals(send):
    return [call.args[0].principal for call in send.call_args_list]


def test_each_worker_makes_its_own_calls():
    live, staging = Mock(), Mock()
    with working(sms(live, namespace='live'), concurrency=3), working(sms(staging, namespace='staging')):
        for namespace in 'live', 'staging':
            schedule(namespace, 20)
        wait_until(lambda: sql(STATES) == [('COMPLETED', 40)])
    assert (principals(live), principals(staging)) == (['live'] * 20, ['staging'] * 20)


def test_log_names_the_ways_out_for_a_call_that_nobody_takes(caplog):
    send = Mock()
    schedule('live', 1)
    with working(sms(send, namespace='staging')):
        wait_until(lambda: 'namespace' in caplog.text)
    assert ('run a worker' in caplog.text, 'cancel' in caplog.text, send.called) == (True, True, False)


def test_worker_without_a_namespace_checks_nothing():
    send = Mock()
    schedule('live', 1)
    sms(send, namespace=None).recover()
    assert principals(send) == ['live']
