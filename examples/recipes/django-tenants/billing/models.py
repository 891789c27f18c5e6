"""What each tenant has in its own schema.  This app is in TENANT_APPS, and not in SHARED_APPS."""

from uuid import UUID

from django.db import models


class Wallet(models.Model):
    customer: models.BigIntegerField[int, int] = models.BigIntegerField(primary_key=True)
    points: models.IntegerField[int, int] = models.IntegerField()

    class Meta:
        db_table = 'wallets'


class Payment(models.Model):
    payment_id: models.UUIDField[UUID, UUID] = models.UUIDField(primary_key=True)
    state: models.TextField[str, str] = models.TextField()

    class Meta:
        db_table = 'payments'
