"""The workload of the losses: some effects emit, and the service reads events of its own."""

import psycopg
from system import DATABASE, System, connect
from workload import TOPIC, Content, Workload

EMITTING_SHARE = 0.08
EMITTING_SHARE_OF_POISON = 0.5      # or hardly any run would have a redone letter of that kind
OWN_SHARE = 0.08


class WorkloadWithOwnEvents(Workload):
    """It plays the relay's part: an own event goes to Kafka once its row in the outbox has committed."""

    keys_per_partition = 4      # each of the many dead letters holds up a key

    def __init__(self, system: System, seed: str) -> None:
        super().__init__(system.kafka.client_settings, seed)
        self.port = system.port
        self.session = connect(self.port)

    def make_content(self, number: int) -> Content:
        content = super().make_content(number)
        share = EMITTING_SHARE_OF_POISON if content.kind == 'poison' else EMITTING_SHARE
        content = content._replace(emits=self.dice.random() < share)
        if self.dice.random() < OWN_SHARE and (event_id := self.emit()):
            return content._replace(id=event_id, source=f'/idem/{DATABASE}')
        return content

    def emit(self) -> str | None:
        """None while there is no primary."""
        try:
            if self.session.closed:
                self.session = connect(self.port)
            [(event_id,)] = self.session.execute("SELECT outbox_emit(%s, NULL, 'own', '{}')::text", [TOPIC])
        except (psycopg.OperationalError, psycopg.errors.ReadOnlySqlTransaction):
            return None
        return event_id
