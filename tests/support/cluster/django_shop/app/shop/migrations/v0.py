"""Create the tables."""

from django.db import migrations, models


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel(
            "Product",
            [
                ("id", models.AutoField(primary_key=True)),
                ("name", models.TextField(db_column="name_0")),
                ("grams", models.IntegerField()),
            ],
        ),
        migrations.CreateModel(
            "Order", [("id", models.AutoField(primary_key=True)), ("number", models.IntegerField())]
        ),
    )
