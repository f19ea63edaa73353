"""Creates the table of the outbox."""

from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    operations = (
        migrations.CreateModel(
            name="OutboxRow",
            fields=[
                ("id", models.CharField(max_length=36, primary_key=True, serialize=False)),
                ("backend", models.CharField(max_length=255)),
                ("submission", models.TextField()),
                ("trace", models.TextField(null=True)),
                ("refusal", models.TextField(null=True)),
                ("last_error", models.TextField(null=True)),
            ],
            options={"db_table": "quorate_outbox", "default_permissions": ()},
        ),
    )
