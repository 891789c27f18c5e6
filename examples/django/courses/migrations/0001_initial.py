from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name='Refund',
            fields=[
                ('payment_id', models.UUIDField(primary_key=True, serialize=False)),
                ('call_id', models.TextField(unique=True)),
                ('principal_id', models.TextField()),
                ('offering_id', models.TextField()),
            ],
            options={
                'abstract': False,
            },
        ),
        migrations.CreateModel(
            name='Payment',
            fields=[
                ('payment_id', models.UUIDField(primary_key=True, serialize=False)),
                ('call_id', models.TextField(unique=True)),
                ('principal_id', models.TextField()),
                ('offering_id', models.TextField()),
                ('amount_cents', models.BigIntegerField()),
                ('currency', models.TextField()),
                ('state', models.TextField(default='PENDING')),
                ('acquirer_ref', models.TextField(null=True, unique=True)),
            ],
            options={
                'constraints': [
                    models.CheckConstraint(condition=models.Q(('amount_cents__gt', 0)), name='positive_amount'),
                    models.CheckConstraint(
                        condition=models.Q(('state__in', ['PENDING', 'AUTHORIZED', 'DECLINED', 'UNKNOWN'])),
                        name='known_state',
                    ),
                ],
            },
        ),
        migrations.CreateModel(
            name='Seat',
            fields=[
                ('payment_id', models.UUIDField(primary_key=True, serialize=False)),
                ('call_id', models.TextField(unique=True)),
                ('principal_id', models.TextField()),
                ('offering_id', models.TextField()),
            ],
            options={
                'constraints': [models.UniqueConstraint(fields=('offering_id', 'principal_id'), name='one_seat')],
            },
        ),
    ]
