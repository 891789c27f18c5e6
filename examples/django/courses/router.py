"""Payments and enrollment share no database, and so no transaction."""

from django.db.models import Model


def alias_of(model_name: str | None) -> str:
    return 'enrollment' if model_name in ('seat', 'refund') else 'default'


class Router:
    def db_for_read(self, model: type[Model], **hints: object) -> str:
        return alias_of(model._meta.model_name)

    db_for_write = db_for_read

    def allow_migrate(self, db: str, app_label: str, model_name: str | None = None, **hints: object) -> bool:
        return db == alias_of(model_name)
