from uuid import UUID

from django.db import models


class Purchase(models.Model):
    payment_id: models.UUIDField[UUID, UUID] = models.UUIDField(primary_key=True)   # the record's resource_id
    # One for each charge, even if a failover gives its retry another payment_id.
    call_id: models.TextField[str, str] = models.TextField(unique=True)
    principal_id: models.TextField[str, str] = models.TextField()
    offering_id: models.TextField[str, str] = models.TextField()

    class Meta:
        abstract = True


class Payment(Purchase):
    amount_cents: models.BigIntegerField[int, int] = models.BigIntegerField()
    currency: models.TextField[str, str] = models.TextField()
    state: models.TextField[str, str] = models.TextField(default='PENDING')
    # Unique, so that one charge can never pay for two payments.
    acquirer_ref: models.TextField[str | None, str | None] = models.TextField(null=True, unique=True)

    class Meta:
        constraints = [
            models.CheckConstraint(name='positive_amount', condition=models.Q(amount_cents__gt=0)),
            models.CheckConstraint(name='known_state',
                                   condition=models.Q(state__in=['PENDING', 'AUTHORIZED', 'DECLINED', 'UNKNOWN'])),
        ]


class Seat(Purchase):
    class Meta:
        constraints = [models.UniqueConstraint(name='one_seat', fields=['offering_id', 'principal_id'])]


class Refund(Purchase):
    """A payment for a seat that the learner already had."""
