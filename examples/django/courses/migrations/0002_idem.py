"""Installs idem in plain SQL, from its package, and grants the rights of each database's services."""

from importlib.resources import files

from django.apps.registry import Apps
from django.db import migrations
from django.db.backends.base.schema import BaseDatabaseSchemaEditor

RIGHTS = {
    'default': [('application', 'courses_payments'), ('relay', 'courses_relay')],
    'enrollment': [('consumer', 'courses_enrollment')],
}


def install(_apps: Apps, editor: BaseDatabaseSchemaEditor) -> None:
    with editor.connection.cursor() as cursor:
        cursor.execute("SELECT 1 FROM pg_extension WHERE extname = 'idem'")
        if cursor.fetchone():
            return      # a superuser has installed it, and granted the rights
        cursor.execute(files('idem').joinpath('idem-plain.sql').read_text(encoding='utf-8'))
        # A database that began with the extension has no role for the relay.
        cursor.executemany('SELECT idem.grant_rights(%s, rolname) FROM pg_roles WHERE rolname = %s',
                           RIGHTS[editor.connection.alias])


class Migration(migrations.Migration):
    dependencies = [('courses', '0001_initial')]

    # The router runs each operation in the database of that model.
    operations = [
        migrations.RunPython(install, migrations.RunPython.noop, hints={'model_name': 'payment'}),
        migrations.RunPython(install, migrations.RunPython.noop, hints={'model_name': 'seat'}),
    ]
