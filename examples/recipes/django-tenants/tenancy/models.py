"""What all tenants share.  This app is in SHARED_APPS, and not in TENANT_APPS."""

from uuid import UUID

from django.db import models


class CallTenant(models.Model):
    """The tenant of a call, because `unknown` gets only a resource id.  Keep the row until its call is COMPLETED."""

    resource_id: models.UUIDField[UUID, UUID] = models.UUIDField(primary_key=True)
    tenant: models.TextField[str, str] = models.TextField()

    class Meta:
        db_table = 'call_tenants'
