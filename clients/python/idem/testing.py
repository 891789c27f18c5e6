"""For the tests of a consumer: `deliver` hands an event to an inbox, without Kafka.

Import this module by name.
"""

from idem._api.deliver import deliver

__all__ = ['deliver']
