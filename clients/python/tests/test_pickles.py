"""The pickles that 0.15.0 has written, which a cache or a task queue may still hold.  Never edit them."""

import pickle
from datetime import UTC, datetime
from uuid import UUID

import idem
import pytest

RESPONSE = (
    '80059546000000000000008c046964656d948c08526573706f6e73659493944bc943027b7d948c0c636f6e74656e742d74797065948c1061'
    '70706c69636174696f6e2f6a736f6e9486948594879481942e'
)
MESSAGE = (
    '80059545000000000000008c046964656d948c074d657373616765949394288c0174944b004b07430269649443016b9443027b7d945d948c'
    '0763655f747970659443047061696494869461749481942e'
)
ATTEMPT = (
    '800595ec000000000000008c046964656d948c07417474656d70749493942981947d94288c097072696e636970616c948c0170948c036b65'
    '79948c016b948c066e756d626572944b038c0b7265736f757263655f6964948c0475756964948c04555549449493942981947d948c03696e'
    '74944b0173628c07636f6e74657874947d948c0563656e7473944d7e13738c0d756e6b6e6f776e5f73696e6365948c086461746574696d65'
    '948c086461746574696d65949394430a07ea0b1e0000000000009468158c0874696d657a6f6e6594939468158c0974696d6564656c746194'
    '93944b004b004b0087945294859452948694529475622e'
)


def load(text):
    return pickle.loads(bytes.fromhex(text))


def test_response():
    response = load(RESPONSE)
    assert isinstance(response, idem.Response)
    assert response == (201, b'{}', (('content-type', 'application/json'),))


def test_message():
    message = load(MESSAGE)
    assert isinstance(message, idem.Message)
    assert tuple(message) == ('t', 0, 7, b'id', b'k', b'{}', [('ce_type', b'paid')])


def test_attempt():
    attempt = load(ATTEMPT)
    assert attempt == idem.Attempt('p', 'k', 3, UUID(int=1), {'cents': 4990})
    assert attempt.unknown_since == datetime(2026, 11, 30, tzinfo=UTC)


@pytest.mark.parametrize('kind', [idem.Attempt, idem.Message, idem.Response])
def test_new_pickle_names_no_private_module(kind):
    assert pickle.dumps(kind, protocol=0).startswith(f'cidem\n{kind.__name__}\n'.encode())
